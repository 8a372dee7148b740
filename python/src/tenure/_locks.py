"""Acquires and releases locks.

Each request has one ID. It is repeated under it until it is answered, and cancelled by it if the caller stops waiting.
"""

import asyncio
import itertools
from dataclasses import replace
from typing import Any

from tenure import _arguments, _jobs, _owners, _problems
from tenure._batches import Release
from tenure._client import NEW_SESSIONS_MAX, Client, new_request_id
from tenure._clock import now
from tenure._lease import Cause
from tenure._overdue import OverdueWatch
from tenure._pending import Pending, delay_after, tokens_of, unavailable
from tenure._retry import HELD_MIN, Waiting
from tenure._runs import Run
from tenure._session import Session
from tenure._signals import raise_if_from_handler
from tenure._sync import Latch
from tenure._ticket import Entry, Ticket, read_handle, write_handle
from tenure._transport import quoted
from tenure._wanted import Wanted
from tenure.errors import (
    DeadlockError,
    LockHeldError,
    LockLostError,
    OutcomeUnknownError,
    RequestError,
    TenureError,
    UnavailableError,
)

# The delay before a lock is requested again that the server still has to take back.
RELEASE_DELAY = 0.05
# How long an interrupted call waits until the server has ended its request: the process may exit or be frozen next.
CANCELLATION_MAX = 0.25
# Answers after which nothing is left of a request at the server.
_SETTLED = ("timed_out", "request_finished", "session_ended")
# Answers that a grant of this program can cause.
_BLOCKED = ("held", "already_held", "deadlock", "capacity_mismatch")


async def acquire(client: Client, wanted: Wanted, entry: Entry) -> None:
    """Waits until the entry has a valid grant. Raises `LockHeldError` when the wait is over.

    After any exception the caller abandons the entry.
    """
    began = now()
    try:
        await _acquire_or_watch(client, wanted, entry)
    except BaseException as error:
        await _cancel_if_interrupted(entry, error)
        raise
    entry.waited = now() - began
    outer = entry.scope.innermost() if entry.scope.entries else None
    if outer and outer.ticket.session.process is entry.ticket.session.process:
        entry.nest_in(outer)
    if entry.block or wanted.reentrant:
        entry.scope.add(entry)


async def _acquire_or_watch(client: Client, wanted: Wanted, entry: Entry) -> None:
    """Repeats a request without a wait for as long as an overdue holder is in its way."""
    watch = None
    while True:
        try:
            if wanted.job:
                if not await _jobs.start(client, wanted, wanted.job, entry):
                    await _acquire(client, replace(wanted, job=None), entry)
                if run := entry.ticket.run:
                    run.begin(entry)
            elif not (wanted.reentrant and _reenter(client, wanted, entry)):
                await _acquire(client, wanted, entry)
            return
        except LockHeldError as error:
            raise_if_from_handler(error)
            if error.fields.get("reason") != "overdue" or (wanted.wait != 0 and not wanted.job):
                raise
            watch = watch or OverdueWatch()
            pause = watch.delay_after(error, now())
        entry.detach()
        await client.transport().io.sleep(pause)


async def _cancel_if_interrupted(entry: Entry, error: BaseException) -> None:
    """Waits a moment for the end of a request that its caller gives up. A coroutine that is closed cannot wait."""
    if isinstance(error, TenureError | GeneratorExit) or not hasattr(entry, "ticket"):
        return
    ticket = entry.ticket
    if ticket.client.is_async and not isinstance(error, asyncio.CancelledError):
        # `KeyboardInterrupt` must stop the event loop now.
        return
    is_forgotten = ticket.is_forgotten = Latch()
    entry.detach()
    if ticket in ticket.session.releases:
        await ticket.client.transport().io.wait(is_forgotten, CANCELLATION_MAX)


def _reenter(client: Client, wanted: Wanted, entry: Entry) -> bool:
    """Adds the entry to a grant that the caller is nested in. False: there is none."""
    for outer in reversed(list(entry.scope.entries)):
        ticket = outer.ticket
        if ticket.client is not client or not (ticket.wanted and ticket.wanted.covers(wanted)):
            continue
        if not entry.scope.encloses(outer):
            continue
        if loss := outer.loss():
            if loss.reason == "forked":
                continue
            raise loss
        entry.ticket = ticket
        ticket.entries[entry] = None
        # The outer one can end on another thread.
        if outer.is_open():
            return True
        entry.detach()
    return False


