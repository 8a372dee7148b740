"""How a client leaves a node that is silent or has no majority. Each node is a proxy in front of one server.

No request times out here and no keep-alive is due by itself, so a client that waits for the bad node fails the test.
"""

import asyncio
import contextlib
import socket
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from functools import partial
from typing import Any

import pytest
from conftest import KEY, NO_QUORUM, SOON, Proxy, Server, await_waiters, break_lock, eventually, holders
from peers import OK, Caller, Peer, caller_fixture  # noqa: F401

import tenure
from tenure import _keeper, _transport, aio
from tenure._http import Request

NEVER = 10 * SOON


@pytest.fixture(autouse=True)
def no_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_transport.Transport.send_now, "__defaults__", (NEVER,))
    monkeypatch.setattr(_transport, "SILENCE_MAX", NEVER)
    monkeypatch.setattr(_keeper, "_timeout", lambda _: NEVER)


class Program:
    """A client for threads or for asyncio, whose calls run in the background."""

    def __init__(self, kind: str, url: str, stack: contextlib.ExitStack) -> None:
        self.client = (aio.Tenure if kind == "asyncio" else tenure.Tenure)(url, api_key=KEY, session_ttl="1h")
        self._loop = asyncio.new_event_loop()
        thread = threading.Thread(target=self._loop.run_forever)
        thread.start()
        stack.callback(self._loop.close)
        stack.callback(thread.join)
        stack.callback(self._loop.call_soon_threadsafe, self._loop.stop)
        stack.callback(self.call, self.client.close)

    def start(self, function: Callable[[], Any]) -> Future[Any]:
        async def call() -> Any:
            return await (function() if isinstance(self.client, aio.Tenure) else asyncio.to_thread(function))

        return asyncio.run_coroutine_threadsafe(call(), self._loop)

    def call(self, function: Callable[[], Any]) -> Any:
        return self.start(function).result(SOON)

    def acquire(self, name: str) -> Any:
        return self.call(self.client.lock(name, wait=SOON).acquire)

    def renew(self) -> None:
        """Waits until the keeper has renewed the session."""
        session = self.client._client.state().keeper.open_session()
        assert session
        before = session.validity.until
        session.renew_now()
        eventually(lambda: session.validity.until > before)


Connect = Callable[[int], tuple[Program, list[Proxy]]]


@pytest.fixture(params=["threads", "asyncio"])
def connect(request: pytest.FixtureRequest, server: Server, url: str) -> Iterator[Connect]:
    """Makes a client with so many addresses."""

    def connect_to(count: int) -> tuple[Program, list[Proxy]]:
        nodes = [stack.enter_context(contextlib.closing(Proxy(server.url))) for _ in range(count)]
        return Program(request.param, f"{','.join(node.url for node in nodes)}?{url.partition('?')[2]}", stack), nodes

    with contextlib.ExitStack() as stack:
        yield connect_to


def silence_two(nodes: list[Proxy]) -> None:
    nodes[0].silence()
    nodes[1].silence()


FAULTS = {
    "two of five silent": (5, silence_two),
    "one address, node silent": (1, lambda nodes: nodes[0].silence_open_connections()),
    "one address, node cut off": (1, lambda nodes: nodes[0].cut_off_open_connections()),
}
each_fault = pytest.mark.parametrize(("count", "fail"), FAULTS.values(), ids=FAULTS)
Fail = Callable[[list[Proxy]], None]


def test_new_client_passes_two_silent_nodes(connect: Connect, locks: tenure.Tenure) -> None:
    program, nodes = connect(5)
    silence_two(nodes)
    grant = program.acquire("a")
    assert holders(locks, "a") == [grant.token]
    assert program.call(grant.release)
    assert program.client._client.state().transport.route.choice.index >= 2


@each_fault
def test_acquire_leaves_a_bad_node(connect: Connect, locks: tenure.Tenure, count: int, fail: Fail) -> None:
    program, nodes = connect(count)
    program.call(program.acquire("a").release)
    fail(nodes)
    grant = program.acquire("a")
    assert holders(locks, "a") == [grant.token]
    assert program.call(grant.release)


