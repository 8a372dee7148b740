"""Sends requests to the servers of a URL."""

import asyncio
import json
import ssl
import threading
from collections.abc import Callable, Mapping
from typing import Any
from urllib.parse import urlsplit
from weakref import WeakKeyDictionary, finalize

from tenure import _retry
from tenure._clock import now
from tenure._http import Body, Request, Response, Stream, read_head, read_response
from tenure._io import BlockingIo, Io, LoopIo, result
from tenure._problems import error_of
from tenure._settings import Settings
from tenure._sync import Turns
from tenure._url import FindSocket, Server
from tenure.errors import OutcomeUnknownError, RequestError, TenureError, UnavailableError

# How long an answer may take beyond the time that the request allows. A live server answers within five seconds.
ANSWER_MAX = 6.0
# Calls in progress at once. Together with the requests that wait for locks they are fewer than the connections that a
# server allows one address (256).
CALLS_MAX = 64
# Requests that wait for locks at the server at once. Those above that ask again from time to time.
HOLDS_MAX = 96
# Requests in progress at once that ask again. They are counted apart, so that a release never waits for them.
POLLS_MAX = 32
# Longest life of an unused connection. It is below the server's 75 s, so that the client closes it first.
IDLE_MAX = 60.0
# A connection that was used a moment ago is used again without a look at it.
FRESH_MAX = 1.0
# A stream that is silent for this long is dead: the server sends a comment every 15 s.
SILENCE_MAX = 40.0

_encoder = json.JSONEncoder(separators=(",", ":"), allow_nan=False)
# A text as JSON. The requests that every lock needs are put together from such texts: for them, the encoder would take
# more time than anything else.
quoted: Callable[[str], str] = json.encoder.encode_basestring_ascii

Find = Callable[[], Settings]


class Credentials:
    """The key and the certificates. They are read again when a server rejects them."""

    def __init__(self, find: Find, tls: ssl.SSLContext | None) -> None:
        self._find, self._given = find, tls
        self.load()

    def load(self) -> None:
        """Reads them."""
        self.settings = self._find()
        self._tls: ssl.SSLContext | None = None
        headers = dict(self.settings.headers)
        if self.settings.api_key:
            headers["Authorization"] = f"Bearer {self.settings.api_key}"
        self.headers = "".join(f"{name}: {value}\r\n" for name, value in headers.items())

    def have_changed(self) -> bool:
        """Reads them again. Returns whether the key or another header is a new one."""
        headers = self.headers
        self.load()
        return self.headers != headers

    def has_key(self) -> bool:
        """Whether requests have a key, which can also come from `TENURE_HEADERS`."""
        return "authorization:" in self.headers.lower()

    def tls(self) -> ssl.SSLContext:
        """The context for connections with TLS."""
        if self._given:
            return self._given
        if not self._tls:
            # With an own authority only that one counts, as for the command line.
            self._tls = ssl.create_default_context(cafile=self.settings.ca)
            if self.settings.cert:
                self._tls.load_cert_chain(self.settings.cert, self.settings.key)
        return self._tls


