"""Servers that respond as a test tells them, and a transport for both kinds of callers."""

import asyncio
import contextlib
import re
import socket
import ssl
import threading
from collections.abc import Callable, Coroutine, Iterator
from functools import partial
from typing import Any, TypeVar

import pytest
from conftest import SOON

from tenure import _io, _settings, _transport, _url
from tenure._http import Request, Response
from tenure._settings import Settings

T = TypeVar("T")

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}"
EVENTS = b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n"


class Peer:
    """Serves each connection on a thread."""

    def __init__(self, serve: "Callable[[Peer, socket.socket], object]", host: str = "127.0.0.1") -> None:
        self._listener = socket.create_server((host, 0), family=socket.AF_INET6 if ":" in host else socket.AF_INET)
        self.port = self._listener.getsockname()[1]
        self.url = f"http://{host}:{self.port}"
        self.heads: list[bytes] = []
        self.connections = 0
        self._serve = serve
        threading.Thread(target=self._accept, daemon=True).start()

    def read(self, connection: socket.socket) -> bytes:
        """Reads a request and returns its head; nothing at the end of the connection."""
        head = self.read_head(connection)
        if length := re.search(rb"Content-Length: (\d+)", head):
            for _ in range(int(length[1])):
                connection.recv(1)
        return head

    def read_head(self, connection: socket.socket) -> bytes:
        head = b""
        while not head.endswith(b"\r\n\r\n"):
            if not (byte := connection.recv(1)):
                return b""
            head += byte
        self.heads.append(head)
        return head

    def respond(self, connection: socket.socket, response: bytes = OK) -> None:
        """Sends this response to each request."""
        while self.read(connection):
            connection.sendall(response)

    def posts(self) -> int:
        return sum(head.startswith(b"POST") for head in self.heads)

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                connection, _ = self._listener.accept()
                self.connections += 1
                threading.Thread(target=self._work, args=(connection,), daemon=True).start()

    def _work(self, connection: socket.socket) -> None:
        with connection, contextlib.suppress(OSError):
            connection.settimeout(SOON)
            self._serve(self, connection)


class Caller:
    """Uses transports on this thread or in an event loop."""

    def __init__(self, kind: str, stack: contextlib.ExitStack) -> None:
        self.loop = asyncio.new_event_loop() if kind == "asyncio" else None
        self._stack = stack
        if self.loop:
            stack.callback(self.loop.close)

    def peer(self, serve: Callable[[Peer, socket.socket], object] = Peer.respond, host: str = "127.0.0.1") -> Peer:
        return self._stack.enter_context(contextlib.closing(Peer(serve, host)))

    def connect(self, url: str, retry: float = 0.0, tls: ssl.SSLContext | None = None) -> None:
        find = partial(_settings.find, Settings(url=url))
        blocking = _transport.blocking(_url.parse(url).servers, find, tls, retry)
        self.transport = blocking.over(_io.LoopIo()) if self.loop else blocking
        self._stack.callback(self.transport.close)

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        return self.loop.run_until_complete(work) if self.loop else _io.run(work)

    def post(self, data: bytes = b"{}") -> Response:
        """Sends a message, which must not be sent twice."""
        return self.run(self.transport.call(Request("POST", "/v1/topics/t", data), is_repeatable=False))


@pytest.fixture(params=["threads", "asyncio"], name="caller")
def caller_fixture(request: pytest.FixtureRequest) -> Iterator[Caller]:
    with contextlib.ExitStack() as stack:
        yield Caller(request.param, stack)
