"""HTTP, proxies and the reuse of connections, with threads and with asyncio."""

import asyncio
import contextlib
import os
import resource
import socket
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from conftest import KEY, SOON, Script, Server
from peers import EVENTS, OK, Caller, Peer, caller_fixture  # noqa: F401

import tenure
from tenure import _io, _transport, _url
from tenure._clock import now
from tenure._http import Quiet
from tenure._settings import Settings


def responding(response: bytes) -> Callable[[Peer, socket.socket], None]:
    return lambda peer, connection: peer.respond(connection, response)


def test_connection_is_used_again_after_one_probe(caller: Caller) -> None:
    peer = caller.peer()
    caller.connect(peer.url)
    for _ in range(5):
        caller.post()
    assert (peer.connections, peer.posts(), len(peer.heads)) == (1, 5, 6)


@pytest.mark.parametrize("has_poll", [True, False])
def test_closed_connection_is_noticed(caller: Caller, monkeypatch: pytest.MonkeyPatch, has_poll: bool) -> None:
    connections: list[socket.socket] = []

    def serve(peer: Peer, connection: socket.socket) -> None:
        connections.append(connection)
        peer.respond(connection)

    if not has_poll:
        monkeypatch.delattr("select.poll")
    peer = caller.peer(serve)
    caller.connect(peer.url)
    for _ in range(3):
        caller.post()
    connections[0].shutdown(socket.SHUT_RDWR)
    caller.post()
    assert (peer.connections, peer.posts()) == (2, 4)


def test_descriptor_above_1024_works(caller: Caller) -> None:
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    with contextlib.ExitStack() as stack:
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(limits[0], 2048), limits[1]))
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
        for _ in range(1030):
            stack.callback(os.close, os.open(os.devnull, os.O_RDONLY))
        peer = caller.peer()
        caller.connect(peer.url)
        for _ in range(3):
            caller.post()
    assert peer.connections == 1


@pytest.mark.parametrize("is_late", [False, True])
def test_proxy_that_closes_without_notice_gets_each_message_once(caller: Caller, is_late: bool) -> None:
    def serve(peer: Peer, connection: socket.socket) -> None:
        peer.read(connection)
        connection.sendall(OK)
        if is_late:
            # The worst moment: when the next request is on its way.
            connection.recv(1, socket.MSG_PEEK)

    peer = caller.peer(serve)
    caller.connect(peer.url)
    for _ in range(50):
        caller.post()
    assert peer.posts() == 50


def test_message_without_a_response_is_not_sent_again(caller: Caller) -> None:
    def serve(peer: Peer, connection: socket.socket) -> None:
        while peer.read(connection) and peer.posts() < 3:
            connection.sendall(OK)

    peer = caller.peer(serve)
    caller.connect(peer.url, retry=SOON)
    caller.post()
    caller.post()
    with pytest.raises(tenure.OutcomeUnknownError):
        caller.post()
    assert peer.posts() == 3


@pytest.mark.parametrize(
    "rest",
    [
        b"Connection: Upgrade, close\r\nContent-Length: 2\r\n\r\n{}",
        b"Connection: CLOSE\r\nContent-Length: 2\r\n\r\n{}",
        b"Connection: a\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{}",
        b"Connection: a,\r\n\tclose\r\nContent-Length: 2\r\n\r\n{}",
        b"Proxy-Connection: close\r\nContent-Length: 2\r\n\r\n{}",
        b"Content-Length: 2\r\n\r\n{}more",
    ],
)
def test_last_response_ends_the_connection(caller: Caller, rest: bytes) -> None:
    peer = caller.peer(responding(b"HTTP/1.1 200 OK\r\n" + rest))
    caller.connect(peer.url)
    assert [caller.post().json(), caller.post().json()] == [{}, {}]
    assert (peer.connections, len(peer.heads)) == (2, 2)


@pytest.mark.parametrize(
    "rest",
    [
        b"\r\n{}",
        b"Content-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n",
        b"Content-Length: 12\r\nTransfer-Encoding:\r\n Chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n",
        b"Content-Length:\r\n 2\r\n\r\n{}",
        b"Content-Length: 2, 2\r\nContent-Length: 2\r\n\r\n{}",
    ],
)
def test_end_of_the_body_is_found(caller: Caller, rest: bytes) -> None:
    peer = caller.peer(lambda peer, connection: (peer.read(connection), connection.send(b"HTTP/1.1 200 OK\r\n" + rest)))
    caller.connect(peer.url)
    assert [caller.post().body, caller.post().body] == [b"{}", b"{}"]


