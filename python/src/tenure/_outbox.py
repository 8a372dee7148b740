"""Puts the acquires that are ready together into one request, and likewise the releases.

A request for each call is slow when hundreds of threads take locks. A thread that sends for all would cost a single
caller two more wake-ups. So one of the callers sends for the others, as in *flat combining* or a database's group
commit.

Each call is a `Submission`. The acquires of one lock wait in a queue, their *line*, so that they are sent in order; a
release has a line of its own. The first of each line also enters the queue `ready`. Only the first in `ready` may
collect other lines, and it keeps that place until it has done so. This replaces a mutex, which `_sync.py` rules out.
It then sends the request as their *sender*, while the next in `ready` can already collect another one.

For example, four requests are in flight when threads A and B ask for the lock x, and C asks for y. `ready` is A, C.
When `next_send` allows it, A sends all three entries, stores each result in its submission, and wakes B and C.

An exception or a cancellation can interrupt any step, so each caller ends with `leave`, which wakes those that wait for
it. If A is interrupted before the response, B and C are marked as uncertain, since the server may have executed their
entries. They send them again *alone*: without entering `ready`, and with no other line than their own.
"""

import copy
import math
import threading
from collections import OrderedDict
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from tenure import _problems, _retry
from tenure._clock import now
from tenure._http import Request
from tenure._signals import raise_if_from_handler
from tenure._sync import first_key, first_keys
from tenure._transport import ACQUIRES_MAX
from tenure._waiters import Mailbox
from tenure.errors import OutcomeUnknownError, RequestError, TenureError

# The server accepts at most this many entries in one request.
ENTRIES_MAX = 256
# A request of this size takes no further entry, and so stays well below the default limit of nginx.
REQUEST_BYTES_MAX = 256 * 1024
# With `UNDELAYED_MAX` requests in flight, the next one waits for a response, or until the latest of them is
# `SEND_DELAY_MAX` seconds old. Meanwhile more entries gather.
UNDELAYED_MAX = 4
SEND_DELAY_MAX = 0.005

Result = Mapping[str, Any] | TenureError


def next_send(in_flight: Sequence[float]) -> float:
    """When the next request is due, given when those in flight were sent."""
    if len(in_flight) < UNDELAYED_MAX:
        return 0.0
    # With all connections busy, it is better to wait here, where further entries can still join the request.
    return max(in_flight) + SEND_DELAY_MAX if len(in_flight) < ACQUIRES_MAX else math.inf


class Outbox:
    """The acquires or the releases of a session, from all threads or from one event loop."""

    def __init__(self) -> None:
        self.lines: dict[object, OrderedDict[Submission, None]] = {}
        self.ready: OrderedDict[Submission, None] = OrderedDict()
        self.in_flight: dict[Submission, float] = {}
        """The senders that wait for a response, each with the time of its request. Those that are alone are omitted."""
        self.threads: dict[int | None, Submission] = {}
        """The call that each thread is in. A second call of that thread comes from a signal handler or a finalizer."""


class Outboxes(NamedTuple):
    """One for each kind, so that no release waits behind acquires."""

    acquires: Outbox
    releases: Outbox


