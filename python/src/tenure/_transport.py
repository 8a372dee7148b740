"""Sends requests to the servers of a URL. A failure of the network is always a `TenureError`."""

import asyncio
import json
import math
import socket
import ssl
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import TypeVar
from weakref import WeakKeyDictionary, finalize

from tenure import _process, _retry, _websocket
from tenure._clock import now
from tenure._credentials import Credentials, CredentialSource, Find
from tenure._events import EventReader
from tenure._http import Body, NoResponseError, Request, Response, Stream, read_head, read_response, send_request
from tenure._io import BlockingIo, Io, LoopIo, connect_to_any, result, running_loop
from tenure._pool import Connection, Pool
from tenure._problems import (
    OverloadError,
    error_of,
    forked,
    has_field,
    is_from_old_server,
    is_wrong_key_limit,
    old_server,
)
from tenure._resolver import Resolver
from tenure._route import CHECK_INTERVAL, Attempt, Attempts, Choice, Route
from tenure._settings import this_process
from tenure._signals import raise_if_from_handler
from tenure._sync import Turns
from tenure._url import FindSocket, Proxy, Server
from tenure.errors import OutcomeUnknownError, RequestError, TenureError, UnavailableError

T = TypeVar("T")

# How long an answer may take beyond the time that the request allows. A live server answers within five seconds.
ANSWER_MAX = 6.0
# Acquires and releases in progress at once.
LOCKING_MAX = 16
# The acquires among them. The other connections are left to releases.
ACQUIRES_MAX = 12
# Other calls in progress at once. Keep-alives and requests that the server holds back are not counted.
CALLS_MAX = 64
# A stream that is silent for this long is dead: the server sends a comment every 15 s.
SILENCE_MAX = 40.0
# A request up to this size fits into the buffer of a socket, so sending it does not wait.
_BUFFERED_BYTES_MAX = 4096

_encoder = json.JSONEncoder(separators=(",", ":"), allow_nan=False)
# A text as JSON. The requests that every lock needs are put together from such texts: for them, the encoder would take
# more time than anything else.
quoted: Callable[[str], str] = json.encoder.encode_basestring_ascii

# Any response to it will do.
_PROBE = Request("GET", "/healthz")
# Parts of the names of the TLS alerts by which a server rejects the certificate of a client, or the lack of one.
_CERTIFICATE_ALERTS = ("CERTIFICATE", "UNKNOWN_CA", "DECRYPT_ERROR", "ACCESS_DENIED", "HANDSHAKE_FAILURE")
# The codes of OpenSSL for what only `VERIFY_X509_STRICT` rejects.
_STRICT_CODES = range(80, 95)
# The setting to change, by other codes of OpenSSL for the certificate of a server. The rest are about its authority.
_REMEDIES = {
    9: "set this machine's clock, or replace tls.cert of the server",
    10: "renew tls.cert of the server, or set this machine's clock",
    **dict.fromkeys((26, 66, 68), "replace tls.cert of the server"),
    **dict.fromkeys((62, 64), "use one of its names in TENURE_URL, or add yours to tls.cert of the server"),
}


class _RejectedError(Exception):
    """A request was not executed because of the key, a certificate or the password of the proxy."""

    def __init__(self, error: TenureError) -> None:
        super().__init__(str(error))
        self.error = error
        """What the caller gets if they have not changed."""