@pytest.mark.parametrize("length", [b"2\r\nContent-Length: 3", b"-2", b"", b"9" * 5000], ids=range(4))
def test_invalid_length_is_an_error_of_the_package(caller: Caller, length: bytes) -> None:
    caller.connect(caller.peer(responding(b"HTTP/1.1 200 OK\r\nContent-Length: " + length + b"\r\n\r\n{}")).url)
    with pytest.raises(tenure.OutcomeUnknownError):
        caller.post()


def test_login_page_is_an_error_of_the_package(caller: Caller) -> None:
    page = b"HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nContent-Length: 3\r\n\r\n<p>"
    caller.connect(caller.peer(responding(page)).url)
    with pytest.raises(tenure.TenureError, match=r"not JSON \(status 200, text/html\)"):
        caller.post().json()
    with pytest.raises(tenure.UnavailableError, match="not a Tenure server"):
        caller.run(caller.transport.open("/"))


@pytest.mark.parametrize("status", [413, 414, 431])
def test_early_rejection_of_a_proxy_is_final(caller: Caller, status: int) -> None:
    response = b"HTTP/1.1 %d No\r\nContent-Length: 0\r\n\r\n" % status
    peer = caller.peer(lambda peer, connection: (peer.read_head(connection), connection.send(response)))
    caller.connect(peer.url, retry=2)
    with pytest.raises(tenure.RequestError, match=f"status {status} from a proxy: .* too large") as caught:
        caller.post(b" " * 20_000_000)
    assert (caught.value.code, peer.posts()) == ("too_large", 1)


