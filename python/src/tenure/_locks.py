"""Acquires and releases locks.

Each request has one id. It is repeated under it until it is answered, and given up by it if the caller stops waiting.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from tenure import _problems, _retry
from tenure._client import Client, new_request_id
from tenure._clock import now
from tenure._election import view
from tenure._grant import HeldGrant, read_handle, valid_until, write_handle
from tenure._http import Request
from tenure._retry import Waiting
from tenure._session import Session
from tenure._transport import ANSWER_MAX, quoted
from tenure.errors import LockHeldError, LockLostError, OutcomeUnknownError, RequestError, TenureError, UnavailableError

# The longest wait that a server accepts. The library waits longer by asking again.
WAIT_MAX = 86400.0
# How long the server may keep one request without an answer.
HOLD_MAX = 25.0
# An answer "still waiting" that takes less long was not held back by the server.
HELD_MIN = 0.5
# The delay before the next request after such an answer. A server that has not heard of a waiter for two seconds may
# grant the lock to the next one.
POLL_DELAY = 1.0
# The delay before a lock is requested again that the server still has to take back.
RELEASE_DELAY = 0.05
# How often a request begins anew under another id because the old one has ended.
NEW_IDS_MAX = 3
# Answers after which nothing is left of a request at the server.
_SETTLED = ("timed_out", "request_finished", "session_ended")


@dataclass(frozen=True)
class Wanted:
    """What is asked for."""

    names: tuple[str, ...]
    wait: float | None = None
    """The longest time to wait, in seconds; `None`: without limit."""
    shared: bool = False
    permits: int | None = None
    """The size of a semaphore."""
    weight: int = 1
    at_least: float = 0.0
    note: str | None = None

    def label(self) -> str:
        """The locks, for messages."""
        return ", ".join(self.names)

    def fields(self, client: Client) -> str:
        """The fields of the request that do not depend on the session, as JSON without braces."""
        kind = ',"mode":"shared"' if self.shared else ""
        if self.permits is not None:
            kind = f',"permits":{self.permits},"weight":{self.weight}'
        locks = [f'"name":{quoted(client.prefix + name)}{kind}' for name in self.names]
        fields = locks[0] if len(locks) == 1 else f'"locks":[{{{"},{".join(locks)}}}]'
        if self.at_least:
            fields += f',"at_least":{self.at_least}'
        return f'{fields},"note":{quoted(client.note() if self.note is None else self.note)}'


def at_once(wanted: Wanted) -> Wanted:
    """The same without waiting."""
    return replace(wanted, wait=0.0)


async def acquire(client: Client, wanted: Wanted, owner: str) -> HeldGrant:
    """Waits for the locks and keeps them. Raises `LockHeldError` when the wait is over."""
    began, new_ids = now(), 0
    client.transport()
    fields, names = wanted.fields(client), [client.prefix + name for name in wanted.names]
    while True:
        session = await client.session()
        left = None if wanted.wait is None else max(wanted.wait - (now() - began), 0.0)
        wait = WAIT_MAX if left is None else min(left, WAIT_MAX)
        # What this program has given back while no server could be reached.
        is_releasing = bool(session.releases)
        session_fields = f'"session":{quoted(session.secret)},"owner":"{owner}","wait":{wait}'
        try:
            pending = _Pending(client, session, names, "/v1/acquire", f"{fields},{session_fields}", left)
            return await pending.answer()
        except LockHeldError as error:
            # The longest wait of a server is over, and the caller waits longer.
            if error.code == "timed_out" and (left is None or left > WAIT_MAX):
                continue
            waited = now() - began
            raise _problems.held(wanted.label(), error.fields, waited, session.id, client.note()) from None
        except RequestError as error:
            if error.code in ("already_held", "deadlock") and is_releasing:
                await client.transport().io.sleep(RELEASE_DELAY)
                continue
            if error.code == "already_held":
                name = session.name_of(error.fields.get("token"))
                name = client.short(name) if name else wanted.label()
                raise _problems.already_held(name, client.is_async, error) from None
            if error.code == "capacity_mismatch":
                text = f"{wanted.label()} is in use with another kind or number of permits"
                raise RequestError(text, code=error.code, fields=error.fields) from None
            if not _begins_anew(session, error) or new_ids == NEW_IDS_MAX:
                raise
            new_ids += 1


def _begins_anew(session: Session, error: RequestError) -> bool:
    """Whether the request can be made again, because only its session or its id has ended."""
    reason, by, why = (error.fields.get(name) for name in ("reason", "by", "why"))
    if error.code == "session_ended":
        session.finish(reason or "unknown", by, why)
        return by is None
    return error.code == "request_finished" and by is None


class _Pending:
    """A request under one id, until it is answered."""

    def __init__(
        self,
        client: Client,
        session: Session,
        names: Sequence[str],
        path: str,
        fields: str,
        wait: float | None,
    ) -> None:
        self._client, self._session, self._names, self._path = client, session, names, path
        self._id = session.next_request_id()
        self._fields = f'{fields},"request_id":"{self._id}"'
        self._transport = client.transport()
        self._hold = HOLD_MAX if wait is None else min(wait, HOLD_MAX)
        # Without a turn the answers come at once, and the place in the queue is kept.
        self._turn = self._transport.holds.take(self) if self._hold else None
        self._state = Waiting(now(), wait, self._transport.retry)
        self._is_settled = False

    async def answer(self) -> HeldGrant:
        """Sends it until it is answered. If the caller stops waiting, it is given up."""
        try:
            while True:
                sent = now()
                try:
                    grant = _granted(self._client, self._session, await self._send(), sent)
                    self._is_settled = True
                    return grant
                except (UnavailableError, OutcomeUnknownError) as error:
                    pause = self._after_failure(error, now() - sent)
                except RequestError as error:
                    pause = self._after_answer(error, now() - sent)
                await self._pause(pause)
        finally:
            if self._hold:
                self._transport.holds.end(self)
            if not self._is_settled:
                self._give_up()

    async def _send(self) -> Any:
        transport = self._transport
        if not self._hold:
            answer = await transport.send(Request("POST", self._path, f"{{{self._fields}}}".encode()))
        elif self._turn is None or self._turn.is_done():
            data = f'{{{self._fields},"hold":{self._hold}}}'.encode()
            answer = await transport.send_now(Request("POST", self._path, data), self._hold + ANSWER_MAX)
        else:
            data = f'{{{self._fields},"hold":0}}'.encode()
            answer = await transport.send(Request("POST", self._path, data), transport.polls)
        return answer.json()

    def _after_failure(self, error: UnavailableError | OutcomeUnknownError, took: float) -> float:
        """The delay after an attempt without an answer. Raises the error if there will be none in time."""
        state = self._state
        state.is_uncertain |= isinstance(error, OutcomeUnknownError)
        pause = state.next_delay(now(), took, error.retry_after, _retry.dice())
        if pause is not None and not (isinstance(error, UnavailableError) and error.is_final):
            return pause
        self._is_settled = not (state.was_queued or state.is_uncertain)
        if state.is_uncertain and isinstance(error, UnavailableError):
            raise OutcomeUnknownError(str(error)) from error
        raise error

    def _after_answer(self, error: RequestError, took: float) -> float:
        """The delay after an answer that is not the last one. Raises the error if it is."""
        state = self._state
        if error.code == "waiting":
            state.queued()
            return 0.0 if took >= HELD_MIN else POLL_DELAY * (0.75 + _retry.dice() / 2)
        if error.code == "limit" and state.was_queued:
            return POLL_DELAY
        self._is_settled = error.code in _SETTLED or not (state.was_queued or state.is_uncertain)
        raise error

    async def _pause(self, seconds: float) -> None:
        if self._turn and not self._turn.is_done():
            await self._transport.io.wait(self._turn, seconds)
        elif seconds:
            await self._transport.io.sleep(seconds)

    def _give_up(self) -> None:
        """The server may grant the lock later, and the client would not know of it: so it cancels the request."""
        session = self._session
        session.release_later({"names": self._names, "request_id": self._id, "session": session.secret})


def _granted(client: Client, session: Session, answer: Mapping[str, Any], sent: float) -> HeldGrant:
    locks: Sequence[Mapping[str, Any]] = answer.get("locks") or [answer]
    tokens = {str(lock["name"]): int(lock["token"]) for lock in locks}
    session.extend(valid_until(sent, answer["valid_for"], answer["since_request"]))
    grant = HeldGrant(client, session, tokens, answer["lease"])
    session.add(grant)
    return grant


async def release(grant: HeldGrant) -> bool:
    """Gives locks back. False: they were lost before. If no server can be reached now, a thread tries on."""
    loss = grant.loss()
    return grant.end() and await _give_back(grant, loss) is None


async def end_work(grant: HeldGrant) -> LockLostError | None:
    """Gives locks back at the end of `with`. Returns the loss if they were lost during the work."""
    loss = grant.loss()
    return await _give_back(grant, loss) if grant.end() else None


async def _give_back(grant: HeldGrant, loss: LockLostError | None) -> LockLostError | None:
    """Returns the loss that is known, or that the server reports now."""
    session = grant.session
    session.remove(grant)
    if loss:
        if loss.reason == "unreachable":
            # The server may still keep them for us.
            session.release_later({"lease": grant.lease})
        return loss
    is_answered = False
    try:
        data = f'{{"lease":{quoted(grant.lease)}}}'.encode()
        await grant.client.transport().send(Request("POST", "/v1/release", data))
        is_answered = True
    except RequestError as error:
        is_answered = True
        if found := _loss(grant.name, error):
            return found
        raise
    except (UnavailableError, OutcomeUnknownError):
        pass
    finally:
        if not is_answered:
            session.release_later({"lease": grant.lease})
    return None


async def is_held(client: Client, wanted: Wanted) -> bool:
    """Whether anybody holds one of the locks."""
    for name in wanted.names:
        if (await view(client, name))["holders"]:
            return True
    return False


async def set_note(grant: HeldGrant, note: str) -> None:
    """Changes the text that others see."""
    await _call_about(grant, "/v1/renew", {"lease": grant.lease, "note": note})


async def hand_over(grant: HeldGrant, good_for: float) -> str:
    """Passes the locks to another process, which has so many seconds to take them over."""
    name = next(iter(grant.tokens))
    # Repeated under the same id, it is the same request.
    body = {"lease": grant.lease, "ttl": good_for, "request_id": new_request_id()}
    grant.is_handed_over = True
    answer = await _call_about(grant, f"/v1/locks/{grant.client.quote(name)}/hand_over", body)
    grant.end("handed_over")
    grant.session.remove(grant)
    tokens = {str(lock["name"]): int(lock["token"]) for lock in answer.get("locks") or [answer]}
    return write_handle(
        grant.name, {grant.client.short(name): token for name, token in tokens.items()}, answer["lease"]
    )


async def resume(client: Client, handle: str) -> HeldGrant:
    """Takes over what another process has handed over."""
    short, _, lease = read_handle(handle)
    session = await client.session()
    name = client.prefix + short
    fields = f'"lease":{quoted(lease)},"session":{quoted(session.secret)}'
    path = f"/v1/locks/{client.quote(name)}/hand_over"
    try:
        return await _Pending(client, session, [name], path, fields, 0.0).answer()
    except RequestError as error:
        raise _loss(short, error) or error from None


async def _call_about(grant: HeldGrant, path: str, body: dict[str, Any]) -> Any:
    if loss := grant.loss():
        raise loss
    try:
        return (await grant.client.call("POST", path, body)).json()
    except RequestError as error:
        if loss := _loss(grant.name, error):
            grant.lose(loss.reason, loss.by, loss.why)
            raise loss from None
        raise


def _loss(name: str, error: TenureError) -> LockLostError | None:
    """The loss that a rejection means, if it means one."""
    if not isinstance(error, RequestError) or error.code not in ("lost", "session_ended"):
        return None
    reason = error.fields.get("reason", "unknown") if error.code == "lost" else "session_ended"
    return _problems.lost(name, reason, error.fields.get("by"), error.fields.get("why"))