class Transport:
    """Connections to servers with the same locks."""

    def __init__(self, route: Route, resolver: Resolver, credentials: CredentialSource, io: Io, retry: float) -> None:
        self.route, self.io, self.retry, self._process = route, io, retry, _process.current()
        # One attempt does not take longer than all of them. 0 means a single one.
        self._connect_timeout = min(retry or ANSWER_MAX, ANSWER_MAX)
        self.locking = Turns(LOCKING_MAX)
        self.acquiring = (Turns(ACQUIRES_MAX), self.locking)
        self._resolver, self._credentials = resolver, credentials
        self._calls = Turns(CALLS_MAX)
        self._pools = [Pool() for _ in route.servers]

    def over(self, io: Io, retry: float | None = None) -> "Transport":
        """Other connections to the same servers."""
        return Transport(self.route, self._resolver, self._credentials, io, self.retry if retry is None else retry)

    def only_to(self, choice: Choice) -> "Transport":
        """Other connections to one of the servers. Their failures leave this route as it is."""
        route = Route((self.route.servers[choice.index],))
        return Transport(route, self._resolver, self._credentials, self.io, self.retry)

    def close(self) -> None:
        """Closes what is not in use."""
        for pool in self._pools:
            pool.close()

    async def call(self, request: Request, is_repeatable: bool = True) -> Response:
        """Sends a request, and repeats it while no server can be reached.

        `is_repeatable`: executing it twice does no harm. Otherwise it is repeated only if it was not executed.
        """
        began, failures, is_uncertain = now(), 0, False
        while True:
            try:
                return await self.send(request)
            except (UnavailableError, OutcomeUnknownError) as error:
                raise_if_from_handler(error)
                is_uncertain |= isinstance(error, OutcomeUnknownError)
                failures += 1
                pause = _retry.delay(failures, error.retry_after, _retry.jitter())
                is_final = isinstance(error, UnavailableError) and error.is_final
                is_late = now() + pause >= min(began + self.retry, request.deadline)
                if is_final or is_late or (is_uncertain and not is_repeatable):
                    if is_uncertain and not isinstance(error, OutcomeUnknownError):
                        raise OutcomeUnknownError(str(error)) from error
                    raise
            await self.io.sleep(pause)

    async def send(self, request: Request, limits: Sequence[Turns] = ()) -> Response:
        """Sends a request once. Waits while too many are in progress."""
        limits = limits or [self._calls]
        turn = object()
        try:
            # No loop in here: Python 3.14 leaves some jumps of a loop outside of the `try` around it.
            return await self._send_in_turn(request, limits, turn)
        except BaseException:
            for turns in limits:
                turns.end(turn)
            raise

    async def _send_in_turn(self, request: Request, limits: Sequence[Turns], turn: object) -> Response:
        for turns in limits:
            if admitted := turns.take(turn):
                await self.io.wait(admitted, None if request.deadline == math.inf else request.deadline - now())
        response = await self.send_now(request)
        for turns in limits:
            turns.end(turn)
        return response

    async def send_now(self, request: Request, timeout: float = ANSWER_MAX) -> Response:
        """Sends a request to the preferred server, and to others as `_route.py` decides.

        `timeout`: how long the response may take beyond the `hold` of the request.
        """
        sending = _Sending(self, request, timeout)
        try:
            while True:
                for attempt in sending.attempts.next_round(now()):
                    if response := await sending.advance(attempt):
                        return response
        except OutcomeUnknownError:
            for silent in sending.connections:
                self._pools[silent.index].close()
            raise
        finally:
            if sending.connections:
                sending.abandon()

    async def open(self, path: str, headers: Mapping[str, str] | None = None) -> EventReader:
        """Opens a stream of events at the preferred server. The next one begins elsewhere if this fails."""
        request = Request("GET", path, None, {"Accept": "text/event-stream", **(headers or {})})
        return await self._at_stream_server(self._open, request)

    async def open_websocket(self) -> tuple[Stream, bytes] | None:
        """As `open`. Returns the connection and its first bytes; `None`: a proxy does not pass WebSockets on."""
        request = Request("GET", "/v1/websocket", None, _websocket.handshake_headers())
        return await self._at_stream_server(self._upgrade, request)

    def refresh_credentials(self) -> bool:
        """Reads them again. Returns whether they have changed."""
        before = self._credentials.current
        self._credentials.refresh()
        return self._credentials.current is not before

    async def _at_stream_server(
        self, send: Callable[[Server, Credentials, Request], Awaitable[T]], request: Request
    ) -> T:
        choice, credentials = self.route.choice, self._credentials.current
        server = self.route.server_for_stream(choice)
        try:
            try:
                return await send(server, credentials, request)
            except _RejectedError as rejected:
                return await _last_attempt(send(server, self._renew(credentials, rejected), request))
        except (UnavailableError, OutcomeUnknownError):
            choice.stream_failures += 1
            raise

    def _renew(self, used: Credentials, rejected: _RejectedError) -> Credentials:
        """Other credentials than the rejected ones. Raises the error for the caller if there are none."""
        unreadable = self._credentials.refresh()
        # Another call may have read them first.
        if self._credentials.current is not used:
            return self._credentials.current
        if unreadable and self._credentials.may_recover():
            raise UnavailableError(f"{rejected.error}; {unreadable}") from None
        if unreadable:
            rejected.error.args = (f"{rejected.error}; {unreadable}",)
        raise rejected.error from None

    async def _connection_for(self, attempt: Attempt, credentials: Credentials) -> Connection:
        """An idle connection if the attempt may use one, or a new one."""
        server, pool = self.route.servers[attempt.index], self._pools[attempt.index]
        if attempt.is_first:
            # The program is never behind a proxy.
            if pool.needs_probe and not server.program:
                await self._probe(attempt, credentials)
            if (server.program or not pool.needs_probe) and (idle := pool.take(credentials, attempt.choice)):
                attempt.is_on_old_connection = True
                return idle
        else:
            # They may lead to the same node as the first attempt.
            self._pools[attempt.choice.index].close()
        timeout = min(attempt.connect_timeout, ANSWER_MAX)
        return Connection(await self._connect(server, credentials, timeout), credentials, attempt.choice)

    async def _probe(self, attempt: Attempt, credentials: Credentials) -> None:
        """Finds out whether an idle connection, if there is one, gets another response."""
        server, pool = self.route.servers[attempt.index], self._pools[attempt.index]
        if not (connection := pool.take(credentials, attempt.choice)):
            return
        stream, timeout = connection.stream, min(attempt.connect_timeout, ANSWER_MAX)
        try:
            stream.set_timeout(timeout)
            early = await send_request(stream, _encode(server, credentials, _PROBE))
            _put_back(pool, connection, early or await read_response(stream, await stream.receive(), timeout))
            pool.needs_probe = False
        except BaseException as error:
            stream.close()
            if not isinstance(error, OSError):
                raise
            raise_if_from_handler(error)
            if isinstance(error, TimeoutError):
                pool.close()
                raise UnavailableError(f"{server.url} gave no answer: timed out; check the server") from None
            pool.record_break(connection)

    async def _open(self, server: Server, credentials: Credentials, request: Request) -> EventReader:
        stream = await self._connect(server, credentials, ANSWER_MAX)
        try:
            try:
                stream.set_timeout(ANSWER_MAX)
                await stream.send(_encode(server, credentials, request))
                response, begun = await read_head(stream)
                body = Body(stream, response, begun)
                if response.status == 200 and "text/event-stream" in (response.header("content-type") or "").lower():
                    stream.set_timeout(SILENCE_MAX)
                    return EventReader(stream, body)
                response.body = await body.read_all()
            except OSError as error:
                hint = _certificate_hint(server, credentials, error)
                raise _not_executed(f"{server.url} gave no answer", error, hint) from None
            raise old_server() if is_from_old_server(request, response) else _error_of(response, server, credentials)
        except BaseException:
            stream.close()
            raise

    async def _upgrade(self, server: Server, credentials: Credentials, request: Request) -> tuple[Stream, bytes] | None:
        stream = await self._connect(server, credentials, ANSWER_MAX)
        try:
            stream.set_timeout(ANSWER_MAX)
            await stream.send(_encode(server, credentials, request))
            response, begun = await read_head(stream, status_min=101)
            if response.status == 101:
                return stream, begun
            response.body = await Body(stream, response, begun).read_all()
        except BaseException as error:
            stream.close()
            if isinstance(error, OSError):
                hint = _certificate_hint(server, credentials, error)
                raise _not_executed(f"{server.url} gave no answer", error, hint) from None
            raise
        stream.close()
        # A plain request would get these, too.
        if response.status in (401, 407, 429, 502, 503, 504):
            raise _error_of(response, server, credentials)
        return None

    async def _connect(self, server: Server, credentials: Credentials, timeout: float) -> Stream:
        """`timeout` is for each step."""
        if self._process is not _process.current():
            # A fork copies the greenlets of gevent and eventlet, with the requests that they are repeating.
            raise forked()
        tls = credentials.tls() if server.is_encrypted else None
        proxy = _proxy_for(server, credentials)
        stream: Stream | None = None
        try:
            if server.program:
                stream = await self._connect_to_program(server.program)
            elif server.socket:
                stream = await self.io.connect((socket.AF_UNIX, server.socket), self._connect_timeout)
            else:
                first, tcp_timeout = proxy or server, min(timeout, self._connect_timeout)
                addresses = await self._resolver.addresses(self.io, first.host, first.port, tcp_timeout)
                stream = await connect_to_any(self.io, addresses, tcp_timeout)
            if tls:
                if proxy:
                    await _open_tunnel(stream, server, proxy, timeout)
                stream = await self.io.start_tls(stream, tls, server.host, timeout)
            return stream
        except BaseException as error:
            if stream:
                stream.close()
            if isinstance(error, TenureError) or not isinstance(error, OSError):
                raise
            through = f" through the proxy {proxy.host}:{proxy.port}" if proxy else ""
            hint = _connect_hint(server, credentials, error)
            raise _not_executed(f"cannot connect to {server.url}{through}", error, hint) from None

    async def _connect_to_program(self, find_socket: FindSocket) -> Stream:
        path = await result(self.io, find_socket(None))
        try:
            return await self.io.connect((socket.AF_UNIX, path), ANSWER_MAX)
        except (ConnectionRefusedError, FileNotFoundError) as error:
            raise_if_from_handler(error)
        # It has ended, and is started again.
        path = await result(self.io, find_socket(path))
        return await self.io.connect((socket.AF_UNIX, path), ANSWER_MAX)


