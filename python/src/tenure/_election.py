"""Leader elections: the holder of a lock is the leader, and its note is the value that it announces."""

import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any, TypeVar

from tenure import _arguments, _retry, _wanted
from tenure._client import Client
from tenure._clock import now
from tenure._lease import Recall
from tenure._locks import view
from tenure._signals import raise_if_from_handler
from tenure._streams import ChangeStream
from tenure._wanted import Wanted
from tenure.errors import LockLostError, OutcomeUnknownError, RequestError, TenureError, UnavailableError

T = TypeVar("T")

log = logging.getLogger("tenure")


@dataclass(frozen=True)
class Leader:
    """The leader, as other programs see it."""

    value: str
    """What it announces, for example its address."""
    token: int
    """Its fencing token, higher than those of all earlier leaders."""


def candidacy(name: str, value: object, wait: object) -> Wanted:
    """The request of a candidate."""
    note = None if value is None else _arguments.line(value, "value")
    return replace(_wanted.checked((name,), wait=wait, note=note), owner_prefix="candidate-")


async def lead(client: Client, name: str, term: Callable[[], Awaitable[tuple[T, Recall | None]]]) -> T | None:
    """Repeats a campaign with its term of office until one ends without a loss or a recall.

    `None`: the client was closed.
    """
    failures = 0
    while not client.state().keeper.is_closed:
        began = now()
        try:
            result, recall = await term()
            if not recall:
                return result
            failures = 1
        except TenureError as error:
            raise_if_from_handler(error)
            if client.state().keeper.is_closed:
                break
            if not _is_temporary(error, name):
                raise
            failures = failures + 1 if now() - began < _retry.DELAY_MAX else 1
            level = logging.WARNING if failures == 1 else logging.INFO
            log.log(level, "campaigning again for the election %s after an error: %s", name, error)
        await client.transport().io.sleep(_retry.delay(failures, 0.0, _retry.jitter()))
    return None


def _is_temporary(error: TenureError, name: str) -> bool:
    if isinstance(error, RequestError):
        return error.code in ("session_ended", "request_finished", "limit")
    if isinstance(error, LockLostError):
        return error.name == name and error.reason != "forked"
    return isinstance(error, OutcomeUnknownError) or (isinstance(error, UnavailableError) and not error.is_final)


async def leader(client: Client, name: str) -> Leader | None:
    """The leader now."""
    return _leader_of(await view(client, name))


async def leaders(client: Client, name: str) -> AsyncIterator[Leader | None]:
    """The leader now and each later one; `None` while there is none. The last one is never left out."""
    last: tuple[Leader | None] | None = None
    changes: ChangeStream | None = None
    try:
        while True:
            found = await view(client, name)
            current = _leader_of(found)
            if last != (current,):
                last = (current,)
                yield current
            if changes is None:
                changes = ChangeStream(client, found["cursor"], {"kind": "lock", "prefix": name}, None)
            if await changes.next() is None:
                return
    finally:
        if changes:
            await changes.close()


def _leader_of(lock: Mapping[str, Any]) -> Leader | None:
    holders = lock.get("holders") or []
    return Leader(holders[0].get("note") or "", holders[0]["token"]) if holders else None
