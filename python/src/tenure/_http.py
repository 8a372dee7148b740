"""HTTP/1.1 over any stream. Every call here is written once for threads and for asyncio."""

import json
import math
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Protocol

from tenure._clock import now
from tenure._signals import raise_if_from_handler
from tenure.errors import OutcomeUnknownError

# Longest head of a response.
HEAD_BYTES_MAX = 64 * 1024
# Longest response. A page of rows has at most about 32 MiB.
BODY_BYTES_MAX = 64 * 1024 * 1024
_KNOWN_HEADS_MAX = 64
_BODILESS = (204, 304)
# How long a response may take that was sent before the end of its request.
_EARLY_RESPONSE_MAX = 1.0
_FOLD = re.compile(r"\r\n[ \t]+")


class Stream(Protocol):
    """A connection. Every call may raise `OSError`, and `TimeoutError` after the time that was set."""

    def set_timeout(self, seconds: float) -> None:
        """The longest time for each of the next calls."""

    async def send(self, data: bytes) -> None:
        """Sends all of it."""

    async def receive(self) -> bytes:
        """Some bytes; none at the end of the stream. A call that is cancelled loses nothing."""

    async def is_readable(self, seconds: float) -> bool:
        """Whether bytes, or the end, come within so many seconds."""

    def is_open(self) -> bool:
        """Whether an idle connection can be used again."""

    def is_inherited(self) -> bool:
        """Whether another process has opened it. Then nothing is read, sent or shut down."""

    def close(self) -> None:
        """Never blocks or fails."""

    def shut_down(self) -> None:
        """Ends the connection, also for a call that waits for it in another thread or task."""


class ProtocolError(OSError):
    """The answer is not HTTP, or ends too early."""


class NoResponseError(ProtocolError):
    """The connection has ended before the head of a response."""


@dataclass(slots=True, eq=False)
class Request:
    """A request, apart from what each server needs."""

    method: str
    path: str
    data: bytes | None = field(default=None, repr=False)
    headers: Mapping[str, str] | None = field(default=None, repr=False)
    hedge_delay: float = math.inf
    """For requests that may be executed twice at once: when a late one is also sent elsewhere (`_route.py`)."""
    hold: float = 0.0
    """How long the server may hold back the response."""
    is_keep_alive: bool = False
    is_duplicated: bool = False
    """Set when it is sent while an earlier attempt has no response. That one can still be executed."""
    expects: str | None = None
    """A field without which a successful response is not Tenure's."""
    deadline: float = math.inf
    """When all attempts end."""
    needs: str | None = None
    """A further field of a successful response, without which the server is too old."""
    is_written_by_caller: bool = False
    """Whether the program has chosen its route and its fields, so that a wrong one says nothing about the server."""

    def abort(self) -> None:
        """Ends its attempts soon. Any thread can call it."""
        self.deadline = 0.0


class Response:
    """An answer without or with its body."""

    __slots__ = ("_head", "_json", "_lower", "body", "is_last", "status")

    def __init__(self, head: str) -> None:
        """`head`: the status line and the header fields, each with its line end."""
        status = head[9:12]
        if not head.startswith("HTTP/1.") or not status.isdecimal():
            raise ProtocolError("the response is not HTTP: check the port in the URL, and whether it needs https://")
        self.status, self.body = int(status), b""
        self._json: Any = None
        if "\n " in head or "\n\t" in head:
            head = _FOLD.sub(" ", head)
        # Most answers are read with a look at one or two fields, so they are not taken apart.
        self._head, self._lower = head, head.lower()
        self.is_last = head.startswith("HTTP/1.0") or (
            "connection:" in self._lower and "close" in self._items("connection") + self._items("proxy-connection")
        )
        """Whether the connection cannot be used after it."""

    def with_body(self, body: bytes) -> "Response":
        """Another response with the same head."""
        other = Response.__new__(Response)
        other.status, other.is_last, other.body = self.status, self.is_last, body
        other._head, other._lower, other._json = self._head, self._lower, None
        return other

    def header(self, name: str) -> str | None:
        """A header field, by its name in lower case."""
        begin = self._lower.find(f"\r\n{name}:")
        if begin < 0:
            return None
        begin += len(name) + 3
        return self._head[begin : self._head.index("\r\n", begin)].strip()

    def json(self) -> Any:
        """The body. Raises `OutcomeUnknownError` if it is not JSON, such as the page of a captive portal."""
        try:
            if self._json is None:
                self._json = json.loads(self.body.decode())
            return self._json
        except (ValueError, RecursionError) as error:
            raise_if_from_handler(error)
        kind = self.header("content-type") or "no content type"
        raise OutcomeUnknownError(
            f"the response is not JSON (status {self.status}, {kind}): it may come from a proxy or a login page"
        )

    def is_chunked(self) -> bool:
        """Whether the body comes in chunks."""
        return self._items("transfer-encoding")[-1:] == ["chunked"]

    def length(self) -> int | None:
        """The length of the body; `None`: it has chunks, or ends with the connection."""
        if self.status in _BODILESS:
            return 0
        if "\r\ntransfer-encoding:" in self._lower or (length := self.header("content-length")) is None:
            return None
        if not length.isdecimal() or self._lower.count("\r\ncontent-length:") > 1:
            # A proxy may repeat it.
            lengths = set(self._items("content-length"))
            if len(lengths) != 1 or not (length := lengths.pop()).isdecimal():
                raise ProtocolError("the response has an invalid Content-Length: check the URL and any proxy")
        if len(length) > 20 or int(length) > BODY_BYTES_MAX:
            raise ProtocolError(f"the response is too long: over {BODY_BYTES_MAX} bytes")
        return int(length)

    def _items(self, name: str) -> list[str]:
        """The elements of all fields with this name, in lower case."""
        values = [rest.partition("\r\n")[0] for rest in self._lower.split(f"\r\n{name}:")[1:]]
        return [item.strip() for value in values for item in value.split(",") if item.strip()]


