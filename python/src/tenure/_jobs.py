"""Starts and ends the runs of scheduled jobs. The server decides whether one is due.

Each start has a session of its own, whose long TTL lets the run outlast an outage.
"""

import logging
import socket
import time
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, TypeVar

from tenure import _arguments, _owners, _problems, _runs, _schedules
from tenure._client import NEW_SESSIONS_MAX, Client
from tenure._clock import now
from tenure._http import Request
from tenure._io import result
from tenure._keeper import Keeper
from tenure._lease import Cause
from tenure._pending import HOLD_MAX, Pending, delay_after
from tenure._retry import ALLOWANCE, DELAY_MIN, Waiting
from tenure._route import HEDGE_DELAY
from tenure._runs import Run
from tenure._signals import raise_if_from_handler
from tenure._ticket import Entry, Ticket
from tenure._transport import ANSWER_MAX, encode
from tenure._wanted import Job, Wanted
from tenure.errors import LockHeldError, LockLostError, RequestError, TenureError

T = TypeVar("T")

log = logging.getLogger("tenure")


async def start(client: Client, wanted: Wanted, job: Job, entry: Entry) -> bool:
    """Gives the entry the grant of a run, or raises `LockHeldError`. False: a lock with a delay must replace it.

    After any exception the caller abandons the entry.
    """
    try:
        await _Start(client, wanted, job, entry).execute()
    except RequestError as error:
        if error.code == "bad_request":
            raise _arguments.InvalidArgumentError(str(error), code=error.code, fields=error.fields) from None
        # With a lock delay, the server would not take that lock for a run, and would grant it between two runs.
        if error.fields.get("limit") == "sessions" and job.is_only_interval() and not client.state().lock_delay:
            return False
        raise
    return True


async def finish(entry: Entry, run: Run, raised: BaseException | None) -> LockLostError | None:
    """Has the outcome recorded after an entry has ended, unless others need its ticket. Returns the loss, if any."""
    ticket, loss = entry.ticket, entry.loss_before_end()
    if entry is run.entry:
        run.outcome, run.entry = _runs.outcome_of(raised, loss), None
    if ticket.entries or (loss and loss.reason == "forked"):
        return loss
    ticket.session.release_later(ticket)
    # The program may exit next.
    transport, is_stopped = ticket.client.transport(), loss or run.outcome == _runs.CANCELLED
    if not await transport.io.wait(run.answer, ANSWER_MAX if is_stopped else max(transport.retry, ANSWER_MAX)):
        log.warning(
            "the outcome of %s is not recorded yet: no server has responded; retrying in the background", ticket.name
        )
        return loss
    if run.session_end:
        await transport.io.wait(run.session_end, ALLOWANCE)
    cause = run.answer.result()
    return loss or (ticket.error_for(cause) if cause else None)


