"""Many streams of events that one thread reads.

They share a WebSocket, on which each begins and ends without an effect on the others. If a proxy does not pass
WebSockets on, each has its own connection. Only that thread uses the connections, because TLS allows no second one.
"""

import contextlib
import json
import logging
import os
import selectors
import socket
from collections.abc import Iterator, Mapping
from typing import Any

from tenure import _websocket
from tenure._clock import now
from tenure._events import Event, EventReader
from tenure._http import ProtocolError, Quiet, Stream
from tenure._io import BlockingStream, run
from tenure._problems import error_in
from tenure._transport import ANSWER_MAX, SILENCE_MAX, Transport, encode
from tenure.errors import TenureError

log = logging.getLogger("tenure")

# The number of a stream, and its next event or the reason why it was not opened.
Arrival = tuple[int, Event | TenureError]


class Streams:
    """Streams with numbers that the caller chooses. If one ends or is silent, a call raises `OSError`."""

    def __init__(self, transport: Transport, wakeup: socket.socket) -> None:
        """Connects, or raises a `TenureError`. `read` returns early while `wakeup` is readable."""
        self._transport = transport
        self._shared = _open_shared(transport)
        self._separate: dict[int, _SeparateConnection] = {}
        self._selector = selectors.DefaultSelector()
        self._selector.register(wakeup, selectors.EVENT_READ)
        if self._shared:
            self._watch(self._shared)
        else:
            log.warning("cannot open a WebSocket, so each topic uses its own connection: let the proxy pass WebSockets")

    def open(self, paths: Mapping[int, str]) -> Iterator[Arrival]:
        """Requests streams, and yields what has already arrived of them."""
        if self._shared:
            self._shared.open(paths)
            return
        for number, path in paths.items():
            try:
                events = run(self._transport.open(path))
            except TenureError as error:
                yield number, error
                continue
            connection = self._separate[number] = _SeparateConnection(number, events)
            self._watch(connection)
            yield from connection.read()

    def cancel(self, number: int) -> None:
        """Ends a stream. Nothing more of it arrives."""
        if self._shared:
            self._shared.cancel(number)
        else:
            connection = self._separate.pop(number)
            self._selector.unregister(connection.stream.socket)
            connection.stream.close()

    def read(self, until: float) -> Iterator[Arrival]:
        """Waits for the server, at most `until` then, and yields what has arrived."""
        began = now()
        until = min([until, began + SILENCE_MAX, *(one.silent_at for one in self._connections())])
        for key, _ in self._selector.select(max(until - began, 0.0)):
            if key.data:
                key.data.silent_at = now() + SILENCE_MAX
                yield from key.data.read()
        if any(one.silent_at <= began for one in self._connections()):
            raise TimeoutError("the server gave no answer: timed out")

    def close(self) -> None:
        """Ends all streams."""
        self._selector.close()
        for connection in self._connections():
            connection.stream.close()

    def _connections(self) -> "list[_Connection]":
        return [self._shared] if self._shared else list(self._separate.values())

    def _watch(self, connection: "_Connection") -> None:
        self._selector.register(connection.stream.socket, selectors.EVENT_READ, connection)


class _Connection:
    def __init__(self, stream: Stream) -> None:
        assert isinstance(stream, BlockingStream)
        self.stream = stream
        self.silent_at = now() + SILENCE_MAX


class _SeparateConnection(_Connection):
    def __init__(self, number: int, events: EventReader) -> None:
        super().__init__(events._stream)
        self._number, self._events = number, events

    def read(self) -> Iterator[Arrival]:
        with contextlib.suppress(Quiet):
            while event := run(self._events.next(until=0.0)):
                yield self._number, event
            raise ProtocolError("the connection to the server has ended")


class _SharedConnection(_Connection):
    def __init__(self, stream: Stream, begun: bytes) -> None:
        super().__init__(stream)
        self._decoder = _websocket.Decoder()
        self._decoder.feed(begun)
        # For each stream, the beginning of its next event.
        self._incomplete: dict[int, str] = {}

    def probe(self) -> None:
        """A proxy can pass on the handshake and then nothing, and can respond to a ping by itself."""
        self._send(_websocket.TEXT, encode([{"id": 0, "path": "/healthz"}]))
        while not list(self._receive()):
            pass

    def open(self, paths: Mapping[int, str]) -> None:
        headers = {"Accept": "text/event-stream"}
        requests = [{"id": number, "path": path, "headers": headers} for number, path in paths.items()]
        self._send(_websocket.TEXT, encode(requests))
        self._incomplete.update(dict.fromkeys(paths, ""))
        self.silent_at = min(self.silent_at, now() + ANSWER_MAX)

    def cancel(self, number: int) -> None:
        del self._incomplete[number]
        self._send(_websocket.TEXT, encode([{"id": number, "cancel": True}]))

    def read(self) -> Iterator[Arrival]:
        # With TLS, a readable socket need not have data.
        if not run(self.stream.is_readable(0.0)):
            return
        for part in self._receive():
            if part.get("closing"):
                raise ProtocolError("the server closes the connection")
            if (number := part["id"]) not in self._incomplete:
                continue
            if "data" in part:
                *blocks, self._incomplete[number] = (self._incomplete[number] + part["data"]).split("\n\n")
                yield from ((number, Event(block)) for block in blocks)
            elif "body" in part:
                del self._incomplete[number]
                yield number, error_in(part["body"])
            elif not part.get("open"):
                raise ProtocolError("the server has ended a stream")

    def _receive(self) -> Iterator[dict[str, Any]]:
        if not (data := run(self.stream.receive())):
            raise ProtocolError("the connection to the server has ended")
        for opcode, payload in self._decoder.feed(data):
            if opcode == _websocket.TEXT:
                yield from json.loads(payload)
            elif opcode == _websocket.PING:
                self._send(_websocket.PONG, payload)
            elif opcode == _websocket.CLOSE:
                raise ProtocolError("the connection was closed")

    def _send(self, opcode: int, payload: bytes) -> None:
        run(self.stream.send(_websocket.encode(opcode, payload, os.urandom(4))))


def _open_shared(transport: Transport) -> _SharedConnection | None:
    """`None`: something responds, but no WebSocket works."""
    if not (opened := run(transport.open_websocket())):
        return None
    connection = _SharedConnection(*opened)
    try:
        connection.probe()
    except (OSError, ValueError):
        connection.stream.close()
        return None
    return connection
