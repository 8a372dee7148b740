"""Rule 32: tells the server which requests of a session are open."""

import asyncio
import contextlib

from reference.bugs import has_bug
from reference.responses import Fields, RequestError, TransientError
from reference.runtime import spawn
from reference.servers import Servers
from reference.work import Work

PAGE_LOCKS_MAX = 256


class Comparisons:
    """The open requests of a session. Each has one lock."""

    def __init__(self, servers: Servers, path: str, secret: str, running: set[Work]) -> None:
        self._servers, self._path, self._secret, self._running = servers, f"{path}/compare", secret, running
        self._last_number = 0
        self._open: set[int] = set()
        self._waiting: dict[int, tuple[str, asyncio.Event]] = {}
        self._released_by_others: set[int] = set()
        self._last_from = 0
        self._differences: list[Fields] = []
        self._is_in_flight = False

    def open(self) -> str:
        """Rule 10: returns the ID of a new request."""
        self._last_number = 1 if has_bug("one_request_id") else self._last_number + 1
        self._open.add(self._last_number)
        return f"seq-{self._last_number:08}"

    def close(self, request_id: str) -> None:
        """The server has refused the request for good, or has answered its release."""
        if not has_bug("lists_released_requests"):
            self._open.discard(_number_of(request_id))
        self._released_by_others.discard(_number_of(request_id))

    async def wait(self, request_id: str, name: str, has_news: asyncio.Event) -> None:
        """Lists the request as waiting until the event is set, which `repeat` also does."""
        self._waiting[_number_of(request_id)] = name, has_news
        try:
            await has_news.wait()
        finally:
            del self._waiting[_number_of(request_id)]

    def start(self) -> None:
        """Begins a comparison in the background, unless one is in flight."""
        if not (self._is_in_flight or (not self._open and has_bug("idle_session_never_compares"))):
            self._is_in_flight = True
            spawn(self._compare())

    async def send_last(self) -> None:
        """For a valid session that the server does not know."""
        with contextlib.suppress(TransientError, RequestError):
            await self._servers.send_without_move(self._path, {"session": self._secret})

    async def _compare(self) -> None:
        body = self._next_page()
        self._last_from = 0 if has_bug("compares_only_first_page") else body["from"]
        send = self._servers.send if has_bug("moves_after_failed_comparison") else self._servers.send_without_move
        try:
            self._apply(await send(self._path, body))
        except (TransientError, RequestError):
            if has_bug("failure_drops_differences"):
                self._differences = []
        finally:
            self._is_in_flight = False

    def _next_page(self) -> Fields:
        below = self._last_from or self._last_number + 1
        remaining = sorted((number for number in self._open if number < below), reverse=True)
        page = remaining[:PAGE_LOCKS_MAX]
        differing = [] if has_bug("omits_differing_requests") else [each["number"] for each in self._differences]
        return {
            "session": self._secret,
            "requests": self._describe(self._open.intersection(page + differing)),
            "from": page[-1] if page != remaining else 0,
            "below": below,
            "differences": [] if has_bug("keeps_differences_to_itself") else self._differences,
        }

    def _describe(self, numbers: set[int]) -> list[Fields]:
        running, entries = self._running_by_number(), []
        for number in sorted(numbers, reverse=True):
            work = running.get(number)
            entry: Fields = {"number": number}
            if work and not work.is_lost and number not in self._released_by_others:
                entry["holds"] = [{"name": work.name, "token": work.token}]
            elif number in self._waiting:
                entry["waits"] = [self._waiting[number][0]]
            elif (work and has_bug("omits_lost_grants")) or (not work and has_bug("omits_calls_in_flight")):
                continue
            entries.append(entry)
        return entries

    def _apply(self, response: Fields) -> None:
        self._differences = response["differences"]
        self._released_by_others |= self._open.intersection(response["released"])
        lost = response["lost"] + (response["released"] if has_bug("released_is_a_loss") else [])
        for number, work in self._running_by_number().items():
            if number in lost:
                work.lose("unknown")
        for number, (_, has_news) in self._waiting.items():
            if number in response["repeat"] and not has_bug("ignores_repeat"):
                has_news.set()

    def _running_by_number(self) -> dict[int, Work]:
        return {_number_of(work.request_id): work for work in self._running}


def _number_of(request_id: str) -> int:
    return int(request_id.removeprefix("seq-"))
