"""The calls of a program, and their time limits."""

import asyncio
import itertools
import math
import signal
import sys
from collections.abc import Mapping

from reference.batches import Waiter
from reference.bugs import has_bug
from reference.credentials import Credentials
from reference.grant import Grant
from reference.jobs import Job, Run
from reference.responses import Fields, RequestError
from reference.runtime import TIMER_INTERVAL, back_off, now, run_until, spawn
from reference.servers import Servers
from reference.session import LOGGER, Session
from reference.waiters import Waiters
from reference.work import Work

CONNECT_TIMEOUT = 10.0
ALLOWANCE = 1.0
CLOSE_LIMIT = 10.0


class Client:
    """Acquires locks in one session."""

    def __init__(self, settings: Mapping[str, str]) -> None:
        self._servers = Servers(settings["TENURE_URL"], Credentials(settings), lambda: bool(self._running()))
        self._ttl = float(settings["TENURE_TTL"])
        self._sessions: list[Session] = []
        """Work can outlast its session. The last one is the current one."""
        self._waiters: Waiters | None = None
        self._runs: set[Run] = set()
        self._opening = asyncio.Lock()
        self._is_closed = asyncio.Event()
        self._owners = itertools.count(1)
        if has_bug("ends_session_at_sigterm"):
            asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, lambda: spawn(self._exit()))

    async def acquire(
        self, name: str, wait: float, permits: int | None, under: Grant | None, at_most: float | None
    ) -> Grant:
        """Waits for so many seconds (rule 27). Raises `RequestError`."""
        if self._is_closed.is_set() and not has_bug("acquires_after_close"):
            raise RequestError("closed")
        closing = asyncio.Event() if self._is_closed.is_set() or has_bug("close_keeps_waiters") else self._is_closed
        waiter = Waiter(name, now() + wait, f"o{0 if has_bug('one_owner') else next(self._owners)}", permits)
        try:
            async with asyncio.timeout(_limit_of_call(wait)):
                session, granted = await run_until(closing, self._acquire(waiter), RequestError("closed"))
        except TimeoutError:
            is_held = waiter.is_queued and (not self._servers.is_away or has_bug("queued_means_held"))
            cause = "" if has_bug("error_without_cause") else self._servers.explain()
            raise RequestError("held" if is_held else "unavailable", message=cause) from None
        if closing.is_set():
            spawn(session.cancel(name, waiter.request_id))
            raise RequestError("closed")
        work = Work(name, granted["token"], waiter.request_id)
        session.add(work)
        if under:
            under.work.nest(work)
        return Grant(session, work, granted["lease"], at_most)

    async def once(self, name: str, every: float, job: Job) -> bool:
        """Rule 29. Returns whether the job has run."""
        self._runs.add(run := Run(self._servers, name, every))
        try:
            return await run.execute(job, self._is_closed)
        finally:
            self._runs.remove(run)

    async def close(self, limit: float = CLOSE_LIMIT) -> None:
        """Rule 4."""
        self._is_closed.set()
        deadline = now() + (CLOSE_LIMIT if has_bug("close_ignores_limit") else limit)
        if has_bug("close_stops_renewal"):
            self._sessions[-1].is_renewed = False
        if not has_bug("close_is_silent"):
            for work in self._running():
                work.stop("closed")
        while (self._running() or self._runs) and now() < deadline and not has_bug("close_does_not_wait"):
            await asyncio.sleep(TIMER_INTERVAL)
        if self._running():
            for session in self._all_sessions():
                self._leave_to_ttl(session)
        elif self._sessions and not has_bug("leaves_session_open"):
            left = None if has_bug("end_ignores_limit") else deadline - now()
            await asyncio.wait([spawn(self._sessions[-1].end())], timeout=left)

    def _all_sessions(self) -> list[Session]:
        return self._sessions + [run.session for run in self._runs if run.session]

    def _running(self) -> list[Work]:
        unreleased = (work for session in self._all_sessions() for work in session.running)
        return [work for work in unreleased if not (work.is_lost and has_bug("close_skips_lost_grants"))]

    def _leave_to_ttl(self, session: Session) -> None:
        session.is_renewed = has_bug("renews_after_limit")
        for work in self._running():
            LOGGER.error("closed while the work under %s runs", work.name)
            if not has_bug("valid_after_limit"):
                work.lose("closed")
        if has_bug("ends_session_at_limit"):
            spawn(session.end())

    async def _acquire(self, waiter: Waiter) -> tuple[Session, Fields]:
        ended = 0
        while True:
            waiters = await self._open_session()
            try:
                return waiters.session, await waiters.acquire(waiter)
            except RequestError as error:
                if error.code == "held" and has_bug("held_is_unavailable"):
                    raise RequestError("unavailable") from error
                if error.code != "session_ended" or has_bug("keeps_ended_session"):
                    raise
                waiters.session.check_end(error)
            if ended and not has_bug("new_session_at_once"):
                await back_off(ended)
            ended += 1

    async def _open_session(self) -> Waiters:
        async with self._opening:
            waiters = self._waiters
            is_over = waiters and waiters.session.has_ended.is_set() and not has_bug("keeps_ended_session")
            if waiters is None or is_over or has_bug("session_for_each_lock"):
                sent = now()
                opened = await self._servers.call("/v1/sessions", {"ttl": self._ttl})
                self._sessions.append(Session(self._servers, opened, sent))
                waiters = self._waiters = Waiters(self._sessions[-1], opened["cursor"])
            return waiters

    async def _exit(self) -> None:
        await self._sessions[-1].end()
        sys.exit()


def _limit_of_call(wait: float) -> float | None:
    if wait == math.inf or has_bug("no_connect_timeout"):
        return None
    return wait + (CONNECT_TIMEOUT if wait == 0 or has_bug("adds_connect_timeout") else ALLOWANCE)