class Transport:
    """Connections to servers with the same locks."""

    def __init__(self, servers: tuple[Server, ...], credentials: Credentials, io: Io, retry: float) -> None:
        self.io, self.retry = io, retry
        # One attempt does not take longer than all of them. 0 means a single one.
        self._connect_timeout = min(retry or ANSWER_MAX, ANSWER_MAX)
        self.holds, self.polls = Turns(HOLDS_MAX), Turns(POLLS_MAX)
        self._servers, self._credentials = servers, credentials
        # The server that answered last.
        self._current = 0
        self._calls = Turns(CALLS_MAX)
        # Unused connections with the time of their last use, for each server.
        self._idle: dict[Server, list[tuple[Stream, float]]] = {server: [] for server in servers}

    def over(self, io: Io, retry: float | None = None) -> "Transport":
        """Other connections to the same servers."""
        return Transport(self._servers, self._credentials, io, self.retry if retry is None else retry)

    def close(self) -> None:
        """Closes what is not in use."""
        for idle in self._idle.values():
            while idle:
                idle.pop()[0].close()

    async def call(self, request: Request, is_repeatable: bool = True) -> Response:
        """Sends a request, and repeats it while no server can be reached.

        `is_repeatable`: executing it twice does no harm. Otherwise it is repeated only if it was not executed.
        """
        began, failures, is_uncertain = now(), 0, False
        while True:
            try:
                return await self.send(request)
            except (UnavailableError, OutcomeUnknownError) as error:
                is_uncertain |= isinstance(error, OutcomeUnknownError)
                failures += 1
                pause = _retry.delay(failures, error.retry_after, _retry.dice())
                is_final = isinstance(error, UnavailableError) and error.is_final
                if is_final or now() + pause >= began + self.retry or (is_uncertain and not is_repeatable):
                    if is_uncertain and not isinstance(error, OutcomeUnknownError):
                        raise OutcomeUnknownError(str(error)) from error
                    raise
            await self.io.sleep(pause)

    async def send(self, request: Request, turns: Turns | None = None) -> Response:
        """Sends a request once. Waits while too many are in progress."""
        turns = turns or self._calls
        turn = object()
        try:
            if admitted := turns.take(turn):
                await self.io.wait(admitted)
            response = await self.send_now(request)
            turns.end(turn)
            return response
        except BaseException:
            turns.end(turn)
            raise

    async def send_now(self, request: Request, timeout: float = ANSWER_MAX) -> Response:
        """Sends a request to the server that answered last, and to the next one if it was not executed there."""
        failure: TenureError | None = None
        first = self._current
        for index in range(first, first + len(self._servers)):
            server = self._servers[index % len(self._servers)]
            try:
                response = await self._exchange(server, request, timeout)
            except UnavailableError as error:
                failure = error
                continue
            except OutcomeUnknownError:
                # It may be frozen: the next attempt begins elsewhere.
                self._current = (index + 1) % len(self._servers)
                raise
            self._current = index % len(self._servers)
            return response
        assert failure is not None
        raise failure

    async def _exchange(self, server: Server, request: Request, timeout: float) -> Response:
        """The response of one server if it is a success. A rejected key is read again, once."""
        response = await self._exchange_once(server, request, timeout)
        if response.status == 401 and self._credentials.have_changed():
            response = await self._exchange_once(server, request, timeout)
        if response.status < 300:
            return response
        raise self._error_of(response, server)

    def _error_of(self, response: Response, server: Server) -> TenureError:
        error = error_of(response, server.url)
        if response.status == 401 and isinstance(error, RequestError) and not self._credentials.has_key():
            text = "no API key: set TENURE_API_KEY_FILE, `api_key=` or client.toml"
            return RequestError(text, code=error.code, fields=error.fields)
        return error

    async def _exchange_once(self, server: Server, request: Request, timeout: float) -> Response:
        stream = self._take_idle(server) or await self._connect(server)
        try:
            stream.set_timeout(timeout)
            await stream.send(self._encode(server, request))
            response = await read_response(stream)
        except OSError as error:
            stream.close()
            text = f"{server.url} gave no answer: {_reason(error)}"
            if _is_rejected(error):
                raise UnavailableError(text, is_final=True) from None
            raise OutcomeUnknownError(text) from None
        except BaseException:
            stream.close()
            raise
        if response.is_last():
            stream.close()
        else:
            self._idle[server].append((stream, now()))
        return response

    def _take_idle(self, server: Server) -> Stream | None:
        idle = self._idle[server]
        while idle:
            try:
                stream, used = idle.pop()
            except IndexError:
                # Another thread took it.
                return None
            age = now() - used
            if age < FRESH_MAX or (age < IDLE_MAX and stream.is_open()):
                return stream
            stream.close()
        return None

    async def _connect(self, server: Server) -> Stream:
        stream: Stream | None = None
        try:
            if server.program:
                stream = await self._connect_to_program(server.program)
            elif server.socket:
                stream = await self.io.connect_unix(server.socket, self._connect_timeout)
            elif proxy := self._credentials.settings.proxy:
                stream = await self._connect_to_proxy(server, proxy)
            else:
                stream = await self.io.connect(server.host, server.port, self._connect_timeout)
            if server.is_encrypted:
                stream = await self.io.start_tls(stream, self._credentials.tls(), server.host, ANSWER_MAX)
            return stream
        except TenureError:
            raise
        except OSError as error:
            if stream:
                stream.close()
            is_final = isinstance(error, ssl.SSLCertVerificationError)
            raise UnavailableError(f"cannot connect to {server.url}: {_reason(error)}", is_final=is_final) from None
        except BaseException:
            if stream:
                stream.close()
            raise

    async def _connect_to_program(self, find_socket: FindSocket) -> Stream:
        path = await result(self.io, find_socket(None))
        try:
            return await self.io.connect_unix(path, ANSWER_MAX)
        except (ConnectionRefusedError, FileNotFoundError):
            # It has ended, and is started again.
            path = await result(self.io, find_socket(path))
            return await self.io.connect_unix(path, ANSWER_MAX)

    async def _connect_to_proxy(self, server: Server, proxy: str) -> Stream:
        parts = urlsplit(proxy)
        if parts.scheme != "http" or not parts.hostname:
            raise OSError("the proxy is not a URL such as http://proxy:3128")
        stream = await self.io.connect(parts.hostname, parts.port or 80, self._connect_timeout)
        if server.is_encrypted:
            stream.set_timeout(ANSWER_MAX)
            place = f"{server.host}:{server.port}"
            await stream.send(f"CONNECT {place} HTTP/1.1\r\nHost: {place}\r\n\r\n".encode())
            response, _ = await read_head(stream)
            if response.status != 200:
                stream.close()
                raise OSError(f"the proxy answers with status {response.status}")
        return stream

    def _encode(self, server: Server, request: Request) -> bytes:
        begin = server.path
        if self._credentials.settings.proxy and not server.is_encrypted:
            begin = server.url
        headers = self._credentials.headers
        if request.headers:
            headers += "".join(f"{name}: {value}\r\n" for name, value in request.headers.items())
        data = request.data
        if data is not None:
            headers += f"Content-Type: application/json\r\nContent-Length: {len(data)}\r\n"
        elif request.method != "GET":
            headers += "Content-Length: 0\r\n"
        head = f"{request.method} {begin}{request.path} HTTP/1.1\r\nHost: {server.authority}\r\n{headers}\r\n"
        return head.encode() + (data or b"")

    async def open(self, path: str, headers: Mapping[str, str] | None = None) -> "EventReader":
        """Opens a stream of events at the server that answered last. The next one begins elsewhere if this fails."""
        server = self._servers[self._current]
        headers = {"Accept": "text/event-stream", **(headers or {})}
        stream = None
        try:
            stream = await self._connect(server)
            stream.set_timeout(ANSWER_MAX)
            await stream.send(self._encode(server, Request("GET", path, None, headers)))
            response, begun = await read_head(stream)
            if response.status != 200:
                response.body = await Body(stream, response, begun).read_all()
                raise self._error_of(response, server)
            stream.set_timeout(SILENCE_MAX)
            return EventReader(stream, Body(stream, response, begun))
        except BaseException as error:
            if stream:
                stream.close()
            if isinstance(error, (OSError, UnavailableError)):
                self._current = (self._current + 1) % len(self._servers)
            if isinstance(error, OSError) and not isinstance(error, TenureError):
                raise UnavailableError(f"{server.url} gave no answer: {_reason(error)}") from None
            raise


