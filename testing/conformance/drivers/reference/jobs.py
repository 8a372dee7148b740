"""Rule 29: one call of `once`."""

import asyncio
import contextlib
import socket
from collections.abc import Awaitable, Callable
from urllib.parse import quote

from reference.bugs import has_bug
from reference.responses import Fields, RequestError, TransientError
from reference.runtime import back_off, now, run_until
from reference.servers import Servers
from reference.session import LOGGER, Session
from reference.work import Work

Job = Callable[[], Awaitable[str]]
"""Returns its outcome."""


class Run:
    """A start, and the work that follows it."""

    def __init__(self, servers: Servers, name: str, every: float) -> None:
        self.session: Session | None = None
        self._servers, self._name, self._schedule = servers, name, {"every": every}
        self._path = f"/v1/jobs/{quote(name, safe='')}"
        self._identity: Fields = {}

    async def execute(self, job: Job, closing: asyncio.Event) -> bool:
        """Returns whether the job has run."""
        outcome = "not_begun"
        try:
            has_started = await run_until(closing, self._start(), RequestError("closed"))
            if has_started:
                outcome = await job()
            return has_started
        finally:
            if self.session:
                self.session.running.clear()
                await self._finish(outcome)
                if not has_bug("keeps_session_of_run"):
                    await self.session.end()

    async def _start(self) -> bool:
        plan, sent = await self._servers.call(f"{self._path}/plan", self._schedule), now()
        opened = await self._servers.call("/v1/sessions", {"ttl": plan["ttl"]})
        session = self.session = Session(self._servers, opened, sent)
        session.is_compared &= not has_bug("runs_never_compare")
        send = self._servers.send if has_bug("new_id_for_each_start") else self._servers.call
        body: Fields = {**self._schedule, "host": socket.gethostname()}
        while True:
            self._identity = {"session": session.secret, "request_id": session.comparisons.open()}
            try:
                answer = await send(f"{self._path}/start", body | self._identity)
            except TransientError:
                await back_off(0)
                continue
            if "warning" in answer:
                LOGGER.error(answer["warning"])
            if answer["started"]:
                session.add(Work(self._name, answer["grant"]["token"], self._identity["request_id"]))
                return True
            if "retry_after" not in answer:
                return False
            await self._finish("not_begun")
            session.comparisons.close(self._identity["request_id"])
            body["continuation"] = answer["continuation"]
            await asyncio.sleep(answer["retry_after"])

    async def _finish(self, outcome: str) -> None:
        if outcome == "not_begun" and has_bug("keeps_abandoned_start"):
            return
        send = self._servers.send if has_bug("finishes_once") else self._servers.call
        with contextlib.suppress(TransientError, RequestError):
            await send(f"{self._path}/finish", {**self._identity, "outcome": outcome})