@each_fault
def test_release_leaves_a_bad_node(connect: Connect, locks: tenure.Tenure, count: int, fail: Fail) -> None:
    program, nodes = connect(count)
    first, second = program.acquire("a"), program.acquire("b")
    fail(nodes)
    assert program.call(first.release)
    assert holders(locks, "a") == []
    assert program.call(second.release)


@each_fault
def test_waiter_and_events_move_with_the_keep_alive(
    connect: Connect, locks: tenure.Tenure, monkeypatch: pytest.MonkeyPatch, count: int, fail: Fail
) -> None:
    monkeypatch.setattr("tenure._session_wait.HOLD", 25)
    program, nodes = connect(count)
    own, other = program.acquire("own"), locks.lock("a").acquire()
    program.renew()
    waiting = program.start(program.client.lock("a").acquire)
    await_waiters(locks, "a", 1)
    eventually(lambda: b"/wait" in nodes[0].received)
    streams = sum(node.received.count(b"/wait") for node in nodes)
    fail(nodes)
    other.release()
    granted = holders(locks, "a")
    program.renew()
    grant = waiting.result(SOON)
    assert [grant.token] == granted
    eventually(lambda: sum(node.received.count(b"/wait") for node in nodes) > streams)
    break_lock(locks, "own")
    eventually(lambda: not own.valid_for)
    assert not program.call(own.release)
    assert program.call(grant.release)


def test_waiter_leaves_a_silent_node_that_keep_alives_do_not_use(connect: Connect, locks: tenure.Tenure) -> None:
    program, [balancer] = connect(1)
    with locks.lock("a"):
        waiting = program.start(program.client.lock("a").acquire)
        await_waiters(locks, "a", 1)
        balancer.silence_open_connections()
    assert program.call(waiting.result(SOON).release)


def test_rejected_request_with_an_attempt_on_its_way_is_cancelled(connect: Connect, locks: tenure.Tenure) -> None:
    program, nodes = connect(2)
    program.call(program.acquire("a").release)
    with locks.lock("a"):
        nodes[0].silence()
        assert program.call(program.client.lock("a").try_acquire) is None
        eventually(lambda: b'"request_id":"seq-0000000002"' in nodes[1].received.partition(b"/v1/release")[2])


def test_first_attempt_can_still_win(caller: Caller) -> None:
    is_hedged = threading.Event()

    def answer_late(peer: Peer, connection: socket.socket) -> None:
        peer.read(connection)
        is_hedged.wait(SOON)
        connection.sendall(OK)

    def stay_silent(peer: Peer, connection: socket.socket) -> None:
        while peer.read(connection):
            is_hedged.set()

    caller.connect(f"{caller.peer(answer_late).url},{caller.peer(stay_silent).url}")
    assert caller.run(caller.transport.send(Request("POST", "/", hedge_delay=0.05))).json() == {}


def test_connection_is_not_used_after_a_503(caller: Caller) -> None:
    peer = caller.peer(lambda peer, connection: peer.respond(connection, NO_QUORUM if peer.connections == 1 else OK))
    caller.connect(peer.url)
    with pytest.raises(tenure.UnavailableError, match="no majority"):
        caller.post()
    assert caller.post().json() == {}


@pytest.mark.parametrize("is_silent", [False, True])
def test_last_address_is_used_while_dns_fails(caller: Caller, monkeypatch: pytest.MonkeyPatch, is_silent: bool) -> None:
    is_over = threading.Event()

    def find(port: int, *_: object, **__: object) -> list[tuple[object, ...]]:
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", ("127.0.0.1", port))]

    def fail(*_: object, **__: object) -> None:
        is_over.wait(NEVER if is_silent else 0)
        raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")

    old, new = caller.peer(), caller.peer()
    caller.connect("http://locks.invalid")
    for look_up in (partial(find, old.port), fail):
        monkeypatch.setattr("socket.getaddrinfo", look_up)
        caller.post()
        caller.transport.close()
    assert old.posts() == 2
    monkeypatch.setattr("socket.getaddrinfo", partial(find, new.port))
    is_over.set()

    def has_moved() -> int:
        caller.post()
        caller.transport.close()
        return new.posts()

    eventually(has_moved)
