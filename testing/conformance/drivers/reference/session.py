"""Keep-alives, validity, losses and releases."""

import asyncio
import contextlib
import itertools
import logging

from reference.bugs import has_bug
from reference.comparisons import Comparisons
from reference.outbox import Outbox
from reference.responses import Fields, Outcome, RequestError, SlowEntryError, TransientError, outcome_of
from reference.runtime import TIMER_INTERVAL, back_off, now, spawn
from reference.servers import NO_RESPONSE, Servers
from reference.work import Work

LATE = 1.0
GRACE_MAX = 5.0
CANCELLATIONS_MAX = 8

LOGGER = logging.getLogger("reference")


def log(text: str, *, is_guarded: bool) -> None:
    """Rule 25: the program's logger can fail."""
    with contextlib.suppress(Exception) if is_guarded else contextlib.nullcontext():
        LOGGER.debug(text)


class Session:
    """A session, its validity and the work under its grants."""

    def __init__(self, servers: Servers, opened: Fields, sent: float) -> None:
        self.servers = servers
        self.secret: str = opened["session"]
        self.path = f"/v1/sessions/{opened['id']}"
        self.has_ended = asyncio.Event()
        self.is_renewed = not has_bug("no_keep_alives")
        self.running: set[Work] = set()
        self.comparisons = Comparisons(servers, self.path, self.secret, self.running)
        self.is_compared = not has_bug("never_compares")
        self._ttl: float = opened["ttl"]
        self.grace = 0 if has_bug("no_grace") else min(self._ttl / 4, GRACE_MAX)
        self._losses: dict[tuple[str, int], str] = {}
        self._recalls: set[tuple[str, int]] = set()
        self._releases = Outbox(servers.pool, self._send_releases)
        self._cancellations = asyncio.Semaphore(1000 if has_bug("cancellations_fill_pool") else CANCELLATIONS_MAX)
        self._last_failure = ""
        self._valid_until: float = sent + opened["valid_for"]
        self._counted_time = sent
        spawn(self._keep_alive(sent))
        spawn(self._watch_clock())

    def is_valid(self) -> bool:
        """Rules 6 and 7: it reads the clock, and leaves the grace."""
        time = self._counted_time if has_bug("clock_stops_in_pause") else now()
        return not self.has_ended.is_set() and time < self._valid_until - self.grace

    def add(self, work: Work) -> None:
        """Rule 9."""
        self.running.add(work)
        if not has_bug("forgets_early_news"):
            self._notify(work)

    def report(self, news: Fields) -> None:
        """Rules 2 and 24, for the response to a keep-alive or to the wait."""
        self._losses |= {(loss["name"], loss["token"]): loss["reason"] for loss in news["lost"]}
        self._recalls |= {(recall["name"], recall["token"]) for recall in news["recalled"]}
        for work in self.running:
            self._notify(work)

    def check_end(self, error: RequestError) -> None:
        """Rules 3 and 32."""
        if error.code == "session_ended" and not has_bug("ignores_end_of_session"):
            if error.reason == "unknown" and self.is_valid() and not has_bug("no_last_comparison"):
                spawn(self.comparisons.send_last())
            self.has_ended.set()
            for work in self.running:
                work.lose("session_ended")

    async def end(self) -> None:
        """Frees all locks."""
        self.has_ended.set()
        with contextlib.suppress(RequestError):
            await self.servers.call(f"{self.path}/end", {"session": self.secret})

    async def release(self, work: Work, lease: str) -> bool:
        """Rule 13. False: the server reports a loss."""
        outcomes = await self._deliver({"name": work.name, "lease": lease}, contextlib.nullcontext())
        self.comparisons.close(work.request_id)
        if not (outcomes and isinstance(last := outcomes[-1], RequestError) and last.code == "lost"):
            return True
        is_uncertain = any(isinstance(each, TransientError) and each.may_have_run for each in outcomes)
        is_forgotten = last.reason == "unknown" and not has_bug("forgotten_release_is_a_loss")
        return (is_uncertain or has_bug("ignores_unknown_lease")) and (is_forgotten or has_bug("repetition_hides_loss"))

    async def cancel(self, name: str, request_id: str) -> None:
        """Rule 13: ends a request in any state."""
        await self._deliver({"name": name, "request_id": request_id}, self._cancellations)
        self.comparisons.close(request_id)

    async def _deliver(self, entry: Fields, slots: contextlib.AbstractAsyncContextManager[None]) -> list[Outcome]:
        """Returns the outcome of each attempt. A request of its own needs one of the `slots`."""
        outcomes: list[Outcome] = []
        while not (self.has_ended.is_set() or (outcomes and has_bug("releases_once"))):
            is_alone = bool(outcomes) or ("request_id" in entry and has_bug("cancels_alone"))
            async with slots if is_alone else contextlib.nullcontext():
                [outcome] = await self._releases.send([entry], is_alone=is_alone)
            if isinstance(outcome, SlowEntryError) and "request_id" in entry and not has_bug("splits_cancellations"):
                continue
            outcomes.append(outcome)
            code = outcome.code if isinstance(outcome, RequestError) else None
            # Rule 23: the repetition goes alone, and so by another route.
            is_repeated = code in ("unauthenticated", "limit", "bug") or (code == "not_supported" and not is_alone)
            if not (is_repeated or isinstance(outcome, TransientError)):
                break
            await back_off(len(outcomes) - 1)
        return outcomes

    async def _send_releases(self, entries: list[Fields]) -> list[Outcome]:
        session = {} if has_bug("cancels_without_session") else {"session": self.secret}
        try:
            if len(entries) == 1:
                return [await self.servers.send("/v1/release", entries[0] | ({} if "lease" in entries[0] else session))]
            response = await self.servers.send(f"{self.path}/release", {**session, "requests": entries})
        except (RequestError, TransientError) as error:
            return [error] * len(entries)
        return [outcome_of(result, "release") for result in response["results"]]

    def _notify(self, work: Work) -> None:
        if reason := self._losses.get((work.name, work.token)):
            work.lose(reason)
        elif (work.name, work.token) in self._recalls and not has_bug("ignores_recalls"):
            (work.lose if has_bug("recall_is_a_loss") else work.stop)("recalled")

    async def _keep_alive(self, sent: float | None) -> None:
        """Rule 1."""
        while sent is not None:
            await asyncio.sleep(sent + self._ttl / 3 - now())
            log("renewing", is_guarded=not has_bug("error_ends_renewal"))
            sent = await self._renew()

    async def _renew(self) -> float | None:
        """Rules 18 and 20: sends keep-alives until one succeeds, and returns when that was sent."""
        attempts: set[asyncio.Task[float | None]] = set()
        patience = self._ttl / 3 if has_bug("waits_for_each_keep_alive") else min(LATE, self._ttl / 6)
        for failures in itertools.count():
            if self.has_ended.is_set() or not self.is_renewed or (failures > 2 and has_bug("keep_alives_give_up")):
                break
            moves = self.servers.moves
            attempts.add(spawn(self._send_keep_alive()))
            done, attempts = await asyncio.wait(attempts, timeout=patience, return_when=asyncio.FIRST_COMPLETED)
            if successes := [sent for attempt in done if (sent := attempt.result())]:
                return max(successes)
            if done:
                await back_off(failures)
            else:
                self.servers.move(moves)
            while attempts and has_bug("abandons_late_keep_alive"):
                attempts.pop().cancel()
        return None

    async def _send_keep_alive(self) -> float | None:
        sent = now()
        send = self.servers.send_in_pool if has_bug("keep_alives_in_pool") else self.servers.send
        try:
            response = await send(f"{self.path}/keepalive", {"session": self.secret})
        except (TransientError, RequestError) as error:
            self._last_failure = str(error)
            if isinstance(error, RequestError):
                self.check_end(error)
            return None
        # Rule 8: what has expired before this response stays lost.
        self._expire()
        self._last_failure = ""
        # Rule 5.
        start = now() if has_bug("counts_from_response") else sent
        self._valid_until = max(self._valid_until, start + response["valid_for"])
        if not has_bug("ignores_news_of_keep_alives"):
            self.report(response)
        if response.get("compare") and self.is_compared:
            self.comparisons.start()
        # Rule 1.
        return sent if has_bug("ignores_expires_in") else sent - self._ttl + float(response["expires_in"])

    async def _watch_clock(self) -> None:
        """Rule 6."""
        while not (self.has_ended.is_set() or has_bug("no_timer")):
            self._expire()
            await asyncio.sleep(TIMER_INTERVAL)
            self._counted_time += TIMER_INTERVAL

    def _expire(self) -> None:
        if self.is_valid():
            return
        for work in self.running:
            if has_bug("releases_at_loss") and not work.is_lost:
                spawn(self.cancel(work.name, work.request_id))
            work.lose("unreachable", self.servers.explain(self._last_failure or NO_RESPONSE))