async def _acquire(client: Client, wanted: Wanted, entry: Entry) -> None:
    state = client.state()
    names = [state.target.prefix + name for name in wanted.names]
    if state.target.prefix:
        for name in names:
            _arguments.name(name, "the name of a lock, with the prefix of the URL,")
    ownership = _owners.choose(client, entry, wanted)
    fields = f"{wanted.fields(names, state.note)},{ownership.fields()}"
    if state.lock_delay:
        fields += f',"lock_delay":{state.lock_delay}'
    if state.program and not state.keeper.has_opened():
        # The start of the program is not part of the wait.
        await _session(client, Waiting(now(), 0.0, state.transport.retry))
    waiting, quick_ends = Waiting.with_deadline(now(), wanted.wait, state.transport.retry), 0
    for restarts in itertools.count():
        ticket = Ticket(client, state.keeper.open_session() or await _session(client, waiting), names, entry)
        ticket.wanted, ticket.owner, began = ownership.wanted, ownership.owner, ticket.since
        if ownership.wanted.owner_prefix == "once-":
            ticket.run = Run()
        try:
            await _request(ticket, fields, waiting)
            if ticket.session.is_closing:
                raise _problems.closed()
            if ticket.valid_for():
                return
            # The process was paused, or an operator was faster than the answer.
            failure: TenureError = _problems.lost_on_arrival(wanted.label())
        except RequestError as error:
            if not _begins_anew(ticket.session, error, waiting):
                raise _explained(ticket, wanted, error, waiting) from None
            failure = error
        entry.detach()
        quick_ends = quick_ends + 1 if now() - began < HELD_MIN or waiting.left(now()) == 0 else 0
        if quick_ends > NEW_SESSIONS_MAX:
            raise failure
        await client.pause_before_restart(ticket.session, restarts, waiting.deadline)


def _release_lost(new: Ticket) -> None:
    """A caller that requests a lock again after losing it has ended its work, and would wait for itself."""
    for old in list(new.session.lost):
        # A thread that has passed its grant on and ended can have had the same ID.
        is_own = all(
            not entry.block and entry.scope.runner == new.scope.runner and not entry.scope.has_ended()
            for entry in list(old.entries)
        )
        if is_own and not set(old.names).isdisjoint(new.names):
            new.session.release_later(old)


async def _session(client: Client, waiting: Waiting) -> Session:
    """The session. A client that has never had one gives up after `retry`, because its URL may be wrong."""
    while True:
        try:
            return await client.session(waiting.deadline)
        except TenureError as error:
            raise_if_from_handler(error)
            if isinstance(error, UnavailableError | OutcomeUnknownError) and not client.state().keeper.has_opened():
                raise unavailable(error) from None
            pause = delay_after(waiting, error, False)
        await client.transport().io.sleep(pause)


async def _request(ticket: Ticket, fields: str, waiting: Waiting) -> None:
    """Requests the locks, again while only a release that is still on its way may be the obstacle."""
    while True:
        _release_lost(ticket)
        is_releasing = ticket.session.is_releasing_for(ticket)
        try:
            return await Pending(ticket, fields, waiting).acquire()
        except UnavailableError as error:
            raise_if_from_handler(error)
            if not ticket.may_exist:
                ticket.session.forget(ticket)
            raise
        except RequestError as error:
            if not (is_releasing and error.code in _BLOCKED and waiting.is_in_time(now() + RELEASE_DELAY)):
                _forget_if_settled(ticket, error)
                raise
        await ticket.client.transport().io.sleep(RELEASE_DELAY)


def _forget_if_settled(ticket: Ticket, error: RequestError) -> None:
    """A rejected request needs no cancellation, unless an attempt without an answer may still arrive."""
    if error.code in _SETTLED or not ticket.may_exist:
        ticket.session.forget(ticket)


def _begins_anew(session: Session, error: RequestError, waiting: Waiting) -> bool:
    """Whether the request can be made again, because only its session, its ID or the server's longest wait is over."""
    if error.code == "timed_out":
        left = waiting.left(now())
        return left is None or left > 0
    if error.code == "session_ended":
        session.finish(Cause.of(error.fields))
        # An operator has stopped only the callers that were waiting.
        if not (waiting.last_answer or "waited" in error.fields):
            return True
    return error.code in ("session_ended", "request_finished") and error.fields.get("by") is None


def _explained(ticket: Ticket, wanted: Wanted, error: RequestError, waiting: Waiting) -> RequestError:
    """A rejection in the terms of the caller."""
    client, session = ticket.client, ticket.session
    if client.state().keeper.is_closed:
        raise _problems.closed()
    if isinstance(error, LockHeldError):
        fields = {**error.fields, "code": "timed_out"} if waiting.last_answer else error.fields
        return _problems.held(wanted.label(), fields, now() - waiting.began, session.id, client.state().note)
    if isinstance(error, DeadlockError) and error.cycle:
        return _problems.deadlock(error, client.short)
    if error.code == "already_held":
        name = session.name_of(error.fields.get("token"))
        name = client.short(name) if name else wanted.label()
        return _problems.already_held(name, client.is_async, wanted.reentrant, error)
    if error.code == "capacity_mismatch":
        text = f"{wanted.label()} is in use with another kind or number of permits: all callers must agree on `permits`"
        return RequestError(text, code=error.code, fields=error.fields)
    if error.code == "session_ended":
        text = f"the wait for {wanted.label()} has ended with the client's session: {error}"
        return RequestError(text, code=error.code, fields=error.fields)
    return error


