"""Resources: objects in other systems, which one program at a time creates, changes or deletes."""

import logging
import math
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from typing import Any, Literal

from tenure import _arguments, _problems, _retry, _scope
from tenure._arguments import Name
from tenure._client import Client, new_request_id
from tenure._clock import now
from tenure._http import Request
from tenure._lease import Cause
from tenure._pending import HOLD_MAX, REPEAT_DELAY, may_be_queued
from tenure._retry import HELD_MIN, Waiting
from tenure._route import HEDGE_DELAY
from tenure._session import Session
from tenure._signals import raise_if_from_handler
from tenure._table import PAGE_ROWS
from tenure._ticket import Entry, Ticket
from tenure._transport import encode
from tenure.errors import ConflictError, LockHeldError, OutcomeUnknownError, RequestError, TenureError, UnavailableError

Op = Literal["create", "update", "delete"]

log = logging.getLogger("tenure")

REASON_MAX = 250


def _path(client: Client, kind: str) -> str:
    return f"/v1/resources/{client.quote(client.prefix + kind)}"


@dataclass(frozen=True)
class Resource:
    """A resource as everybody sees it."""

    id: str
    status: str
    """`BUILD` while a program works on it, then `ACTIVE`, or `ERROR` with a reason."""
    value: Any
    revision: int
    reason: str | None = None
    is_orphaned: bool = False
    """The program that worked on it is gone."""


class ResourcesBase:
    """The resources of one kind; see `Tenure.resources`."""

    def __init__(self, client: Client, kind: Name) -> None:
        self._client, self.kind = client, _arguments.name(kind, "kind")

    def _path(self, rest: str) -> str:
        return _path(self._client, self.kind) + rest

    async def get(self, id: Name) -> Resource | None:
        """The resource, or `None`."""
        path = self._path("/" + self._client.quote(_arguments.name(id, "id")))
        try:
            return _read((await self._client.call("GET", path)).json())
        except RequestError as error:
            if error.code == "not_found":
                return None
            raise

    async def list(self, status: str | None = None, prefix: str | None = None) -> AsyncIterator[Resource]:
        """All of them in order of their ids."""
        after = None
        while True:
            query = self._client.query(status=status, prefix=prefix, after=after, limit=PAGE_ROWS)
            page = (await self._client.call("GET", self._path(query))).json()
            for one in page["resources"]:
                yield _read(one)
            after = page.get("next")
            if after is None:
                return


async def begin(client: Client, kind: str, op: Op, id: Name, value: Any, wait: object) -> "Begun":
    """Begins an operation. Waits while another program works on the resource."""
    name = _arguments.name(id, "id")
    waiting = Waiting(now(), _arguments.time_left(wait), client.transport().retry)
    path = f"{_path(client, kind)}/{client.quote(name)}"

    async def begin_in(session: Session) -> Begun:
        body = {"op": op, "session": session.secret, "note": client.state().note, "request_id": new_request_id()}
        if value is not None:
            body["value"] = value
        return await _record(client, session, kind, await _begin(client, f"{path}/begin", body, waiting))

    try:
        begun = await client.in_session(begin_in)
    except ConflictError as error:
        raise _problems.conflict("resource", f"{kind}/{name}", error) from None
    except RequestError as error:
        if error.code not in ("owned", "timed_out"):
            raise
        text = f"{kind}/{name}: the session {error.fields.get('owner')} has an operation in progress; try again later"
        raise LockHeldError(text, code=error.code, fields=error.fields) from None
    if loss := begun.entry.loss():
        raise loss
    return begun


async def _begin(client: Client, path: str, body: dict[str, Any], waiting: Waiting) -> Mapping[str, Any]:
    """Sends one request until it is answered. The same id is the same request."""
    transport = client.transport()
    while True:
        sent = now()
        wait = waiting.for_server(sent)
        hold = min(wait, HOLD_MAX)
        pause: float | None
        try:
            data = encode({**body, "wait": wait, "hold": hold})
            # No request cancels it. So one that is rejected at once must not leave a second attempt on its way.
            hedge_delay = HEDGE_DELAY if hold == HOLD_MAX else math.inf
            answer = await transport.send_now(Request("POST", path, data, None, hedge_delay, hold))
            view: Mapping[str, Any] = answer.json()
            return view
        except (UnavailableError, OutcomeUnknownError) as error:
            raise_if_from_handler(error)
            is_queued = may_be_queued(error, now() - sent)
            pause = waiting.next_delay(now(), is_queued, error.retry_after, _retry.jitter())
            if pause is None or getattr(error, "is_final", False):
                raise
        except RequestError as error:
            if error.code != "waiting":
                raise
            waiting.queued()
            pause = 0.0 if now() - sent >= HELD_MIN else REPEAT_DELAY
        if pause:
            await transport.io.sleep(pause)