# Heads that were parsed, each with the length of its body. Those of locks repeat.
_complete_heads: dict[bytes, tuple[Response, int]] = {}


def _remember(head: bytes, response: Response) -> None:
    if len(_complete_heads) >= _KNOWN_HEADS_MAX:
        _complete_heads.clear()
    _complete_heads[head] = response.with_body(b""), len(response.body)


async def send_request(stream: Stream, request: bytes) -> Response | None:
    """Sends a request. Returns the response if that has come before the end of the request."""
    try:
        await stream.send(request)
        return None
    except OSError as error:
        raise_if_from_handler(error)
    # A server that rejects a request by its head may respond and stop reading (RFC 9112 §9.5).
    stream.set_timeout(_EARLY_RESPONSE_MAX)
    response = await read_response(stream, await stream.receive(), _EARLY_RESPONSE_MAX)
    response.is_last = True
    return response


async def read_response(stream: Stream, data: bytes, timeout: float) -> Response:
    """Reads the rest of a response that begins with `data`, with the whole body."""
    head, _, begun = data.partition(b"\r\n\r\n")
    if (known := _complete_heads.get(head)) and known[1] == len(begun):
        return known[0].with_body(begun)
    stream.set_timeout(timeout)
    response, begun = await read_head(stream, data)
    # Most bodies come together with the head.
    if response.length() == len(begun):
        response.body = begun
        if response.status == 200 and len(head) + 4 + len(begun) == len(data) and begun:
            _remember(head, response)
    else:
        body = Body(stream, response, begun)
        response.body = await body.read_all()
        response.is_last |= not body.has_clean_end()
    return response


async def read_head(stream: Stream, data: bytes | None = None, status_min: int = 200) -> tuple[Response, bytes]:
    """Reads a response up to its body, and returns what has already come of that."""
    data = await stream.receive() if data is None else data
    while True:
        end = data.find(b"\r\n\r\n")
        if end >= 0:
            response, data = Response(data[: end + 2].decode("latin-1")), data[end + 4 :]
            # 1xx: the response itself is still to come.
            if response.status >= status_min:
                return response, data
            continue
        if len(data) > HEAD_BYTES_MAX:
            raise ProtocolError(f"the headers of the response are too long: over {HEAD_BYTES_MAX} bytes")
        more = await stream.receive()
        if not more:
            raise NoResponseError("the connection broke before a response")
        data += more


class Quiet(Exception):  # noqa: N818
    """Nothing has come until the time that the caller gave."""


class Body:
    """The body of a response, in the pieces that arrive. A call that is cancelled loses nothing."""

    def __init__(self, stream: Stream, response: Response, begun: bytes) -> None:
        self._stream, self._data = stream, begun
        self._is_chunked = response.is_chunked()
        length = response.length()
        # What is left of the chunk, or of the body; -1: it ends with the connection.
        self._left = length if length is not None else 0 if self._is_chunked else -1
        self._is_over = length == 0
        self._is_after_chunk = self._is_in_trailers = False

    def has_clean_end(self) -> bool:
        """Whether the next response can follow: the connection has not ended the body, and nothing came after it."""
        return self._left == 0 and not self._data

    async def read_all(self) -> bytes:
        """All of it."""
        parts, size = [], 0
        while part := await self.read():
            size += len(part)
            if size > BODY_BYTES_MAX:
                raise ProtocolError(f"the response is too long: over {BODY_BYTES_MAX} bytes")
            parts.append(part)
        return b"".join(parts)

    async def read(self, until: float | None = None) -> bytes:
        """Some bytes of the body; none at its end. Raises `Quiet` if none have come `until` then."""
        while (part := self._take()) is None:
            if until is not None and not await self._stream.is_readable(max(until - now(), 0.0)):
                raise Quiet
            more = await self._stream.receive()
            if not more:
                if self._left >= 0:
                    raise ProtocolError("the connection broke within a response")
                self._is_over = True
            self._data += more
        return part

    def _take(self) -> bytes | None:
        """What has already come; nothing at the end of the body. `None`: more is needed."""
        while self._is_chunked and self._left == 0 and not self._is_over:
            end = self._data.find(b"\r\n")
            if end < 0:
                if len(self._data) > HEAD_BYTES_MAX:
                    raise ProtocolError("a chunk of the response has no length: check the URL and any proxy")
                return None
            line, self._data = self._data[:end], self._data[end + 2 :]
            self._read_line(line)
        if self._left == 0:
            self._is_over = True
        if self._is_over:
            return b""
        if not self._data:
            return None
        size = len(self._data) if self._left < 0 else self._left
        part, self._data = self._data[:size], self._data[size:]
        if self._left > 0:
            self._left -= len(part)
        return part

    def _read_line(self, line: bytes) -> None:
        """Reads a line between two chunks."""
        if self._is_in_trailers:
            # Trailers end with an empty line.
            self._is_over = not line
        elif self._is_after_chunk:
            self._is_after_chunk = False
        else:
            size = line.partition(b";")[0].strip()
            if not size or size.strip(b"0123456789abcdefABCDEF"):
                raise ProtocolError("a chunk of the response has no length: check the URL and any proxy")
            self._left = int(size, 16)
            self._is_after_chunk, self._is_in_trailers = self._left > 0, self._left == 0