async def release(entry: Entry) -> bool:
    """Gives locks back. False: they were lost or given back before. If no server can be reached, a thread tries on."""
    try:
        was_held = entry.end() and await give_back(entry) is None
        if entry.block:
            entry.block.end()
        return was_held
    except BaseException:
        entry.abandon()
        raise


async def give_back(entry: Entry, raised: BaseException | None = None) -> LockLostError | None:
    """Releases the ticket of an entry that has just ended, unless others need it. Returns the loss, if any.

    `raised`: the exception that has ended its block.
    """
    if run := entry.ticket.run:
        return await _jobs.finish(entry, run, raised)
    ticket, loss = entry.ticket, entry.loss_before_end()
    if ticket.entries:
        return loss
    try:
        return loss or await _release(ticket)
    finally:
        ticket.session.release_later(ticket)


async def _release(ticket: Ticket) -> LockLostError | None:
    """Forgets the ticket if the server confirms its release. Returns the loss that it reports instead."""
    release = Release(ticket, ticket.client.transport())
    error = await release.execute()
    if error is None:
        ticket.session.forget(ticket)
    if not isinstance(error, RequestError) or error.code == "limit":
        return None
    if not (loss := _loss(ticket.name, error)):
        raise error
    # An earlier attempt may have released it. Over a database, a lock remembers only its last grants.
    return None if loss.reason == "unknown" and release.is_uncertain else loss


async def view(client: Client, name: str) -> dict[str, Any]:
    """Holders, queue and history of a lock."""
    answer = await client.call("GET", f"/v1/locks/{client.quote(client.prefix + name)}")
    found: dict[str, Any] = answer.json()
    return found


async def is_held(client: Client, wanted: Wanted) -> bool:
    """Whether anybody holds one of the locks."""
    for name in wanted.names:
        if (await view(client, name))["holders"]:
            return True
    return False


async def set_note(entry: Entry, note: object) -> None:
    """Changes the text that others see."""
    await _call_about(entry, "/v1/renew", {**entry.ticket.target(), "note": _arguments.line(note, "note")})


async def hand_over(entry: Entry, good_for: object) -> str:
    """Passes the locks to another process, which has so many seconds to take them over."""
    ticket, client = entry.ticket, entry.ticket.client
    # Repeated under the same ID, it is the same request.
    body = {"lease": ticket.lease, "ttl": _arguments.ttl(good_for, "good_for"), "request_id": new_request_id()}
    ticket.is_handed_over = True
    try:
        ticket.is_handing_over = True
        answer = await _call_about(entry, f"/v1/locks/{client.quote(next(iter(ticket.tokens)))}/hand_over", body)
        ticket.end("handed_over")
    finally:
        ticket.is_handing_over = False
    tokens = {client.short(name): token for name, token in tokens_of(answer).items()}
    return write_handle(ticket.name, tokens, answer["lease"])


async def resume(client: Client, handle: str, entry: Entry) -> None:
    """Takes over what another process has handed over. After any exception the caller abandons the entry."""
    short, tokens, lease = read_handle(handle)
    names = [client.prefix + name for name in dict.fromkeys([short, *tokens])]
    path, waiting = f"/v1/locks/{client.quote(names[0])}/hand_over", Waiting(now(), 0.0, client.transport().retry)

    async def take_over(session: Session) -> None:
        ticket = Ticket(client, session, names, entry)
        try:
            await Pending(ticket, f'"lease":{quoted(lease)}', waiting).take_over(path)
        except RequestError as error:
            _forget_if_settled(ticket, error)
            raise

    try:
        await client.in_session(take_over)
    except RequestError as error:
        raise _loss(short, error) or error from None
    except UnavailableError as error:
        if waiting.was_queued:
            # The cancellation releases the lock if it was taken over.
            raise OutcomeUnknownError(str(error)) from None
        raise
    except BaseException as error:
        await _cancel_if_interrupted(entry, error)
        raise
    entry.waited = now() - waiting.began
    if loss := entry.loss():
        raise loss


async def _call_about(entry: Entry, path: str, body: dict[str, Any]) -> Any:
    if loss := entry.loss():
        raise loss
    try:
        return (await entry.ticket.client.call("POST", path, body)).json()
    except RequestError as error:
        if loss := _loss(entry.ticket.name, error):
            entry.ticket.lose(Cause(loss.reason, loss.by, loss.why))
            raise loss from None
        raise


def _loss(name: str, error: RequestError) -> LockLostError | None:
    """The loss that a rejection means, if it means one."""
    if error.code not in ("lost", "session_ended"):
        return None
    reason = error.fields.get("reason", "unknown") if error.code == "lost" else "session_ended"
    return _problems.lost(name, reason, error.fields.get("by"), error.fields.get("why"))
