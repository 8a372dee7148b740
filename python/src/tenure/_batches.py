"""The requests in which the outboxes send acquires and releases."""

from collections.abc import Mapping
from typing import Any

from tenure import _problems, _retry
from tenure._clock import now
from tenure._http import Request
from tenure._outbox import Result, Submission
from tenure._retry import Waiting
from tenure._route import HEDGE_DELAY
from tenure._session import Session
from tenure._signals import raise_if_from_handler
from tenure._sync import Latch
from tenure._ticket import Ticket
from tenure._transport import ANSWER_MAX, Transport, quoted
from tenure._waiters import Mailbox
from tenure.errors import OutcomeUnknownError, RequestError, TenureError

_INDEPENDENT = {"Tenure-Independent": "true"}


class Acquire(Submission):
    """An acquire, in the line of its first lock."""

    def __init__(self, ticket: Ticket, transport: Transport, mailbox: Mailbox, fields: str, waiting: Waiting) -> None:
        super().__init__(ticket.session.outboxes(transport).acquires, ticket.names[0], mailbox, ticket.client.is_async)
        self._ticket, self._transport, self._fields, self._waiting = ticket, transport, fields, waiting

    def leave(self) -> None:
        super().leave()
        result = self.result
        is_accepted = result.code == "waiting" if isinstance(result, RequestError) else result is not None
        self._ticket.may_exist |= is_accepted or self.is_uncertain

    def _entry(self) -> str:
        return f'{{{self._fields},"wait":{self._waiting.for_server(now())}}}'

    def _request(self, entries: list[str], is_shared: bool) -> Request:
        request = _in_session(self._ticket.session, "acquire", entries, self._waiting.deadline)
        request.headers = _INDEPENDENT if is_shared else None
        return request

    async def _exchange(self, request: Request, count: int) -> list[Result]:
        response = await self._transport.send(request, self._transport.acquiring)
        results = results_of(response.json(), "grant", count)
        self._ticket.session.waiters.answered_at = now()
        return results


class Release(Submission):
    """The release of a grant, in a line of its own."""

    def __init__(self, ticket: Ticket, transport: Transport) -> None:
        mailbox = Mailbox(ticket.request_id, (), "")
        super().__init__(ticket.session.outboxes(transport).releases, ticket, mailbox, ticket.client.is_async)
        self._ticket, self._transport, self._deadline = ticket, transport, now() + ANSWER_MAX

    async def execute(self) -> TenureError | None:
        """Returns why it has not succeeded. It repeats a shared request or an unknown outcome once."""
        try:
            self.join()
            result = await self._wait_for_result()
            self.leave()
        except BaseException:
            self.leave()
            raise
        return result if isinstance(result, TenureError) else None

    async def _wait_for_result(self) -> Result:
        is_repeated = False
        while self.result is None:
            if failure := self.failure:
                # Only a response can report a loss.
                is_unknown = isinstance(failure, OutcomeUnknownError) and not is_repeated
                if not (self.was_shared or is_unknown) or isinstance(failure, RequestError):
                    return failure
                self.failure, is_repeated = None, True
                self.paused_until = now() + _retry.delay(1, getattr(failure, "retry_after", 0.0), _retry.jitter())
            if now() >= self._deadline:
                return self._transport.route.late_error()
            signal = self._mailbox.signal = Latch()
            if (due := self.schedule()) <= now():
                await self.send()
            elif self.result is None and not self.failure:
                await self._transport.io.wait(signal, min(due, self._deadline) - now())
        return self.result

    def _entry(self) -> str:
        fields = ",".join([f'"{field}":{quoted(value)}' for field, value in self._ticket.target().items()])
        return f"{{{fields}}}"

    def _request(self, entries: list[str], _: bool) -> Request:
        if len(entries) > 1:
            return _in_session(self._ticket.session, "release", entries, self._deadline)
        data = entries[0].encode()
        return Request("POST", "/v1/release", data, None, HEDGE_DELAY, expects="released", deadline=self._deadline)

    async def _exchange(self, request: Request, count: int) -> list[Result]:
        answer = (await self._transport.send(request, [self._transport.locking])).json()
        return results_of(answer, "release", count) if count > 1 else [answer]


def _in_session(session: Session, verb: str, entries: list[str], deadline: float) -> Request:
    data = f'{{"session":{quoted(session.secret)},"requests":[{",".join(entries)}]}}'.encode()
    path = f"/v1/sessions/{session.id}/{verb}"
    return Request("POST", path, data, None, HEDGE_DELAY, expects="results", deadline=deadline)


def results_of(answer: Mapping[str, Any], success: str, count: int) -> list[Result]:
    """Those of the entries of a shared request."""
    try:
        results = [result.get(success) or _problems.error_in(result["error"]) for result in answer["results"]]
        if len(results) == count:
            return results
    except (AttributeError, KeyError, TypeError) as error:
        raise_if_from_handler(error)
    raise OutcomeUnknownError("status 200 from something that is not a Tenure server: check the URL and any proxy")
