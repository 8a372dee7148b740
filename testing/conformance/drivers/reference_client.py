"""A minimal client that follows `docs/design/clients.md`, and shares no code with other clients or with the suite.

It shows that the rules suffice, and that the suite finds a client that breaks one: each `has_bug` switches a rule off.
It is not for programs: it has only exclusive locks, and no TLS.
"""

import asyncio
import contextlib
import itertools
import json
import math
import random
import time
from collections.abc import Coroutine
from typing import Any, TypeVar
from urllib.parse import quote, urlsplit

T = TypeVar("T")
Fields = dict[str, Any]
Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]

# All in seconds.
LATE = 1.0
RESPONSE_MAX = 5.0
HOLD, HOLD_BEHIND_ONE_ADDRESS = 25.0, 5.0
WAIT_MAX = 86400.0
RETRY_MAX = 10.0
RETRY_DELAY_MIN, RETRY_DELAY_MAX = 0.05, 1.0
TIMER_INTERVAL = 0.05
STOPPING_TIME = 0.1

BUGS: set[str] = set()
_tasks: set["asyncio.Task[Any]"] = set()


def has_bug(name: str) -> bool:
    """Whether the client is broken in this way on purpose."""
    return name in BUGS


class RequestError(Exception):
    """The final failure of a call."""

    def __init__(self, code: str) -> None:
        self.code = code


class TransientError(Exception):
    """No response, or one that means that the request can be sent again."""


class Servers:
    """The addresses, and the idle connections to the current one."""

    def __init__(self, urls: str, key: str) -> None:
        self._addresses = [urlsplit(url) for url in urls.split(",")]
        self._key = key
        self._idle: list[Connection] = []
        self._slots = asyncio.Semaphore(100 if has_bug("one_limited_pool") else 1 << 30)
        self.hold = HOLD if "," in urls or has_bug("long_hold_behind_one_address") else HOLD_BEHIND_ONE_ADDRESS
        self.moves = 0
        self.has_moved = asyncio.Event()
        """Replaced after each move."""

    def move(self, moves: int) -> None:
        """Rules 16 and 17. `moves` is from when the request was sent, so that many failures cause one move."""
        if moves != self.moves:
            return
        self.moves += 1
        while self._idle and not has_bug("keeps_connections"):
            self._idle.pop()[1].close()
        self.has_moved.set()
        self.has_moved = asyncio.Event()

    async def call(self, path: str, body: Fields, deadline: float) -> Fields:
        """Rule 11: sends a request until it has a response."""
        for failures in itertools.count():
            with contextlib.suppress(TransientError):
                return await self.send_until_move(path, body)
            if _now() > deadline:
                break
            await _back_off(failures)
        raise RequestError("unavailable")

    async def send_until_move(self, path: str, body: Fields) -> Fields:
        """Rule 19: the request also fails when another one leaves its server."""
        # A move would also free the connections of the limited pool.
        moved = asyncio.Event() if has_bug("waits_stay") or has_bug("one_limited_pool") else self.has_moved
        attempt, move = _spawn(self.send(path, body)), _spawn(moved.wait())
        try:
            await asyncio.wait([attempt, move], return_when=asyncio.FIRST_COMPLETED)
            if attempt.done():
                return attempt.result()
            raise TransientError
        finally:
            attempt.cancel()
            move.cancel()

    async def send(self, path: str, body: Fields) -> Fields:
        """One attempt. Rule 14: it opens a connection if none is idle."""
        moves = self.moves
        try:
            async with self._slots:
                status, fields = await asyncio.wait_for(self._exchange(path, body), body.get("hold", 0) + RESPONSE_MAX)
        except (OSError, EOFError, asyncio.TimeoutError):
            status, fields = 503, {}
        is_transient = status in (502, 503) or (status == 504 and not has_bug("504_is_final"))
        if is_transient or (status == 401 and has_bug("repeats_401")):
            self.move(moves)
            raise TransientError
        if status >= 300:
            raise RequestError(fields["code"])
        return fields

    async def _exchange(self, path: str, body: Fields) -> tuple[int, Fields]:
        moves = self.moves
        connection = self._idle.pop() if self._idle else await self._connect()
        content = json.dumps(body)
        headers = f"Content-Type: application/json\r\nContent-Length: {len(content)}\r\n"
        try:
            status, response = await self._request(connection, f"POST {path}", headers, content)
        except BaseException:
            connection[1].close()
            raise
        if moves == self.moves or has_bug("keeps_connections"):
            self._idle.append(connection)
        else:
            connection[1].close()
        return status, json.loads(response) if response.startswith(b"{") else {}

    async def _connect(self) -> Connection:
        address = self._addresses[0 if has_bug("stays_at_first_address") else self.moves % len(self._addresses)]
        connection = await asyncio.open_connection(address.hostname, address.port)
        if has_bug("trusts_101"):
            # All that the fault sees of a client that insists on its WebSocket: an upgrade, and then a ping.
            upgrade = "Connection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"
            await self._request(connection, "GET /v1/websocket", f"{upgrade}Sec-WebSocket-Key: {'A' * 22}==\r\n", "")
            connection[1].write(b"\x89\x80\0\0\0\0")
            await connection[0].readexactly(2)
            connection = await asyncio.open_connection(address.hostname, address.port)
        return connection

    async def _request(self, connection: Connection, target: str, headers: str, content: str) -> tuple[int, bytes]:
        reader, writer = connection
        headers += f"Host: localhost\r\nAuthorization: Bearer {self._key}\r\n"
        writer.write(f"{target} HTTP/1.1\r\n{headers}\r\n{content}".encode())
        head = (await reader.readuntil(b"\r\n\r\n")).decode().lower()
        length = head.partition("\r\ncontent-length:")[2].partition("\r\n")[0]
        return int(head.split()[1]), await reader.readexactly(int(length or 0))