class _Sending:
    """The connections of the attempts of one request."""

    def __init__(self, transport: Transport, request: Request, timeout: float) -> None:
        self._transport, self._request, self._timeout = transport, request, timeout
        self.attempts = Attempts(transport.route, request, request.hold + timeout, now())
        self.connections: dict[Attempt, Connection] = {}

    async def advance(self, attempt: Attempt) -> Response | None:
        """Sends the request if the attempt is new, and waits a moment. Returns a success and raises a rejection."""
        connection = self.connections.get(attempt)
        credentials = connection.credentials if connection else self._transport._credentials.current
        try:
            try:
                return await self._exchange(attempt, credentials)
            except _RejectedError as rejected:
                self.attempts.record_rejection(attempt)
                return await _last_attempt(self._exchange(attempt, self._transport._renew(credentials, rejected)))
        except (UnavailableError, OutcomeUnknownError) as error:
            raise_if_from_handler(error)
            self.attempts.record_failure(attempt, error, now())
            return None

    def abandon(self) -> None:
        """Closes the connections that have no response."""
        for connection in self.connections.values():
            connection.stream.close()

    async def _exchange(self, attempt: Attempt, credentials: Credentials) -> Response | None:
        transport, response = self._transport, None
        is_new = attempt not in self.connections
        if is_new:
            self.connections[attempt] = await transport._connection_for(attempt, credentials)
        stream = self.connections[attempt].stream
        try:
            if is_new:
                data = _encode(transport.route.servers[attempt.index], credentials, self._request)
                # Another timeout for each step would cost a system call.
                stream.set_timeout(attempt.wait if len(data) <= _BUFFERED_BYTES_MAX else self._step_timeout())
                self.attempts.record_sent(attempt, now())
                response = await send_request(stream, data)
            if not response:
                stream.set_timeout(attempt.wait)
                try:
                    data = await stream.receive()
                except TimeoutError as error:
                    raise_if_from_handler(error)
                    return None
                response = await read_response(stream, data, self._step_timeout())
        except OSError as error:
            raise_if_from_handler(error)
            raise self._record_break(attempt, error) from None
        return self._record_response(attempt, response)

    def _step_timeout(self) -> float:
        return min(self._timeout, max(self._request.deadline - now(), CHECK_INTERVAL))

    def _record_break(self, attempt: Attempt, error: OSError) -> Exception:
        transport, connection = self._transport, self.connections.pop(attempt)
        server = transport.route.servers[attempt.index]
        connection.stream.close()
        transport._pools[attempt.index].record_break(connection)
        text = f"{server.url} gave no answer: {_reason(error)}"
        if server.is_encrypted and not connection.responses:
            text += _certificate_hint(server, connection.credentials, error)
            if _is_about_certificate(error):
                return _RejectedError(UnavailableError(text, is_final=True))
            # A reset can arrive in place of the alert.
            transport._credentials.refresh()
        return OutcomeUnknownError(text)

    def _record_response(self, attempt: Attempt, response: Response) -> Response:
        transport, connection = self._transport, self.connections[attempt]
        server, pool = transport.route.servers[attempt.index], transport._pools[attempt.index]
        error = _error_of(response, server, connection.credentials) if response.status >= 300 else None
        if is_from_old_server(self._request, response):
            error = old_server()
        elif not error and self._request.expects and not has_field(response, self._request.expects):
            text = f"{server.url}: status {response.status} from something that is not a Tenure server"
            error = OutcomeUnknownError(f"{text}: check the URL and any proxy")
        if error is None or isinstance(error, RequestError):
            connection.choice = self.attempts.record_response(attempt)
        elif isinstance(error, OverloadError):
            # Only first attempts take idle connections, so those of others would pile up.
            response.is_last |= not attempt.is_first
        elif not (isinstance(error, _RejectedError) and isinstance(error.error, RequestError)):
            # The node or its proxy is in trouble. A new connection may lead to another one.
            response.is_last = True
            pool.close()
        del self.connections[attempt]
        _put_back(pool, connection, response)
        if error:
            raise error
        return response