class Submission:
    """One caller's entry (its acquire or release), until the server has decided about it.

    The caller sleeps on `mailbox` until it is woken. A subclass makes the requests.
    """

    def __init__(self, outbox: Outbox, key: object, mailbox: Mailbox, is_async: bool) -> None:
        self._outbox, self._key, self._mailbox = outbox, key, mailbox
        self._thread = None if is_async else threading.get_ident()
        self._line: OrderedDict[Submission, None] = OrderedDict()
        # The main thread sends for no other locks. A signal handler could interrupt it and wait for a thread whose
        # entry it has collected, which would be a deadlock.
        self._is_alone = self._thread == threading.main_thread().ident
        self._sender: Submission | None = None
        self._batch: dict[Submission, str] = {}
        self._must_wake_next = False
        self.sent = self.paused_until = 0.0
        self.was_shared = False
        """Whether its last request also had entries of other lines."""
        self.is_uncertain = False
        """Whether an attempt has an unknown outcome."""
        self.result: Result | None = None
        """The server's decision: a success or a rejection. The rejection `waiting` means that it is queued."""
        self.failure: TenureError | None = None
        """Why the last attempt got no decision. It keeps its place in line, and its caller clears this to retry."""

    def join(self) -> None:
        """Takes the last place in its line. After any exception the caller calls `leave`."""
        if self._thread is not None and self._outbox.threads.setdefault(self._thread, self) is not self:
            # A signal handler or a finalizer must not wait for the call that it has interrupted.
            self._is_alone = True
        else:
            self._line = self._outbox.lines.setdefault(self._key, self._line)
        self._line[self] = None

    def leave(self) -> None:
        """Gives up all its places, and wakes the callers that wait for it. A second call does no harm."""
        outbox, line = self._outbox, self._line
        if self._batch or self in outbox.in_flight:
            self._end_request()
        line.pop(self, None)
        if self._sender:
            self.is_uncertain = True
        self._step_out_of(outbox.ready)
        if first := first_key(line):
            first._mailbox.wake()
        elif outbox.lines.get(self._key) is line:
            outbox.lines.pop(self._key, None)
        if outbox.threads.get(self._thread) is self:
            del outbox.threads[self._thread]

    def schedule(self) -> float:
        """Enters `ready` if it is the first of its line, and not alone.

        Returns the time at which its caller has to call `send`. If the mailbox wakes the caller earlier, it asks again.
        """
        outbox = self._outbox
        if first_key(self._line) is not self:
            return math.inf
        if not self._is_alone:
            outbox.ready[self] = None
            is_next = first_key(outbox.ready) is self
            # Checked again, because a sender on another thread may just have collected it, which sets this flag.
            if not self._is_alone:
                return next_send(list(outbox.in_flight.copy().values())) if is_next else math.inf
        self._step_out_of(outbox.ready)
        return math.inf if self._sender or self.failure or self.result is not None else self.paused_until

    async def send(self) -> None:
        """Sends one request, and gives each caller with an entry in it the outcome."""
        sent, is_shared = now(), self._collect() > 1
        if not self._batch:
            return self._end_request()
        request = self._mailbox.request = self._request(list(self._batch.values()), is_shared)
        try:
            results = await self._exchange(request, len(self._batch))
        except TenureError as error:
            raise_if_from_handler(error)
            # The deadline is the sender's. If it has passed, only the sender's entry, the first, fails. Others retry.
            results = [copy.copy(error) for _ in range(1 if now() >= request.deadline else len(self._batch))]
        for member, result in zip(self._batch, results, strict=False):
            member.sent, member.was_shared = sent, is_shared
            member._record(result, request.is_duplicated)
        return self._end_request()

    def _entry(self) -> str:
        """Its JSON, for a request that is sent now."""
        raise NotImplementedError

    def _request(self, entries: list[str], is_shared: bool) -> Request:
        raise NotImplementedError

    async def _exchange(self, request: Request, count: int) -> list[Result]:
        """Sends a request with `count` entries, and returns their results in the same order."""
        raise NotImplementedError

    def _collect(self) -> int:
        """Fills its batch, and returns the number of lines in it."""
        outbox, is_alone = self._outbox, self._is_alone
        lines, size = 1, self._take(self._line, 0)
        if not is_alone:
            for other in first_keys(outbox.ready, ENTRIES_MAX)[1:]:
                if len(self._batch) == ENTRIES_MAX or size >= REQUEST_BYTES_MAX:
                    break
                if not other._is_alone:
                    lines, size = lines + 1, self._take(other._line, size)
                outbox.ready.pop(other, None)
            outbox.in_flight[self] = now()
        self._step_out_of(outbox.ready)
        return lines

    def _take(self, line: "OrderedDict[Submission, None]", size: int) -> int:
        """Adds the entries of a line to its batch, which has `size` bytes. Returns the new size."""
        for member in first_keys(line, ENTRIES_MAX - len(self._batch)):
            if member._sender or size >= REQUEST_BYTES_MAX:
                break
            if member.result is None:
                entry = self._batch[member] = member._entry()
                size += len(entry)
                # `leave` exits the line and then reads `_sender`; this sets `_sender` and then reads the line. So a
                # caller that leaves now is either dropped from the batch, or learns that its entry may be sent.
                member._sender = self
                # Any retry goes alone: this entry may be the one that makes a shared request slow or fail.
                member._is_alone = True
                if member not in line:
                    del self._batch[member]
        return size

    def _record(self, result: Result, is_duplicated: bool) -> None:
        if is_duplicated or isinstance(result, OutcomeUnknownError):
            self.is_uncertain = True
        if not isinstance(result, TenureError):
            self.result = result
        elif self.was_shared and _problems.is_caused_by_sharing(result):
            self.paused_until = now() + _retry.delay(1, 0.0, _retry.jitter())
        elif isinstance(result, RequestError) and not _problems.is_rate_limit(result):
            self.result = result
        else:
            self.failure = result
        self._sender = None

    def _end_request(self) -> None:
        """Wakes the members of its batch. Those without an outcome are marked as uncertain, and will retry."""
        self._step_out_of(self._outbox.in_flight)
        for member in self._batch:
            if member._sender is self:
                member.is_uncertain = True
                member._sender = None
            if member is not self:
                member._mailbox.wake()
        self._batch, self._mailbox.request = {}, None

    def _step_out_of(self, place: "dict[Submission, Any]") -> None:
        """Leaves `ready` or `in_flight`, and wakes the first in `ready`, which may now be allowed to send.

        If an exception arrives between the two steps, `_must_wake_next` lets the next call complete them.
        """
        if self in place:
            self._must_wake_next = True
            place.pop(self, None)
        if self._must_wake_next:
            if first := first_key(self._outbox.ready):
                first._mailbox.wake()
            self._must_wake_next = False
