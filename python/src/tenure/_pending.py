"""Repeats a request for locks under one ID, until it is granted or rejected."""

import logging
import math
from collections.abc import Mapping
from typing import Any

from tenure import _problems, _retry
from tenure._batches import Acquire
from tenure._clock import now
from tenure._http import Request
from tenure._retry import HELD_MIN, Waiting
from tenure._route import HEDGE_DELAY
from tenure._signals import raise_if_from_handler
from tenure._sync import Latch
from tenure._ticket import Ticket
from tenure._transport import quoted
from tenure._waiters import Mailbox
from tenure.errors import LockHeldError, OutcomeUnknownError, RequestError, TenureError, UnavailableError

# How long the server may hold back the response to a request of its own. A silent node is noticed only after that.
HOLD_MAX = 3.0
# The delay after an answer "still waiting" that should have been held back, and after a limit without `retry_after`.
REPEAT_DELAY = 1.0


class Pending:
    """One request. Its grant may be over when it arrives."""

    def __init__(self, ticket: Ticket, fields: str, waiting: Waiting) -> None:
        self._ticket, self._waiting, self._waiters = ticket, waiting, ticket.session.waiters
        self._fields = f'{fields},"request_id":"{ticket.request_id}"'
        self._transport = ticket.client.transport()
        prefix = ticket.wanted.owner_prefix if ticket.wanted else ""
        self._mailbox = Mailbox(ticket.request_id, ticket.names, prefix + ticket.owner)
        self._submission: Acquire | None = None

    async def acquire(self) -> None:
        """Waits for the locks."""
        try:
            self._waiters.add(self._mailbox)
            await self._wait_in_session()
            self._leave_line()
            self._waiters.remove(self._mailbox)
        except BaseException:
            self._leave_line()
            self._waiters.remove(self._mailbox)
            raise

    async def take_over(self, path: str) -> None:
        """Gives the ticket the grant that another process has handed over."""
        await self._accept(*await self._repeat_alone(path, 0.0, "lease"))

    async def start_job(self, path: str, hold: float) -> Mapping[str, Any]:
        """Returns the response to a start, which can take `hold`. The ticket gets its grant, if it has one."""
        try:
            self._waiters.add(self._mailbox)
            answer, sent = await self._repeat_alone(path, hold, "started")
            if warning := answer.get("warning"):
                self._ticket.session.reporter.log(logging.WARNING, "%s", warning)
            if answer["started"]:
                # A grant from the queue can belong to an earlier request.
                await self._accept(answer["grant"], None if hold else sent)
            return answer
        finally:
            self._waiters.remove(self._mailbox)

    async def _repeat_alone(self, path: str, hold: float, expects: str) -> tuple[Mapping[str, Any], float]:
        """Returns the successful response, and when its request was sent."""
        ticket, transport = self._ticket, self._transport
        data = f'{{{self._fields},"session":{quoted(ticket.session.secret)}}}'.encode()
        hedge_delay = math.inf if hold else HEDGE_DELAY
        while True:
            request = Request(
                "POST", path, data, None, hedge_delay, hold, expects=expects, deadline=self._waiting.deadline
            )
            sent, self._mailbox.request, self._mailbox.signal = now(), request, Latch()
            self._check()
            try:
                response = await (transport.send_now(request) if hold else transport.send(request, transport.acquiring))
            except TenureError as error:
                raise_if_from_handler(error)
                ticket.may_exist |= request.is_duplicated or may_be_queued(error, now() - sent)
                if self._record_if_queued(error):
                    took = now() - sent
                    pause = _retry.DELAY_MIN - took if took >= min(HELD_MIN, hold / 2) else REPEAT_DELAY
                else:
                    pause = self._delay_after(error)
                await self._sleep_until(now() + pause)
            else:
                ticket.may_exist |= request.is_duplicated
                return response.json(), sent

    async def _wait_in_session(self) -> None:
        mailbox = self._mailbox
        # The server ends the wait. If that is not reported, a repetition shows whether the server is still there.
        overdue_at = self._waiting.overdue_at
        while not self._ticket.tokens:
            mailbox.signal = Latch()
            if mailbox.grant:
                return await self._accept(mailbox.grant, None)
            self._check()
            if now() >= overdue_at:
                mailbox.is_due, overdue_at = True, math.inf
            if mailbox.is_due:
                mailbox.is_queued = False
                mailbox.is_due = False
                await self._submit()
            elif mailbox.error:
                raise mailbox.error
            else:
                await self._sleep_until(overdue_at)
        return None

    async def _submit(self) -> None:
        """Sends the request until the server has queued, granted or rejected it."""
        mailbox = self._mailbox
        submission = self._submission = Acquire(self._ticket, self._transport, mailbox, self._fields, self._waiting)
        submission.join()
        while not submission.result:
            mailbox.signal = Latch()
            if submission.result or mailbox.grant:
                break
            if failure := submission.failure:
                self._ticket.may_exist |= submission.is_uncertain
                submission.failure, submission.paused_until = None, now() + self._delay_after(failure)
            self._check()
            if (due := submission.schedule()) <= now():
                await submission.send()
            else:
                await self._sleep_until(due)
        self._leave_line()
        if not isinstance(result := submission.result, TenureError):
            if result:
                await self._accept(result, submission.sent)
        elif self._record_if_queued(result):
            mailbox.is_queued = True
        else:
            raise result

    def _leave_line(self) -> None:
        if self._submission:
            self._submission.leave()
            self._submission = None

    async def _sleep_until(self, time: float) -> None:
        """Ends early if there is an update."""
        until = min(time, self._waiting.deadline)
        await self._transport.io.wait(self._mailbox.signal, None if until == math.inf else until - now())

    async def _accept(self, grant: Mapping[str, Any], sent: float | None) -> None:
        """`sent`: when its request was; `None` for a grant that extends nothing, as from the session's wait."""
        ticket, session = self._ticket, self._ticket.session
        ticket.may_exist = True
        if sent is not None:
            session.extend(session.valid_until(sent, grant["valid_for"], grant["since_request"]), now())
        while ticket.client.renews_at_grant or not session.is_valid(now()):
            try:
                await ticket.client.confirm(session, self._waiting.deadline)
                break
            except TenureError as error:
                raise_if_from_handler(error)
                await self._transport.io.sleep(self._delay_after(error))
        ticket.grant(tokens_of(grant), grant["lease"], ticket.wanted.at_most if ticket.wanted else None)

    def _record_if_queued(self, error: TenureError) -> bool:
        if not (isinstance(error, RequestError) and error.code == "waiting"):
            return False
        self._ticket.may_exist, self._waiting.last_answer, self._waiters.answered_at = True, error.fields, now()
        self._waiting.queued()
        return True

    def _check(self) -> None:
        """Raises the error for the caller if the client is closed or the time is over."""
        waiting = self._waiting
        if self._ticket.session.is_closing:
            raise _problems.closed()
        if now() < waiting.deadline:
            return
        if waiting.last_answer and waiting.left(self._waiters.answered_at) == 0:
            # The code `timed_out` would mean that there is nothing to cancel.
            raise LockHeldError("the wait is over", code="held", fields=waiting.last_answer)
        raise self._transport.route.late_error()

    def _delay_after(self, error: TenureError) -> float:
        self._check()
        return delay_after(self._waiting, error, self._ticket.may_exist)


