"""Connections under signals and forks."""

import contextlib
import errno
import gc
import itertools
import signal
import socket
import sys
import threading
from collections.abc import Callable, Iterator
from functools import partial
from types import FrameType
from typing import Any

import pytest
from conftest import SOON, Script
from peers import EVENTS, OK, Caller, Peer, caller_fixture  # noqa: F401

import tenure
from tenure._clock import now
from tenure._http import Request
from tenure._program import Program

on_threads = pytest.mark.parametrize("caller", ["threads"], indirect=True)
# An exception between the creation of a socket and the next step leaves it to the garbage collector.
allows_unclosed = pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::RuntimeWarning")


@pytest.fixture(autouse=True)
def restored_handler() -> Iterator[None]:
    before = signal.getsignal(signal.SIGURG)
    yield
    signal.signal(signal.SIGURG, before)


def without_arguments(errors: list[Exception], number: int, frame: object) -> None:
    del number, frame
    if errors:
        raise errors.pop()


def only_once(errors: list[Exception], *_: object) -> None:
    signal.signal(signal.SIGURG, signal.SIG_IGN)
    raise errors.pop()


@on_threads
@pytest.mark.parametrize("handler", [without_arguments, only_once])
@pytest.mark.parametrize("place", ["look-up", "handshake", "send", "response", "open", "event", "quiet"])
@pytest.mark.parametrize(
    "make",
    [
        partial(TimeoutError, "timed out"),
        partial(ConnectionResetError, errno.ECONNRESET, "reset"),
        partial(tenure.UnavailableError, "of the handler"),
    ],
)
def test_exception_of_a_handler_reaches_the_caller(
    caller: Caller, monkeypatch: pytest.MonkeyPatch, handler: Any, place: str, make: Callable[[], Exception]
) -> None:
    error, is_over, is_reading, main = make(), threading.Event(), threading.Event(), threading.get_ident()

    def interrupt(*_: object, **__: object) -> None:
        # Python misses a signal that arrives directly before a system call. By default, this one is ignored.
        while not is_over.wait(0.01):
            signal.pthread_kill(main, signal.SIGURG)

    def serve(peer: Peer, connection: socket.socket) -> None:
        if place in ("event", "quiet"):
            peer.read(connection)
            connection.sendall(EVENTS)
            is_reading.wait(SOON)
        else:
            connection.recv(1)
        interrupt()

    def work() -> None:
        if place in ("open", "event", "quiet"):
            with contextlib.closing(caller.run(caller.transport.open("/"))) as events:
                is_reading.set()
                caller.run(events.next(now() + SOON if place == "quiet" else None))
        else:
            caller.run(caller.transport.call(Request("POST", "/", b" " * (20_000_000 if place == "send" else 1))))

    peer = caller.peer(serve)
    urls = {"look-up": f"http://localhost:{peer.port}", "handshake": peer.url.replace("http:", "https:")}
    monkeypatch.setattr("socket.getaddrinfo", interrupt)
    caller.connect(urls.get(place, peer.url), retry=1)
    signal.signal(signal.SIGURG, partial(handler, [error]))
    try:
        with pytest.raises(type(error)) as caught:
            work()
    finally:
        is_over.set()
    assert caught.value is error
    assert peer.connections <= 1


def at_step(step: int, action: Callable[[], object], work: Callable[[], object]) -> bool:
    """Calls `action` before one line of the package, as a handler would run. Returns whether `work` has so many."""
    steps = itertools.count()

    def trace(frame: FrameType, event: str, _: object) -> Any:
        if not frame.f_globals.get("__name__", "").startswith("tenure."):
            return None
        if event == "line" and next(steps) == step:
            action()
        return trace

    # The collector would run the finalizers of earlier tests as steps, and Python drops their exceptions.
    gc.disable()
    sys.settrace(trace)
    try:
        work()
    finally:
        sys.settrace(None)
        gc.enable()
    return next(steps) > step


def echo(peer: Peer, connection: socket.socket) -> None:
    while head := peer.read(connection):
        path = head.split()[1]
        connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(path), path))