class LoopTransports:
    """A transport for each event loop. Its connections end with the loop."""

    def __init__(self, blocking: Transport) -> None:
        self._blocking = blocking
        self._by_loop: WeakKeyDictionary[asyncio.AbstractEventLoop, Transport] = WeakKeyDictionary()

    def current(self) -> Transport:
        """That of the running loop. Raises `RuntimeError` if there is none."""
        loop = running_loop()
        return self._by_loop.get(loop) or self._new(loop)

    def close(self) -> None:
        """Closes what is not in use."""
        for loop in self._loops():
            self._by_loop[loop].close()

    def _new(self, loop: asyncio.AbstractEventLoop) -> Transport:
        for other in self._loops():
            if other.is_closed():
                self._by_loop[other].close()
        transport = self._blocking.over(LoopIo())
        finalize(loop, transport.close)
        return self._by_loop.setdefault(loop, transport)

    def _loops(self) -> list[asyncio.AbstractEventLoop]:
        # Unlike iteration, `keyrefs` is atomic.
        return [loop for reference in self._by_loop.keyrefs() if (loop := reference())]


def encode(body: object) -> bytes:
    """JSON without blanks. Raises `ValueError` for numbers that JSON does not have."""
    return _encoder.encode(body).encode()


def blocking(servers: tuple[Server, ...], find: Find, tls: ssl.SSLContext | None, retry: float) -> Transport:
    """A transport for threads."""
    return Transport(Route(servers), Resolver(), CredentialSource(find, tls), BlockingIo(), retry)