class Session:
    """A session, its validity and its grants."""

    def __init__(self, servers: Servers, opened: Fields, sent: float) -> None:
        self.servers = servers
        self.secret: str = opened["session"]
        self.path = f"/v1/sessions/{opened['id']}"
        self.has_ended = False
        self.grants: set[Grant] = set()
        self._ttl: float = opened["ttl"]
        self._numbers = itertools.count(1)
        self._losses: dict[tuple[str, int], str] = {}
        self._valid_until = sent + opened["valid_for"] - STOPPING_TIME
        self._counted_time = sent
        _spawn(self._keep_alive(sent))
        _spawn(self._watch_clock())

    def next_request_id(self) -> str:
        """Rule 10."""
        return f"seq-{1 if has_bug('one_request_id') else next(self._numbers):08}"

    def is_valid(self) -> bool:
        """Rule 7: it reads the clock."""
        now = self._counted_time if has_bug("clock_stops_in_pause") else _now()
        return not self.has_ended and now < self._valid_until

    def add(self, grant: "Grant") -> None:
        """Rule 9."""
        self.grants.add(grant)
        if (reason := self._losses.get((grant.name, grant.token))) and not has_bug("forgets_early_loss"):
            grant.lose(reason)

    def end(self) -> None:
        """Rule 3."""
        self.has_ended = True
        self._lose_all("session_ended")

    async def release(self, name: str, request_id: str) -> None:
        """Rule 13: ends a request in any state."""
        body = {"request_id": request_id}
        if not has_bug("cancels_without_session"):
            body["session"] = self.secret
        while not self.has_ended:
            try:
                await self.servers.call(_path(name, "release"), body, 0 if has_bug("releases_once") else math.inf)
                return
            except RequestError as error:
                if error.code not in ("unauthenticated", "limit"):
                    return
            await asyncio.sleep(RETRY_DELAY_MAX)

    async def _keep_alive(self, sent: float) -> None:
        """Rule 1."""
        while not has_bug("no_keep_alives"):
            await asyncio.sleep(sent + self._ttl / 3 - _now())
            renewed = await self._renew()
            if renewed is None:
                return
            sent = renewed

    async def _renew(self) -> float | None:
        """Rules 18 and 20: sends keep-alives until one succeeds, and returns when that was sent."""
        attempts: set[asyncio.Task[float | None]] = set()
        patience = self._ttl / 3 if has_bug("waits_for_each_keep_alive") else min(LATE, self._ttl / 6)
        for failures in itertools.count():
            if self.has_ended or (failures > 2 and has_bug("keep_alives_give_up")):
                break
            moves = self.servers.moves
            attempts.add(_spawn(self._send_keep_alive()))
            done, attempts = await asyncio.wait(attempts, timeout=patience, return_when=asyncio.FIRST_COMPLETED)
            if successes := [sent for attempt in done if (sent := attempt.result())]:
                return max(successes)
            if done:
                await _back_off(failures)
            else:
                self.servers.move(moves)
            while attempts and has_bug("abandons_late_keep_alive"):
                attempts.pop().cancel()
        return None

    async def _send_keep_alive(self) -> float | None:
        sent = _now()
        try:
            response = await self.servers.send(f"{self.path}/keepalive", {"session": self.secret})
        except TransientError:
            return None
        except RequestError as error:
            if error.code == "session_ended" and not has_bug("ignores_end_of_session"):
                self.end()
            return None
        # Rule 8: what has expired before this response stays lost.
        self._expire()
        # Rule 5.
        start = _now() if has_bug("counts_from_response") else sent
        self._valid_until = max(self._valid_until, start + response["valid_for"] - STOPPING_TIME)
        # Rule 2.
        if not has_bug("ignores_losses"):
            self._losses |= {(loss["name"], loss["token"]): loss["reason"] for loss in response["lost"]}
        for grant in self.grants:
            if reason := self._losses.get((grant.name, grant.token)):
                grant.lose(reason)
        return sent

    async def _watch_clock(self) -> None:
        """Rule 6."""
        while not (self.has_ended or has_bug("no_timer")):
            await asyncio.sleep(TIMER_INTERVAL)
            self._counted_time += TIMER_INTERVAL
            self._expire()

    def _expire(self) -> None:
        if not self.is_valid():
            self._lose_all("unreachable")

    def _lose_all(self, reason: str) -> None:
        for grant in self.grants:
            grant.lose(reason)


