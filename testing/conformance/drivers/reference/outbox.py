"""Rule 31: puts the entries that are ready together into one request."""

import asyncio
import math
from collections.abc import Awaitable, Callable

from reference.bugs import has_bug
from reference.responses import Fields, Outcome
from reference.runtime import now, spawn

ENTRIES_MAX = 256
IN_FLIGHT = 4
DELAY_MAX = 0.005

# Entries that stay together, and their outcomes.
Group = tuple[list[Fields], "asyncio.Future[list[Outcome]]"]


class Outbox:
    """The acquires of a session, or its releases."""

    def __init__(self, slots: asyncio.Semaphore, send: Callable[[list[Fields]], Awaitable[list[Outcome]]]) -> None:
        self._slots, self._send = slots, send
        self._ready: list[Group] = []
        self._in_flight, self._last_sent = 0, -math.inf

    async def send(self, entries: list[Fields], *, is_alone: bool) -> list[Outcome]:
        """One attempt."""
        if (is_alone and not has_bug("shares_after_failure")) or has_bug("shares_nothing"):
            async with self._slots:
                return await self._send(entries)
        outcomes: asyncio.Future[list[Outcome]] = asyncio.Future()
        if not self._ready:
            spawn(self._empty())
        self._ready.append((entries, outcomes))
        return await asyncio.shield(outcomes)

    async def _empty(self) -> None:
        while self._ready:
            while not self._is_due():
                await asyncio.sleep(DELAY_MAX / 5)
            await self._slots.acquire()
            groups, room = [], ENTRIES_MAX
            while self._ready and (room := room - len(self._ready[0][0])) >= 0:
                groups.append(self._ready.pop(0))
            self._in_flight, self._last_sent = self._in_flight + 1, now()
            spawn(self._send_together(groups))

    def _is_due(self) -> bool:
        return self._in_flight < IN_FLIGHT or now() >= self._last_sent + DELAY_MAX

    async def _send_together(self, groups: list[Group]) -> None:
        outcomes = iter(await self._send([entry for entries, _ in groups for entry in entries]))
        self._slots.release()
        self._in_flight -= 1
        for entries, future in groups:
            future.set_result([next(outcomes) for _ in entries])