async def claim(client: Client, kind: str) -> AsyncIterator["Begun"]:
    """Takes over operations whose programs are gone, one after the other. Each gets a new token."""
    after = None

    async def claim_in(session: Session) -> tuple[list[Begun], str | None]:
        body = {"session": session.secret, "limit": 1, "after": after, "request_id": new_request_id()}
        page = (await client.call("POST", f"{_path(client, kind)}/claim", body)).json()
        return [await _record(client, session, kind, view) for view in page["resources"]], page.get("next")

    while True:
        claimed, after = await client.in_session(claim_in)
        for begun in claimed:
            # Otherwise its session has ended, and the next claim finds it.
            if begun.entry.valid_for():
                yield begun
        if after is None:
            return


@dataclass(frozen=True)
class Begun:
    """An operation of this program."""

    path: str
    view: Mapping[str, Any]
    entry: Entry


async def _record(client: Client, session: Session, kind: str, view: Mapping[str, Any]) -> Begun:
    """An operation is valid as long as its session, as a lock is."""
    path, entry = f"{_path(client, kind)}/{client.quote(view['id'])}", Entry(_scope.current())
    # No lock has a name with this letter.
    name = f"\0{kind}/{view['id']}"
    try:
        ticket = Ticket(client, session, [name], entry)
        body = {"session": session.secret, "token": view["token"], "reason": "the program has given it up"}
        ticket.undo = f"{path}/fail", body
        if not session.is_valid(now()):
            await client.confirm(session)
        ticket.grant({name: view["token"]}, "")
        return Begun(path, view, entry)
    except BaseException:
        entry.abandon()
        raise


async def settle(begun: Begun, how: Literal["commit", "fail"], fields: Mapping[str, Any]) -> int:
    """Ends an operation, and returns the new revision of the resource."""
    ticket = begun.entry.ticket
    if (loss := begun.entry.loss()) and loss.reason == "forked":
        raise loss
    body = {"session": ticket.session.secret, "token": begun.view["token"], **fields}
    try:
        answer = await ticket.client.call("POST", f"{begun.path}/{how}", body)
    except RequestError as error:
        if error.code in ("lost", "session_ended"):
            ticket.lose(Cause.of(error.fields))
            raise begun.entry.loss() or error from None
        raise
    ticket.end("released")
    return int(answer.json()["revision"])


async def finish(begun: Begun, error: BaseException | None) -> None:
    """Ends an operation as the end of `with` does, unless the caller has. If that fails, a thread tries on."""
    entry = begun.entry
    how: Literal["commit", "fail"] = "commit" if error is None else "fail"
    # The text of an exception can hold secrets, and each key that may read the resource sees the reason.
    fields = {} if error is None else {"reason": type(error).__name__[:REASON_MAX]}
    try:
        if entry.is_open():
            await settle(begun, how, fields)
    except TenureError as failure:
        if isinstance(failure, UnavailableError | OutcomeUnknownError):
            body = {"session": entry.ticket.session.secret, "token": begun.view["token"], **fields}
            entry.ticket.undo = f"{begun.path}/{how}", body
        if error is None:
            raise
        # The error of the caller says more.
        text = f"the operation was not recorded as failed in Tenure: {failure}"
        if hasattr(error, "add_note"):
            error.add_note(text)
        else:
            log.warning("%s", text)
    finally:
        entry.abandon()


def _read(view: Mapping[str, Any]) -> Resource:
    return Resource(
        view["id"],
        view["status"],
        view.get("value"),
        view["revision"],
        view.get("reason"),
        bool(view.get("orphaned")),
    )
