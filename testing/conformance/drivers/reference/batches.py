"""Rule 22: sends acquires by the session's route, in the order of their calls."""

import asyncio
import math
from dataclasses import dataclass, field

from reference.bugs import has_bug
from reference.outbox import ENTRIES_MAX, Outbox
from reference.responses import Fields, Outcome, RequestError, TransientError, outcome_of
from reference.runtime import back_off, now, spawn
from reference.session import Session

WAIT_MAX = 86400.0


@dataclass
class Waiter:
    """One call of acquire."""

    name: str
    until: float
    owner: str
    permits: int | None
    request_id: str = ""
    is_queued: bool = False
    grant: Fields | None = None
    """From the session's wait."""
    error: RequestError | None = None
    """Rule 23: that of the session's wait."""
    has_news: asyncio.Event = field(default_factory=asyncio.Event)

    def body(self) -> Fields:
        """Its entry in a request."""
        wait = min(max(self.until - now(), 0), WAIT_MAX)
        size = {"permits": self.permits} if self.permits else {}
        identity = {"name": self.name, "request_id": self.request_id, "owner": self.owner}
        return {**size, **identity, "wait": math.ceil(wait * 1000) / 1000}


Entry = tuple[Waiter, "asyncio.Future[Fields]"]


class Batches:
    """For each name, one request is in flight. Callers that arrive meanwhile go together in the next."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._outbox = Outbox(session.servers.acquires, self._send_request)
        self._pending: dict[str, list[Entry]] = {}

    async def send(self, waiter: Waiter) -> Fields:
        """Returns the grant, or raises `RequestError`, also for `waiting`."""
        group = waiter.owner if has_bug("callers_overtake") else waiter.name
        group = "" if has_bug("one_request_for_all_names") else group
        if group not in self._pending:
            self._pending[group] = []
            spawn(self._send_all(group))
        result: asyncio.Future[Fields] = asyncio.Future()
        self._pending[group].append((waiter, result))
        return await result

    async def _send_all(self, group: str) -> None:
        """Rules 11 and 20: an entry that has failed stays ahead of later ones, as long as its caller waits."""
        failures = 0
        while pending := [(waiter, result) for waiter, result in self._pending[group] if not result.done()]:
            self._pending[group] = pending
            batch = pending[: 1 if has_bug("one_caller_at_a_time") else ENTRIES_MAX]
            await self._send_batch(batch, is_alone=failures > 0)
            failed = [waiter for waiter, result in batch if not result.done()]
            if failures > 2 and has_bug("acquires_give_up"):
                break
            if failed and has_bug("new_id_after_failure"):
                failed[0].request_id += "0"
            if failed and not has_bug("shares_after_failure"):
                await back_off(failures)
            failures = failures + 1 if failed else 0
        del self._pending[group]

    async def _send_batch(self, batch: list[Entry], *, is_alone: bool) -> None:
        requests = [waiter.body() for waiter, _ in batch]
        outcomes = await self._outbox.send(requests, is_alone=is_alone)
        for (_, result), outcome in zip(batch, outcomes, strict=True):
            if result.done() or isinstance(outcome, TransientError):
                continue
            if isinstance(outcome, RequestError):
                result.set_exception(outcome)
            else:
                result.set_result(outcome)

    async def _send_request(self, requests: list[Fields]) -> list[Outcome]:
        session = self._session
        send = session.servers.send_until_move if has_bug("move_ends_acquires") else session.servers.send
        try:
            async with session.servers.pool:
                response = await send(f"{session.path}/acquire", {"session": session.secret, "requests": requests})
        except (RequestError, TransientError) as error:
            return [error] * len(requests)
        return [outcome_of(result, "grant") for result in response["results"]]