def delay_after(waiting: Waiting, error: TenureError, is_queued: bool) -> float:
    """The delay before the next attempt. Raises the error for the caller if there is none."""
    if isinstance(error, UnavailableError | OutcomeUnknownError):
        waits_on = is_queued or isinstance(error, _problems.ForeignResponseError)
        pause = waiting.next_delay(now(), waits_on, error.retry_after, _retry.jitter())
        if pause is None or (isinstance(error, UnavailableError) and error.is_final):
            raise unavailable(error) from None
        return pause
    if isinstance(error, RequestError) and (_problems.is_rate_limit(error) or (is_queued and error.code == "limit")):
        pause, left = float(error.fields.get("retry_after") or REPEAT_DELAY), waiting.left(now())
        if left is None or pause < left or (is_queued and waiting.is_in_time(now() + pause)):
            return pause
    raise error


def may_be_queued(error: TenureError, took: float) -> bool:
    """Whether a request that has failed after so many seconds may have a place in the queue."""
    return isinstance(error, OutcomeUnknownError) or (isinstance(error, UnavailableError) and took >= HELD_MIN)


def unavailable(error: UnavailableError | OutcomeUnknownError) -> UnavailableError:
    """The session cancels a request without an answer, so the caller has no state to check."""
    return error if isinstance(error, UnavailableError) else UnavailableError(str(error), retry_after=error.retry_after)


def tokens_of(grant: Mapping[str, Any]) -> dict[str, int]:
    """The token of each lock in a response."""
    return {str(lock["name"]): int(lock["token"]) for lock in grant.get("locks") or [grant]}
