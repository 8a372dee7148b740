"""Sends the acquires of one lock in the order of their calls.

The callers of a lock form a line. The first one sends its request together with those behind it, so a caller that is
alone needs no other thread. Each caller leaves the line itself and then wakes the first one. So the line goes on
wherever an exception or a cancellation interrupts a sender.
"""

import copy
import threading
from collections import OrderedDict
from collections.abc import Mapping
from typing import Any

from tenure import _problems
from tenure._clock import now
from tenure._http import Request
from tenure._retry import Waiting
from tenure._route import HEDGE_DELAY
from tenure._signals import raise_if_from_handler
from tenure._sync import first_keys
from tenure._ticket import Ticket
from tenure._transport import Transport, quoted
from tenure._waiters import Mailbox
from tenure.errors import OutcomeUnknownError, RequestError, TenureError

# The limit of the server.
REQUESTS_MAX = 256
# A batch ends after so many bytes, well below the default limit of nginx.
BATCH_BYTES_MAX = 256 * 1024

Result = Mapping[str, Any] | TenureError


class Submission:
    """A request in a line, until the server has decided about it."""

    def __init__(self, ticket: Ticket, transport: Transport, mailbox: Mailbox, fields: str, waiting: Waiting) -> None:
        self._ticket, self._transport, self._mailbox = ticket, transport, mailbox
        self._fields, self._waiting = fields, waiting
        self._key, self._thread = (transport, ticket.names[0]), threading.get_ident()
        self._line: OrderedDict[Submission, None] = OrderedDict()
        self._is_in_flight = False
        self.sent = 0.0
        self.result: Result | None = None
        """A grant or a rejection, which can be `waiting`."""
        self.failure: TenureError | None = None
        """After a failure it keeps its place, and is sent again."""

    def join(self) -> None:
        """Takes the last place. After any exception the caller calls `leave`."""
        line = self._ticket.session.lines.setdefault(self._key, self._line)
        if not (line and self._has_interrupted(line)):
            self._line = line
        self._line[self] = None

    def leave(self) -> None:
        """Can be repeated."""
        lines = self._ticket.session.lines
        self._line.pop(self, None)
        if self._is_in_flight:
            self._ticket.may_exist = True
        for first in first_keys(self._line, 1):
            first._mailbox.wake()
        if not self._line and lines.get(self._key) is self._line:
            lines.pop(self._key, None)

    def is_first(self) -> bool:
        """Whether its caller has to send."""
        return first_keys(self._line, 1) == [self]

    async def send(self) -> None:
        """Makes one attempt, and gives each request in it a result or a failure."""
        batch, session, sent = self._take_batch(), self._ticket.session, now()
        if not batch:
            return
        data = f'{{"session":{quoted(session.secret)},"requests":[{",".join(batch.values())}]}}'.encode()
        path, deadline = f"/v1/sessions/{session.id}/acquire", self._waiting.deadline
        request = Request("POST", path, data, None, HEDGE_DELAY, expects="results", deadline=deadline)
        self._mailbox.request = request
        try:
            results = _results((await self._transport.send(request, self._transport.acquiring)).json(), len(batch))
            session.waiters.answered_at = now()
        except TenureError as error:
            raise_if_from_handler(error)
            if _problems.is_missing_route(error):
                session.waiters.fall_back()
                return
            if now() >= request.deadline:
                # The others may have more time.
                self._record(error, sent, request.is_duplicated)
                return
            results = [copy.copy(error) for _ in batch]
        finally:
            self._mailbox.request = None
        for member, result in zip(batch, results, strict=True):
            member._record(result, sent, request.is_duplicated)

    def _has_interrupted(self, line: "OrderedDict[Submission, None]") -> bool:
        """Whether the caller is a signal handler, which must not wait for a call of its own thread."""
        if self._ticket.client.is_async or self._thread != threading.main_thread().ident:
            return False
        return any(member._thread == self._thread for member in first_keys(line))

    def _take_batch(self) -> "dict[Submission, str]":
        batch, size = {}, 0
        for member in first_keys(self._line, REQUESTS_MAX):
            if member.result is not None or size >= BATCH_BYTES_MAX:
                continue
            if member._is_in_flight:
                member._ticket.may_exist = True
            # In this order, a caller that leaves now is either not sent, or cancels its request.
            member._is_in_flight = True
            if member in self._line:
                batch[member] = f'{{{member._fields},"wait":{member._waiting.for_server(now())}}}'
                size += len(batch[member])
        return batch

    def _record(self, result: Result, sent: float, is_duplicated: bool) -> None:
        is_refused = isinstance(result, TenureError) and getattr(result, "code", "") != "waiting"
        if is_duplicated or not is_refused or isinstance(result, OutcomeUnknownError):
            self._ticket.may_exist = True
        self.sent, self._is_in_flight = sent, False
        if isinstance(result, TenureError) and (
            not isinstance(result, RequestError) or _problems.is_rate_limit(result)
        ):
            self.failure = result
        else:
            self.result = result
        self._mailbox.wake()


def _results(answer: Mapping[str, Any], count: int) -> list[Result]:
    try:
        results = [result.get("grant") or _problems.error_in(result["error"]) for result in answer["results"]]
        if len(results) == count:
            return results
    except (AttributeError, KeyError, TypeError) as error:
        raise_if_from_handler(error)
    raise OutcomeUnknownError("status 200 from something that is not a Tenure server")
