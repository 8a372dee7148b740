"""HTTP/1.1, connections and moves."""

import asyncio
import contextlib
import json
from collections.abc import Callable, Coroutine
from urllib.parse import urlsplit

from reference.bugs import has_bug
from reference.credentials import Credentials
from reference.responses import Fields, ForeignError, OverloadError, RateLimitError, TransientError, parse
from reference.runtime import T, back_off, run_until

Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]
# The status, the header `Location`, and the body.
Response = tuple[int, str, bytes]

HOLD = 5.0
RESPONSE_MAX = 5.0
NO_RESPONSE = "no response"
POOLED_CONNECTIONS_MAX = 16
ACQUIRES_MAX = 12


class Servers:
    """The addresses, and the idle connections to the current one."""

    def __init__(self, urls: str, credentials: Credentials, has_grants: Callable[[], bool]) -> None:
        self.moves = 0
        self.is_away = False
        """Whether the last attempt has failed."""
        self.pool = asyncio.Semaphore(1000 if has_bug("unlimited_pool") else POOLED_CONNECTIONS_MAX)
        has_reserve = not (has_bug("unlimited_pool") or has_bug("acquires_fill_pool") or has_bug("keep_alives_in_pool"))
        self.acquires = asyncio.Semaphore(ACQUIRES_MAX if has_reserve else 1000)
        """Their part of the pool."""
        self._answer: str | None = None
        self._has_grants = has_grants
        self._addresses = [urlsplit(url) for url in urls.split(",")]
        self._credentials = credentials
        self._idle: list[Connection] = []
        self._has_moved = asyncio.Event()

    def move(self, moves: int) -> None:
        """Rules 16 and 17. `moves` is from when the request was sent, so that many failures cause one move."""
        if moves != self.moves:
            return
        self.moves += 1
        while self._idle and not has_bug("keeps_connections"):
            self._idle.pop()[1].close()
        self._has_moved.set()
        self._has_moved = asyncio.Event()

    def explain(self, failure: str = NO_RESPONSE) -> str:
        """Rule 26: Tenure's last 503 tells more than a missing response."""
        is_replaced = failure == NO_RESPONSE and not has_bug("silence_hides_answer")
        return self._answer if self._answer and is_replaced else failure

    async def call(self, path: str, body: Fields) -> Fields:
        """Rule 11: sends a request until it has a response."""
        failures = 0
        while True:
            with contextlib.suppress(TransientError):
                return await self.send_until_move(path, body)
            await back_off(failures)
            failures += 1

    async def send_in_pool(self, path: str, body: Fields) -> Fields:
        """Rule 14. The time for the response begins when a connection is free."""
        async with self.pool:
            return await self.send(path, body)

    async def send_until_move(self, path: str, body: Fields) -> Fields:
        """The request also fails when another one leaves its server."""
        return await self.run_until_move(self.send(path, body))

    async def run_until_move(self, work: Coroutine[None, None, T]) -> T:
        """Rule 19."""
        moved = asyncio.Event() if has_bug("wait_stays") else self._has_moved
        return await run_until(moved, work, TransientError("moved"))

    async def send(self, path: str, body: Fields) -> Fields:
        """One attempt. It opens a connection if none is idle."""
        moves = self.moves
        try:
            return await self.send_without_move(path, body)
        except RateLimitError as error:
            await asyncio.sleep(error.retry_after)
            raise
        except OverloadError:
            has_nothing_to_keep = not ("hold" in body or self._has_grants() or has_bug("stays_at_overload"))
            if path.endswith("/keepalive") or has_nothing_to_keep or has_bug("moves_at_overload"):
                self.move(moves)
            raise
        except TransientError as error:
            self.is_away = True
            if not error.may_have_run:
                self._answer = str(error)
            if not (isinstance(error, ForeignError) and has_bug("stays_after_foreign_response")):
                self.move(moves)
            raise

    async def send_without_move(self, path: str, body: Fields) -> Fields:
        """One attempt, whose failure is no outage."""
        return parse(path, *await self._fetch(path, body))

    async def _fetch(self, path: str, body: Fields) -> Response:
        key, limit = self._credentials.key, body.get("hold", 0) + RESPONSE_MAX
        try:
            status, location, content = await asyncio.wait_for(self._exchange(path, body), limit)
        except asyncio.TimeoutError as error:
            raise TransientError(NO_RESPONSE) from error
        except (OSError, EOFError) as error:
            raise TransientError(repr(error)) from error
        self.is_away = False
        self._answer = None
        is_limited = status == 429 and b'"auth_failures"' in content and not has_bug("ignores_auth_failures")
        if status in (401, 403) or is_limited:
            self._credentials.read()
            if self._credentials.key != key:
                return await self._fetch(path, body)
        if location and has_bug("follows_redirects") and status == 307:
            await self._fetch(location, body)
        return status, location, content

    async def _exchange(self, path: str, body: Fields) -> Response:
        moves = self.moves
        connection = self._idle.pop() if self._idle else await self._connect()
        content = json.dumps(body)
        headers = f"Content-Type: application/json\r\nContent-Length: {len(content)}\r\n"
        if "requests" in body and not has_bug("no_independent_header"):
            headers += "Tenure-Independent: true\r\n"
        try:
            response = await self._request(connection, f"POST {path}", headers, content)
        except BaseException:
            connection[1].close()
            raise
        if moves == self.moves or has_bug("keeps_connections"):
            self._idle.append(connection)
        else:
            connection[1].close()
        return response

    async def _connect(self) -> Connection:
        address = self._addresses[0 if has_bug("stays_at_first_address") else self.moves % len(self._addresses)]
        self._credentials.read()
        if has_bug("trusts_101"):
            # All that the fault sees of a client that insists on its WebSocket: an upgrade, and then a ping.
            connection = await asyncio.open_connection(address.hostname, address.port)
            upgrade = "Connection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"
            await self._request(connection, "GET /v1/websocket", f"{upgrade}Sec-WebSocket-Key: {'A' * 22}==\r\n", "")
            connection[1].write(b"\x89\x80\0\0\0\0")
            await connection[0].readexactly(2)
        return await asyncio.open_connection(address.hostname, address.port, ssl=self._credentials.tls)

    async def _request(self, connection: Connection, target: str, headers: str, content: str) -> Response:
        reader, writer = connection
        headers += f"Host: localhost\r\nAuthorization: Bearer {self._credentials.key}\r\n"
        writer.write(f"{target} HTTP/1.1\r\n{headers}\r\n{content}".encode())
        first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().split("\r\n")
        fields = {name.lower(): value.strip() for name, _, value in (line.partition(":") for line in lines)}
        body = await reader.readexactly(int(fields.get("content-length", 0)))
        return int(first.split()[1]), fields.get("location", ""), body