class _Start:
    """The requests of one call until its function begins."""

    def __init__(self, client: Client, wanted: Wanted, job: Job, entry: Entry) -> None:
        self._client, self._wanted, self._job, self._entry = client, wanted, job, entry
        self._name = _arguments.name(client.prefix + wanted.names[0], "the name of a lock, with the prefix of the URL,")
        self._path = f"/v1/jobs/{client.quote(self._name)}"
        self._ownership = _owners.choose(client, entry, wanted)
        self._transport = client.transport()
        self._hold = 0.0
        """How long the server may hold back a start with a continuation."""
        self._waiting = self._new_limit()
        host = "".join(filter(str.isprintable, socket.gethostname()))
        self._fields: dict[str, Any] = {**job.timing(), **job.options(), "host": host, "note": client.state().note}

    async def execute(self) -> None:
        plan = await self._repeat(self._plan)
        self._apply(plan)
        keeper = self._client.state().keeper_for_run(float(plan["ttl"]), self._job.ttl)
        try:
            answer = await self._decision(keeper)
        finally:
            # The session ends after the run, however the caller leaves it.
            session_end = keeper.close()
        if not answer["started"]:
            await self._transport.io.wait(session_end, ALLOWANCE)
            raise LockHeldError(self._client.short(str(answer.get("message"))), code="held", fields=answer)
        assert self._entry.ticket.run
        self._entry.ticket.run.session_end = session_end
        self._entry.ticket.run.scheduled_at = answer.get("scheduled_at")
        self._entry.ticket.run.time_zone = self._fields.get("time_zone") or plan.get("time_zone")

    async def _plan(self) -> Any:
        data = encode(self._job.timing())
        request = Request("POST", f"{self._path}/plan", data, None, HEDGE_DELAY, expects="ttl", needs="hold")
        return (await self._transport.send(request, self._transport.acquiring)).json()

    def _apply(self, plan: Mapping[str, Any]) -> None:
        """Logs the warnings about the schedule, and adds the fields that depend on the plan."""
        job = self._job
        if warning := plan.get("warning"):
            log.warning("%s", warning)
        if job.schedule:
            _schedules.warn_of_weekday_numbers(job.schedule)
        if plan.get("needs_time_zone"):
            self._fields["time_zone"] = _schedules.host_zone(time.time())
        self._hold = min(float(plan["hold"]), HOLD_MAX)
        offsets = _schedules.utc_offsets(time.time()) if job.schedule and "time_zone" not in self._fields else None
        fields = {"hold": self._hold, "wait": job.wait, "overdue_after": job.overdue_after, "utc_offsets": offsets}
        self._fields.update({name: value for name, value in fields.items() if value is not None})

    async def _decision(self, keeper: Keeper) -> Mapping[str, Any]:
        """Starts until the run begins or is skipped."""
        io, restarts = self._transport.io, 0
        while restarts <= NEW_SESSIONS_MAX:
            session = await self._repeat(lambda: result(io, keeper.session()))
            ticket, run = Ticket(self._client, session, [self._name], self._entry), Run(self._path)
            ticket.wanted, ticket.owner, ticket.run = self._wanted, self._ownership.owner, run
            answer = await self._send(ticket)
            if session.is_closing:
                raise _problems.closed()
            if answer and ticket.tokens and ticket.valid_for():
                return answer
            self._withdraw(ticket)
            if answer and not answer["started"]:
                if answer.get("retry_after") is None:
                    return answer
                await io.wait(session.end, max(answer["retry_after"], ticket.since + DELAY_MIN - now()))
                self._fields["continuation"], self._waiting, restarts = answer["continuation"], self._new_limit(), 0
            else:
                await self._client.pause_before_restart(session, restarts)
                restarts += 1
            # Until this start is undone, the next one would be skipped.
            if ticket in session.tickets and not session.is_over() and not await io.wait(run.answer, ANSWER_MAX):
                raise self._transport.route.late_error()
        raise _problems.lost_on_arrival(self._wanted.label())

    async def _send(self, ticket: Ticket) -> Mapping[str, Any] | None:
        """The response to a start. `None`: its session or its ID is over."""
        fields = f"{encode(self._fields).decode()[1:-1]},{self._ownership.fields()}"
        hold = self._hold if "continuation" in self._fields else 0.0
        try:
            return await Pending(ticket, fields, self._waiting).start_job(f"{self._path}/start", hold)
        except TenureError as error:
            raise_if_from_handler(error)
            if not isinstance(error, RequestError) or error.code not in ("session_ended", "request_finished"):
                self._withdraw(ticket)
                raise
            if error.code == "session_ended":
                ticket.session.finish(Cause.of(error.fields))
            return None

    def _withdraw(self, ticket: Ticket) -> None:
        """Has a start undone if the server may have executed it."""
        if not ticket.may_exist:
            ticket.session.forget(ticket)
        self._entry.detach()

    async def _repeat(self, attempt: Callable[[], Awaitable[T]]) -> T:
        while not self._client.state().keeper.is_closed:
            try:
                return await attempt()
            except TenureError as error:
                raise_if_from_handler(error)
                pause = delay_after(self._waiting, error, False)
            await self._transport.io.sleep(pause)
        raise _problems.closed()

    def _new_limit(self) -> Waiting:
        """Failures and rate limits are waited out for the time of `retry`, also at the end of a long poll."""
        return Waiting(now(), self._hold + self._transport.retry, 0.0)
