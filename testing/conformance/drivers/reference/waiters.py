"""Rules 12 and 23: the session's wait, and the requests that depend on it."""

import asyncio
import contextlib

from reference.batches import Batches, Waiter
from reference.bugs import has_bug
from reference.responses import Fields, OverloadError, RequestError, TransientError
from reference.runtime import TIMER_INTERVAL, back_off, now, run_until, spawn
from reference.servers import HOLD
from reference.session import LATE, Session, log


class Waiters:
    """The acquires in progress of one session."""

    def __init__(self, session: Session, cursor: str) -> None:
        self.session = session
        self._cursor = cursor
        self._batches = Batches(session)
        self._by_owner: dict[str, Waiter] = {}
        spawn(self._follow_news())

    async def acquire(self, waiter: Waiter) -> Fields:
        """Returns the grant. Rule 13: cancels the request after any other outcome."""
        self._by_owner[waiter.owner] = waiter
        self._assign_id(waiter)
        try:
            return await run_until(self.session.has_ended, self._wait_for_grant(waiter), RequestError("session_ended"))
        except (RequestError, asyncio.CancelledError):
            if not has_bug("no_cancellation"):
                spawn(self.session.cancel(waiter.name, waiter.request_id))
            raise
        finally:
            del self._by_owner[waiter.owner]

    def _assign_id(self, waiter: Waiter) -> None:
        waiter.request_id = self.session.comparisons.open()
        waiter.grant, waiter.is_queued = None, False

    async def _wait_for_grant(self, waiter: Waiter) -> Fields:
        while not waiter.grant:
            waiter.has_news.clear()
            try:
                waiter.grant = await self._batches.send(waiter)
            except RequestError as error:
                if error.code == "waiting":
                    waiter.is_queued = True
                    await self._wait_for_news(waiter)
                elif error.code in ("timed_out", "request_finished"):
                    if now() >= waiter.until or has_bug("gives_up_with_the_server"):
                        raise RequestError("held") from error
                    self.session.comparisons.close(waiter.request_id)
                    self._assign_id(waiter)
                else:
                    raise
        # Rule 8: a grant needs a session that is valid now.
        while not self.session.is_valid():
            await asyncio.sleep(TIMER_INTERVAL)
        return waiter.grant

    async def _wait_for_news(self, waiter: Waiter) -> None:
        if has_bug("drops_news_before_waiting"):
            waiter.has_news.clear()
        if has_bug("polls"):
            await asyncio.sleep(HOLD)
        else:
            await self.session.comparisons.wait(waiter.request_id, waiter.name, waiter.has_news)
        if waiter.error and not waiter.grant:
            raise waiter.error
        if has_bug("new_request_after_news"):
            await self.session.cancel(waiter.name, waiter.request_id)
            self._assign_id(waiter)

    def _fail_all(self, error: RequestError) -> None:
        for waiter in self._by_owner.values():
            waiter.error = error
            waiter.has_news.set()

    def _send_all_again(self) -> None:
        for waiter in self._by_owner.values():
            waiter.has_news.set()

    async def _follow_news(self) -> None:
        session, failures = self.session, 0
        hold = 25 if has_bug("long_hold") else 0.5 if has_bug("short_hold") else HOLD
        while session.is_renewed and not session.has_ended.is_set():
            if not (self._by_owner or session.running or has_bug("waits_while_idle")):
                await asyncio.sleep(TIMER_INTERVAL)
                continue
            log("waiting", is_guarded=not has_bug("error_ends_wait"))
            body = {"session": session.secret, "after": self._cursor, "hold": hold}
            try:
                await session.servers.run_until_move(self._poll(body))
            except (TransientError, RequestError) as error:
                if isinstance(error, RequestError):
                    session.check_end(error)
                    if error.code == "not_supported" and not has_bug("keeps_error_of_wait"):
                        self._fail_all(error)
                if isinstance(error, OverloadError) and not has_bug("relies_on_refused_wait"):
                    self._send_all_again()
                if has_bug("wait_ends_at_failure"):
                    return
                await back_off(failures)
                failures += 1
            else:
                failures = 0

    async def _poll(self, body: Fields) -> None:
        """Rules 18 and 19: the request goes on after a move, and when it is late."""

        async def receive() -> None:
            self._deliver(await self.session.servers.send(f"{self.session.path}/wait", body))

        limit = None if has_bug("waits_for_late_wait") else body["hold"] + LATE
        with contextlib.suppress(asyncio.TimeoutError):
            await asyncio.wait_for(receive() if has_bug("move_ends_wait") else asyncio.shield(spawn(receive())), limit)

    def _deliver(self, news: Fields) -> None:
        self._cursor = news["cursor"]
        if not has_bug("ignores_notices_of_wait"):
            self.session.report(news)
        for grant in news["granted"]:
            waiter = self._by_owner.get(grant["owner"])
            if waiter and waiter.request_id == grant["request_id"]:
                waiter.grant = grant
                waiter.has_news.set()
            elif has_bug("releases_unknown_grants"):
                spawn(self.session.cancel(grant["name"], grant["request_id"]))
        for change in news["changed"]:
            if (waiter := self._by_owner.get(change["owner"])) and not has_bug("ignores_changed"):
                waiter.has_news.set()
        if news["resync"] and not has_bug("ignores_resync"):
            self._send_all_again()
