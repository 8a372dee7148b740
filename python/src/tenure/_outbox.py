"""Puts the acquires that are ready together into one request, and likewise the releases.

The callers of one lock form a line, which keeps their order. The first of each line is *ready*. The first that is ready
sends for all those lines, so a caller that is alone needs no other thread. It stays the first while it collects them,
which replaces a mutex (`_sync.py`).

Each caller leaves by itself, and wakes those that wait for it. So the others go on wherever an exception or a
cancellation interrupts a sender.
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

# The limit of the server.
ENTRIES_MAX = 256
# A request ends after so many bytes, well below the default limit of nginx.
REQUEST_BYTES_MAX = 256 * 1024
# With so many requests in flight, the next one waits for a response, or until the latest has this age.
UNDELAYED_MAX = 4
SEND_DELAY_MAX = 0.005

Result = Mapping[str, Any] | TenureError


def next_send(in_flight: Sequence[float]) -> float:
    """When the next request is due, given when those in flight were sent."""
    if len(in_flight) < UNDELAYED_MAX:
        return 0.0
    # A request that waits for a connection could take no further entries.
    return max(in_flight) + SEND_DELAY_MAX if len(in_flight) < ACQUIRES_MAX else math.inf


class Outbox:
    """The acquires or the releases of a session, from all threads or from one event loop."""

    def __init__(self) -> None:
        self.lines: dict[object, OrderedDict[Submission, None]] = {}
        self.ready: OrderedDict[Submission, None] = OrderedDict()
        self.in_flight: dict[Submission, float] = {}
        """The senders, each with its time. Those that send only their own line do not count."""
        self.threads: dict[int | None, Submission] = {}
        self.is_shared = True
        """False if the server lacks the route."""


class Outboxes(NamedTuple):
    """One for each kind, so that no release waits behind acquires."""

    acquires: Outbox
    releases: Outbox


class Submission:
    """One caller's entry, until the server has decided about it. A subclass makes the requests."""

    def __init__(self, outbox: Outbox, key: object, mailbox: Mailbox, is_async: bool) -> None:
        self._outbox, self._key, self._mailbox = outbox, key, mailbox
        self._thread = None if is_async else threading.get_ident()
        self._line: OrderedDict[Submission, None] = OrderedDict()
        # Other names must not depend on the main thread, where a signal handler can wait for their callers.
        self._is_alone = self._thread == threading.main_thread().ident or not outbox.is_shared
        self._sender: Submission | None = None
        self._batch: dict[Submission, str] = {}
        self._must_wake_next = False
        self.sent = self.paused_until = 0.0
        self.was_shared = False
        """Whether its last request had other lines."""
        self.is_uncertain = False
        """Whether an attempt has an unknown outcome."""
        self.result: Result | None = None
        """A success or a rejection, which can be `waiting`."""
        self.failure: TenureError | None = None
        """After a failure it keeps its place, and is sent again when the caller has cleared this."""

    def join(self) -> None:
        """Takes the last place in its line. After any exception the caller calls `leave`."""
        if self._thread is not None and self._outbox.threads.setdefault(self._thread, self) is not self:
            # A signal handler or a finalizer must not wait for the call that it has interrupted.
            self._is_alone = True
        else:
            self._line = self._outbox.lines.setdefault(self._key, self._line)
        self._line[self] = None

    def leave(self) -> None:
        """Can be repeated."""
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
        """Gets ready if it can. Returns when its caller has to call `send`, unless its mailbox wakes it before."""
        outbox = self._outbox
        if first_key(self._line) is not self:
            return math.inf
        if not self._is_alone:
            outbox.ready[self] = None
            is_next = first_key(outbox.ready) is self
            # Another thread may just have taken it.
            if not self._is_alone:
                return next_send(list(outbox.in_flight.copy().values())) if is_next else math.inf
        self._step_out_of(outbox.ready)
        return math.inf if self._sender or self.failure or self.result is not None else self.paused_until

    async def send(self) -> None:
        """Makes one attempt, and wakes the other callers in it."""
        sent, is_shared = now(), self._collect() > 1
        if not self._batch:
            return self._end_request()
        request = self._mailbox.request = self._request(list(self._batch.values()), is_shared)
        try:
            results = await self._exchange(request, len(self._batch))
        except TenureError as error:
            raise_if_from_handler(error)
            # The others may have more time than the sender, which is the first.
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
        """The results of so many entries."""
        raise NotImplementedError

    def _collect(self) -> int:
        """Fills its batch, and returns the number of lines in it."""
        outbox, is_alone = self._outbox, self._is_alone
        lines, size = 1, self._take(self._line, 0)
        if not is_alone:
            for other in first_keys(outbox.ready, ENTRIES_MAX)[1:]:
                if len(self._batch) == ENTRIES_MAX or size >= REQUEST_BYTES_MAX or not outbox.is_shared:
                    break
                if not other._is_alone:
                    lines, size = lines + 1, self._take(other._line, size)
                outbox.ready.pop(other, None)
            outbox.in_flight[self] = now()
        self._step_out_of(outbox.ready)
        return lines

    def _take(self, line: "OrderedDict[Submission, None]", size: int) -> int:
        """Adds a line to a batch of so many bytes, and returns the new size."""
        for member in first_keys(line, ENTRIES_MAX - len(self._batch)):
            if member._sender or size >= REQUEST_BYTES_MAX:
                break
            if member.result is None:
                entry = self._batch[member] = member._entry()
                size += len(entry)
                # In this order, a caller that leaves now is either not sent, or knows that it may be.
                member._sender = self
                # A repetition must not delay other names again.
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
        """The members without an outcome send their entries again."""
        self._step_out_of(self._outbox.in_flight)
        for member in self._batch:
            if member._sender is self:
                member.is_uncertain = True
                member._sender = None
            if member is not self:
                member._mailbox.wake()
        self._batch, self._mailbox.request = {}, None

    def _step_out_of(self, place: "dict[Submission, Any]") -> None:
        """Wakes the next sender if that changes its time, also when it is repeated after an exception."""
        if self in place:
            self._must_wake_next = True
            place.pop(self, None)
        if self._must_wake_next:
            if first := first_key(self._outbox.ready):
                first._mailbox.wake()
            self._must_wake_next = False