class LoopTransports:
    """A transport for each event loop. Its connections end with the loop."""

    def __init__(self, blocking: Transport) -> None:
        self._blocking = blocking
        self._by_loop: WeakKeyDictionary[asyncio.AbstractEventLoop, Transport] = WeakKeyDictionary()
        self._lock = threading.Lock()

    def current(self) -> Transport:
        """That of the running loop."""
        loop = asyncio.get_running_loop()
        return self._by_loop.get(loop) or self._new(loop)

    def _new(self, loop: asyncio.AbstractEventLoop) -> Transport:
        transport = self._blocking.over(LoopIo())
        with self._lock:
            ended = [transport for loop, transport in self._by_loop.items() if loop.is_closed()]
            self._by_loop[loop] = transport
        for one in ended:
            one.close()
        finalize(loop, transport.close)
        return transport

    def close(self) -> None:
        """Closes what is not in use."""
        with self._lock:
            transports = list(self._by_loop.values())
        for transport in transports:
            transport.close()


class Event:
    """One event of a stream."""

    __slots__ = ("data", "id", "name")

    def __init__(self, block: str) -> None:
        self.id: str | None = None
        self.name, data = "", []
        for line in block.split("\n"):
            field, _, value = line.partition(":")
            value = value.removeprefix(" ")
            if field == "id":
                self.id = value
            elif field == "event":
                self.name = value
            elif field == "data":
                data.append(value)
        self.data = "\n".join(data)

    def json(self) -> Any:
        """The data."""
        return json.loads(self.data)


class EventReader:
    """Reads an open stream of events."""

    # Longest event. A longer one is not from a Tenure server.
    EVENT_BYTES_MAX = 4 * 1024 * 1024

    def __init__(self, stream: Stream, body: Body) -> None:
        self._stream, self._body = stream, body
        self._pending = b""

    async def next(self, until: float | None = None) -> Event | None:
        """The next event that has an id or data; `None` at the end of the stream. Raises `OSError`, and `Quiet` if none
        has come `until` then."""
        while True:
            end = self._pending.find(b"\n\n")
            if end < 0:
                part = await self._body.read(until)
                if not part or len(self._pending) > self.EVENT_BYTES_MAX:
                    return None
                self._pending += part.replace(b"\r", b"")
                continue
            block, self._pending = self._pending[:end], self._pending[end + 2 :]
            event = Event(block.decode(errors="replace"))
            if event.id is not None or event.data:
                return event

    def close(self) -> None:
        """Closes the connection, also while another thread or task waits for the next event."""
        self._stream.shut_down()


def encode(body: object) -> bytes:
    """JSON without blanks. Raises `ValueError` for numbers that JSON does not have."""
    return _encoder.encode(body).encode()


def blocking(servers: tuple[Server, ...], find: Find, tls: ssl.SSLContext | None, retry: float) -> Transport:
    """A transport for threads."""
    return Transport(servers, Credentials(find, tls), BlockingIo(), retry)


def _is_rejected(error: OSError) -> bool:
    """Whether the server does not accept our certificate, which it says only after the request."""
    reason = str(error.reason) if isinstance(error, ssl.SSLError) else ""
    return "ALERT" in reason and ("CERTIFICATE" in reason or "UNKNOWN_CA" in reason)


def _reason(error: OSError) -> str:
    if isinstance(error, TimeoutError):
        return "timed out"
    return error.strerror or str(error) or type(error).__name__