async def _last_attempt(attempt: Awaitable[T]) -> T:
    """An attempt with credentials that were just read."""
    try:
        return await attempt
    except _RejectedError as rejected:
        error = rejected.error
    if isinstance(error, UnavailableError):
        # The files have just changed, so the next of them may follow.
        error.is_final = False
    raise error from None


def _put_back(pool: Pool, connection: Connection, response: Response) -> None:
    """A connection goes back to the pool only after the whole response."""
    connection.responses += 1
    if response.is_last:
        connection.stream.close()
    else:
        pool.put(connection)


async def _open_tunnel(stream: Stream, server: Server, proxy: Proxy, timeout: float) -> None:
    stream.set_timeout(timeout)
    await stream.send(f"CONNECT {server.place} HTTP/1.1\r\nHost: {server.place}\r\n{proxy.headers}\r\n".encode())
    response, _ = await read_head(stream)
    if response.status in (401, 407):
        # tinyproxy sends 401 for a wrong password.
        response.status = 407
        raise _RejectedError(error_of(response, server.url))
    if response.status >= 300:
        raise OSError(f"the proxy answers with status {response.status}: it must allow CONNECT to {server.place}")


def _proxy_for(server: Server, credentials: Credentials) -> Proxy | None:
    return None if server.socket or server.program else credentials.proxy()


def _encode(server: Server, credentials: Credentials, request: Request) -> bytes:
    begin, headers = server.path, credentials.headers
    # In a tunnel, the password of the proxy would reach the server.
    if credentials.settings.proxy and not server.is_encrypted and (proxy := _proxy_for(server, credentials)):
        begin, headers = f"http://{server.authority}{begin}", headers + proxy.headers
    if request.headers:
        headers += "".join(f"{name}: {value}\r\n" for name, value in request.headers.items())
    data = request.data
    if data is not None:
        headers += f"Content-Type: application/json\r\nContent-Length: {len(data)}\r\n"
    elif request.method != "GET":
        headers += "Content-Length: 0\r\n"
    head = f"{request.method} {begin}{request.path} HTTP/1.1\r\nHost: {server.authority}\r\n{headers}\r\n"
    return head.encode() + (data or b"")