@on_threads
@allows_unclosed
@pytest.mark.parametrize("kind", [KeyboardInterrupt, TimeoutError])
def test_exception_at_any_step_leaves_the_transport_usable(caller: Caller, kind: type[BaseException]) -> None:
    raised: list[BaseException] = []

    def interrupt() -> None:
        raised.append(kind("of the handler"))
        raise raised[-1]

    def ask(*paths: str) -> None:
        for path in paths:
            assert caller.run(caller.transport.call(Request("GET", path))).body == path.encode()

    url = caller.peer(echo).url
    for step in itertools.count():
        caller.connect(url)
        try:
            at_step(step, interrupt, partial(ask, "/a", "/b"))
            assert len(raised) == step, "the exception was lost"
            break
        except kind as error:
            assert error is raised[-1]  # noqa: PT017
        assert not caller.transport._calls._queue
        ask("/c", "/d")
        caller.transport.close()
    assert step > 100
    raised.clear()
    gc.collect()


@on_threads
def test_handler_can_call_at_any_step(caller: Caller) -> None:
    def ask(*paths: str) -> None:
        for path in paths:
            assert caller.run(caller.transport.call(Request("GET", path))).body == path.encode()

    url = caller.peer(echo).url
    for step in itertools.count():
        caller.connect(url)
        if not at_step(step, partial(ask, "/c", "/d"), partial(ask, "/a", "/b")):
            break
        caller.transport.close()


@pytest.mark.parametrize("action", ["interrupt", "find", "close"])
def test_program_survives_a_handler_at_any_step(action: str) -> None:
    def act(program: Program) -> None:
        if action == "interrupt":
            raise KeyboardInterrupt
        assert (program.close() if action == "close" else program.find_socket(None)).wait(SOON)

    for step in itertools.count():
        program = Program("memory:")
        with contextlib.suppress(KeyboardInterrupt, tenure.UnavailableError):
            if not at_step(step, partial(act, program), partial(program.find_socket, None)):
                assert program.close().wait(SOON)
                return
        if action != "close":
            assert program.find_socket(None).wait(SOON)
            assert program.find_socket(None).result()
        assert program.close().wait(SOON)


@on_threads
@pytest.mark.parametrize("fork", ["os.fork", "fork_from_c"])
@pytest.mark.parametrize("io", ["BlockingIo", "LoopIo"])
def test_child_leaves_connections_to_its_parent(caller: Caller, run: Callable[..., Script], fork: str, io: str) -> None:
    def serve(peer: Peer, connection: socket.socket) -> None:
        while head := peer.read(connection):
            if b"/events" in head:
                streams.append(connection)
            elif b"/next" in head:
                streams[0].sendall(b"data: 2\n\n")
            connection.sendall(EVENTS + b"data: 1\n\n" if b"/events" in head else OK)

    streams: list[socket.socket] = []
    peer = caller.peer(serve)
    code = f"""
        import asyncio, gc, os
        from forks import fork_from_c
        from tenure import _http, _io, _settings, _transport, _url

        def sockets():
            paths = [f"/proc/self/fd/{{name}}" for name in os.listdir("/proc/self/fd")]
            return {{os.readlink(path) for path in paths if os.path.exists(path)}}

        loop = asyncio.new_event_loop()
        run = loop.run_until_complete if "{io}" == "LoopIo" else _io.run
        before = sockets()
        transport = _transport.blocking(_url.parse("{peer.url}").servers, _settings.Settings, None, 0).over(_io.{io}())
        run(transport.send(_http.Request("GET", "/")))
        events = run(transport.open("/events"))
        of_parent = sockets() - before
        if not {fork}():
            is_closed = "{fork}" != "os.fork" or not of_parent & sockets()
            event = _io.run(events.next())
            events.close()
            _io.run(transport.over(_io.BlockingIo()).send(_http.Request("GET", "/")))
            print(event, is_closed, len(of_parent), of_parent & sockets(), flush=True)
            del events, transport
            gc.collect()
            os._exit(0)
        os.wait()
        run(transport.send(_http.Request("GET", "/next")))
        print(run(events.next()).data, run(events.next()).data, flush=True)
    """
    script = run(code)
    assert [script.line(), script.line()] == ["None True 2 set()", "1 2"]
    assert peer.connections == 3