class Grant:
    """A lock that was acquired."""

    def __init__(self, session: Session, name: str, request_id: str, token: int) -> None:
        self.name, self.token = name, token
        self.is_lost = asyncio.Event()
        self.reason = ""
        self._session, self._request_id = session, request_id

    def is_valid(self) -> bool:
        """Whether no other client can have the lock."""
        return self._session.is_valid() and (not self.is_lost.is_set() or has_bug("revives_lost_grant"))

    def lose(self, reason: str) -> None:
        """The first reason counts."""
        self.reason = self.reason or reason
        self.is_lost.set()

    async def release(self) -> bool:
        """False: it was lost before. Rule 8: the server may still have it."""
        was_valid = self.is_valid()
        self._session.grants.discard(self)
        if was_valid or not has_bug("keeps_lost_lock"):
            await asyncio.wait([_spawn(self._session.release(self.name, self._request_id))], timeout=RETRY_MAX)
        return was_valid


class Client:
    """Acquires locks in one session."""

    def __init__(self, urls: str, key: str, ttl: float) -> None:
        self._servers, self._ttl = Servers(urls, key), ttl
        self._session: Session | None = None
        self._opening = asyncio.Lock()
        self._owners = itertools.count(1)

    async def acquire(self, name: str, wait: float) -> Grant:
        """Waits for so many seconds. Raises `RequestError`."""
        until = _now() + wait
        while True:
            session = await self._open_session(until + RETRY_MAX)
            try:
                return await self._acquire_in(session, name, until)
            except RequestError as error:
                if error.code == "session_ended" and not has_bug("keeps_ended_session"):
                    session.end()
                elif not (error.code == "timed_out" and wait > WAIT_MAX):
                    raise

    async def close(self) -> None:
        """Rule 4."""
        if session := self._session:
            session.end()
            if not has_bug("leaves_session_open"):
                with contextlib.suppress(RequestError):
                    await self._servers.call(f"{session.path}/end", {"session": session.secret}, _now() + RETRY_MAX)

    async def _open_session(self, deadline: float) -> Session:
        async with self._opening:
            session = self._session
            is_over = session and session.has_ended and not has_bug("keeps_ended_session")
            if session is None or is_over or has_bug("session_for_each_lock"):
                sent = _now()
                opened = await self._servers.call("/v1/sessions", {"ttl": self._ttl}, deadline)
                session = self._session = Session(self._servers, opened, sent)
            return session

    async def _acquire_in(self, session: Session, name: str, until: float) -> Grant:
        wait = min(max(until - _now(), 0), WAIT_MAX)
        body = {"session": session.secret, "wait": wait, "hold": min(wait, self._servers.hold)}
        body |= {
            "request_id": session.next_request_id(),
            "owner": f"o{0 if has_bug('one_owner') else next(self._owners)}",
        }
        try:
            granted = await self._request(session, name, body, until)
            # Rule 8: a grant needs a session that is valid now.
            while not session.is_valid():
                if session.has_ended:
                    raise RequestError("session_ended")
                await asyncio.sleep(TIMER_INTERVAL)
        except (RequestError, asyncio.CancelledError):
            if not has_bug("no_cancellation"):
                _spawn(session.release(name, str(body["request_id"])))
            raise
        grant = Grant(session, name, str(body["request_id"]), granted["token"])
        session.add(grant)
        return grant

    async def _request(self, session: Session, name: str, body: Fields, until: float) -> Fields:
        """Rules 11, 12 and 20."""
        failures, deadline = 0, (_now() if has_bug("waits_give_up") else until) + RETRY_MAX
        while _now() < deadline:
            try:
                return await self._servers.send_until_move(_path(name, "acquire"), body)
            except TransientError:
                await _back_off(failures)
                failures += 1
                if has_bug("new_id_after_failure"):
                    body["request_id"] = session.next_request_id()
            except RequestError as error:
                if error.code != "waiting":
                    raise
                failures = 0
                if has_bug("new_request_after_waiting"):
                    await session.release(name, body["request_id"])
                    body["request_id"] = session.next_request_id()
        raise RequestError("unavailable")


def _now() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def _path(name: str, verb: str) -> str:
    return f"/v1/locks/{quote(name, safe='')}/{verb}"


async def _back_off(failures: int) -> None:
    await asyncio.sleep(min(RETRY_DELAY_MIN * 2 ** min(failures, 10), RETRY_DELAY_MAX) * random.uniform(0.5, 1))


def _spawn(work: Coroutine[Any, Any, T]) -> "asyncio.Task[T]":
    """The event loop alone does not keep a task alive."""
    task = asyncio.create_task(work)
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
    return task