def _error_of(response: Response, server: Server, credentials: Credentials) -> Exception:
    error = error_of(response, server.url)
    # The server has another message for a client certificate that it does not know.
    lacks_key = not credentials.has_key and str(error).startswith("no API key")
    if response.status == 401 and isinstance(error, RequestError) and lacks_key:
        text = "no API key: set TENURE_API_KEY_FILE, `api_key=`, or api_key_file in client.toml"
        text += "; the key of a login goes only to its own servers"
        if server.is_encrypted:
            text += "; if the server expects a client certificate instead, set TENURE_CERT and TENURE_KEY"
        text += credentials.settings.forbidden_hint()
        error = RequestError(text, code=error.code, fields=error.fields)
    elif response.status == 401 and isinstance(error, UnavailableError) and _proxy_for(server, credentials):
        # tinyproxy sends it for a wrong password.
        error = UnavailableError(f"{error}: check the user and the password in TENURE_PROXY", is_final=True)
    return _RejectedError(error) if response.status in (401, 403, 407) or is_wrong_key_limit(error) else error


def _connect_hint(server: Server, credentials: Credentials, error: OSError) -> str:
    if isinstance(error, PermissionError) and server.program:
        return f"; {this_process()} cannot use a program that another user has started: drop root before the first lock"
    if isinstance(error, PermissionError) and server.socket:
        return f"; {this_process()} must be allowed to write to the socket"
    if _is_certificate_alert(error):
        return _certificate_hint(server, credentials, error)
    return credentials.settings.url_hint()


def _certificate_hint(server: Server, credentials: Credentials, error: OSError) -> str:
    """For a new connection that fails before its first response. With TLS 1.3, a refusal can arrive as a bare close."""
    setting = "give `tls=` a context with" if credentials.is_tls_given else "set TENURE_CERT and TENURE_KEY to"
    remedy = f"{setting} a valid certificate, signed by tls.client_ca of the server"
    if _is_certificate_alert(error):
        return f"; the server has refused the client certificate, or the lack of one: {remedy}"
    if server.is_encrypted and isinstance(error, NoResponseError | ConnectionError | ssl.SSLEOFError):
        if credentials.is_tls_given:
            return f"; if there is a client certificate, the server has probably refused it: {remedy}"
        if credentials.settings.cert:
            return f"; the server has probably refused the client certificate: {remedy}"
    return ""


def _not_executed(what: str, error: OSError, hint: str = "") -> Exception:
    """The error for a failure before anything with an effect was sent."""
    raise_if_from_handler(error)
    text = f"{what}: {_reason(error)}{hint}"
    if _is_about_certificate(error):
        return _RejectedError(UnavailableError(text, is_final=True))
    return UnavailableError(text)


def _is_about_certificate(error: OSError) -> bool:
    """Whether one side rejects the certificate of the other. With TLS 1.3, a server says so only after the request."""
    return _is_certificate_alert(error) or isinstance(error, ssl.SSLCertVerificationError)


def _is_certificate_alert(error: OSError) -> bool:
    reason = str(getattr(error, "reason", ""))
    return "ALERT" in reason and any(name in reason for name in _CERTIFICATE_ALERTS)


def _reason(error: OSError) -> str:
    if isinstance(error, TimeoutError):
        return "timed out"
    reason = error.strerror or str(error)
    if getattr(error, "verify_code", None) in _STRICT_CODES:
        reason += (
            "; since 3.13, Python checks certificates strictly by RFC 5280: issue the certificate again with what it"
            " lacks (for an authority: openssl req -x509 -addext keyUsage=critical,keyCertSign), or pass `tls=` a"
            " context without ssl.VERIFY_X509_STRICT"
        )
    elif isinstance(error, ssl.SSLCertVerificationError):
        authority = "put the certificate of its authority, or the self-signed one, in a file, and set TENURE_CA to it"
        reason += f"; {_REMEDIES.get(getattr(error, 'verify_code', 0), authority)}"
    elif getattr(error, "reason", "") in ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE"):
        reason += "; if the server does not speak TLS, use http:// in TENURE_URL"
    return reason