def test_long_body_is_rejected_by_the_server(caller: Caller, server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TENURE_API_KEY", KEY)
    caller.connect(server.url)
    with pytest.raises(tenure.RequestError) as caught:
        caller.post(b" " * 20_000_000)
    assert caught.value.code == "too_large"


def test_proxy_gets_its_password(caller: Caller, monkeypatch: pytest.MonkeyPatch) -> None:
    proxy = caller.peer(responding(b"HTTP/1.1 407 No\r\nContent-Length: 0\r\n\r\n"))
    monkeypatch.setenv("TENURE_PROXY", f"http://me:a%40secret@127.0.0.1:{proxy.port}")
    for url, line in [
        ("http://locks.invalid:443/a", b"POST http://locks.invalid:443/a/v1/topics/t HTTP/1.1\r\n"),
        ("https://[::1]:8443", b"CONNECT [::1]:8443 HTTP/1.1\r\nHost: [::1]:8443\r\n"),
    ]:
        caller.connect(url, retry=2)
        with pytest.raises(tenure.UnavailableError, match="the proxy needs a valid user and password") as caught:
            caller.post()
        assert caught.value.is_final
        assert "secret" not in str(caught.value)
        assert proxy.heads[-1].startswith(line)
        assert b"\r\nProxy-Authorization: Basic bWU6YUBzZWNyZXQ=\r\n" in proxy.heads[-1]


def test_wrong_password_of_a_proxy_is_final(caller: Caller, monkeypatch: pytest.MonkeyPatch) -> None:
    proxy = caller.peer(responding(b"HTTP/1.1 401 No\r\nContent-Length: 0\r\n\r\n"))
    monkeypatch.setenv("TENURE_PROXY", f"me:wrong@127.0.0.1:{proxy.port}")
    for url in ("http://locks.invalid", "https://locks.invalid"):
        caller.connect(url, retry=2)
        with pytest.raises(tenure.UnavailableError, match=r"password.*TENURE_PROXY"):
            caller.post()
    assert len(proxy.heads) == 2


@pytest.mark.parametrize("proxy", ["socks5://a", "http://me:secret@a:port", "http://[", "http://a..b"])
def test_wrong_proxy_is_reported(caller: Caller, monkeypatch: pytest.MonkeyPatch, proxy: str) -> None:
    monkeypatch.setenv("TENURE_PROXY", proxy)
    caller.connect(caller.peer().url)
    with pytest.raises(tenure.SettingsError, match=r"^the proxy \(TENURE_PROXY\) is not a URL"):
        caller.post()


def test_unix_socket_needs_no_proxy(
    caller: Caller, start: Callable[..., Server], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    start("--durability", "memory", "--listen", f"unix:{tmp_path}/s")
    monkeypatch.setenv("TENURE_PROXY", caller.peer().url)
    monkeypatch.setenv("TENURE_API_KEY", KEY)
    caller.connect(f"unix:{tmp_path}/s")
    assert caller.post().body != b"{}"


@pytest.mark.parametrize("end", [b"", b"zz\r\n"], ids=["silence", "nonsense"])
def test_failed_stream_ends(caller: Caller, monkeypatch: pytest.MonkeyPatch, end: bytes) -> None:
    head = EVENTS[:-2] + b"Transfer-Encoding: chunked\r\n\r\n"
    monkeypatch.setattr(_transport, "SILENCE_MAX", 0.05)
    caller.connect(caller.peer(responding(head + b"9\r\ndata: 1\n\n\r\n" + end)).url)
    events = caller.run(caller.transport.open("/"))
    event = caller.run(events.next())
    assert event
    assert event.data == "1"
    if not end:
        with pytest.raises(Quiet):
            caller.run(events.next(now() + 0.01))
    assert caller.run(events.next()) is None


def test_numeric_address_needs_no_look_up(caller: Caller, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object, **__: object) -> None:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    port, port_6 = caller.peer().port, caller.peer(host="::1").port
    monkeypatch.setattr("socket.getaddrinfo", fail)
    for url in (f"http://127.0.0.1:{port}", f"http://[::1]:{port_6}"):
        caller.connect(url)
        caller.post()
    caller.connect(f"http://localhost:{port}")
    with pytest.raises(tenure.UnavailableError, match="not known"):
        caller.post()


@pytest.mark.parametrize("caller", ["asyncio"], indirect=True)
@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
def test_busy_default_executor_is_not_needed(caller: Caller, host: str) -> None:
    assert caller.loop
    is_over = threading.Event()
    with ThreadPoolExecutor(1) as executor:
        caller.loop.set_default_executor(executor)
        executor.submit(is_over.wait)
        try:
            caller.connect(f"http://{host}:{caller.peer().port}")
            caller.post()
        finally:
            is_over.set()


@pytest.mark.parametrize("caller", ["asyncio"], indirect=True)
def test_loop_that_cannot_watch_sockets_works(caller: Caller, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: Any) -> None:
        raise NotImplementedError

    # As the default loop of Windows.
    for name in ("add_reader", "add_writer", "remove_reader", "remove_writer"):
        monkeypatch.setattr(caller.loop, name, fail)
    caller.connect(caller.peer().url)
    assert caller.post().json() == {}


def test_missing_event_loop_is_reported() -> None:
    loops = _transport.LoopTransports(_transport.blocking(_url.parse("http://a").servers, Settings, None, 0))
    with pytest.raises(RuntimeError, match="needs a running event loop of asyncio: with trio"):
        loops.current()

    async def both() -> bool:
        return loops.current() is loops.current() and isinstance(loops.current().io, _io.LoopIo)

    assert asyncio.run(both())


@pytest.mark.parametrize(
    "patch", ["import eventlet as m; m.monkey_patch()", "import gevent.monkey as m; m.patch_all()"]
)
@pytest.mark.parametrize("caller", ["threads"], indirect=True)
def test_greenlets_use_connections_and_streams(caller: Caller, run: Callable[..., Script], patch: str) -> None:
    def serve(peer: Peer, connection: socket.socket) -> None:
        while head := peer.read(connection):
            connection.sendall(EVENTS if b"/events" in head else OK)

    peer = caller.peer(serve)
    code = f"""
        {patch}
        import threading
        from tenure import _clock, _http, _io, _settings, _transport, _url

        _transport.SILENCE_MAX = {2 * SOON}
        transport = _transport.blocking(_url.parse("http://localhost:{peer.port}").servers, _settings.Settings, None, 0)
        for _ in range(4):
            _io.run(transport.send(_http.Request("GET", "/")))
        events = _io.run(transport.open("/events"))
        try:
            _io.run(events.next(_clock.now() + 0.01))
        except _http.Quiet:
            # The greenlet runs when this one waits.
            threading.Timer(0.05, events.close).start()
            print(_io.run(events.next()), flush=True)
    """
    assert run(code, PYTHONWARNINGS="ignore").line() == "None"
    assert peer.connections == 2
