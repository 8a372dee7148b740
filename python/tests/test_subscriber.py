"""Dragonflow's subscriber with many topics, several nodes, proxies and faults. It needs nothing of Dragonflow."""

import contextlib
import os
import queue
import signal
import threading
import urllib.request
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from conftest import KEY, SOON, Proxy, Script, Server, eventually
from harness.certificates import Authority
from harness.databases import Postgres
from harness.servers import spawn_cluster

import tenure
from tenure import _topics
from tenure.dragonflow import SYNC, Subscriber

Start = Callable[..., Server]


class Controller(Subscriber):
    """Records the action of each event."""

    def __init__(self, url: str, *topics: str, api_key: str | None = KEY, retry: float = SOON) -> None:
        super().__init__()
        self._tenure = tenure.Tenure(url, api_key=api_key, retry=retry)
        self.actions: queue.Queue[object] = queue.Queue()
        self.initialize(lambda *event: self.actions.put(event[2]))
        for topic in topics:
            self.register_topic(topic)

    def next(self, count: int = 1) -> list[object]:
        return [self.actions.get(timeout=SOON) for _ in range(count)]


Listen = Callable[..., Controller]


@pytest.fixture
def listen() -> Iterator[Listen]:
    def listen_to(url: str, *topics: str, **options: Any) -> Controller:
        controller = stack.enter_context(contextlib.closing(Controller(url, *topics, **options)))
        controller.daemonize()
        return controller

    with contextlib.ExitStack() as stack:
        yield listen_to
    eventually(lambda: not {"tenure-topics", "tenure-messages"} & {one.name for one in threading.enumerate()})


@pytest.fixture
def nodes(cleanup: contextlib.ExitStack, tmp_path: Path) -> list[Server]:
    nodes = [Server(cleanup, tmp_path) for _ in range(3)]
    spawn_cluster(nodes)
    for node in nodes:
        node.wait_for_banner()
    for node in nodes:
        with connect(node) as client:
            client.table("ready").put("node", node.url)
    # Two followers may not be connected yet.
    with contextlib.closing(Controller(nodes[-1].url, "ready")) as controller:

        def has_arrived() -> bool:
            send(nodes[0], "ready", 1)
            return 1 in controller.next(controller.actions.qsize())

        controller.daemonize()
        eventually(has_arrived)
    return nodes


@pytest.fixture
def over_postgres(cleanup: contextlib.ExitStack, start: Start) -> list[Server]:
    database = Postgres(cleanup)
    return [start(f"--store={database.url}") for _ in range(2)]


def connect(server: Server) -> tenure.Tenure:
    return tenure.Tenure(server.url, api_key=KEY, retry=SOON)


def send(server: Server, topic: str, *actions: object) -> None:
    with connect(server) as client:
        for action in actions:
            client.publish(topic, {**SYNC, "action": action})


def new_key(server: Server, **fields: object) -> str:
    with connect(server) as client:
        return str(client.call("POST", "/v1/keys", {"name": uuid.uuid4().hex, "roles": ["read"], **fields})["key"])


def new_topics(count: int) -> list[str]:
    return [f"df/{uuid.uuid4()}" for _ in range(count)]


def streams_at(server: Server) -> int:
    request = urllib.request.Request(f"{server.url}/metrics", headers={"Authorization": f"Bearer {KEY}"})
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=SOON) as response:
        [line] = [line for line in response if line.startswith(b"tenure_subscribers{") and b"messages" in line]
    return int(line.split()[1])


def test_thousand_topics_need_the_threads_and_connections_of_ten(listen: Listen, server: Server) -> None:
    topics = new_topics(1000)
    controller = listen(server.url, *topics[:10])
    threads, files = set(threading.enumerate()), os.listdir("/proc/self/fd")
    for topic in topics[10:]:
        assert controller.register_topic(topic)
    assert set(threading.enumerate()) <= threads
    assert len(os.listdir("/proc/self/fd")) <= len(files)
    with connect(server) as client:
        for topic in topics:
            client.publish(topic, {**SYNC, "action": topic})
    assert set(controller.next(1000)) == set(topics)


@pytest.mark.parametrize("setup", ["nodes", "over_postgres"])
def test_changes_of_topics_lose_and_repeat_no_event(
    listen: Listen, request: pytest.FixtureRequest, setup: str, size_divisor: int
) -> None:
    first, *_, last = request.getfixturevalue(setup)
    controller = listen(last.url, "df/steady", api_key=new_key(last, prefixes=["df/"]))
    topics, sent = new_topics(1000 // size_divisor), 0

    def change_topics() -> None:
        for topic in topics:
            controller.register_topic(topic)
            controller.register_topic("df/brief")
            client.publish(topic, {**SYNC, "action": topic})
            controller.unregister_topic("df/brief")

    with connect(first) as client, ThreadPoolExecutor() as pool:
        changing = pool.submit(change_topics)
        while not changing.done():
            client.publish("df/steady", {**SYNC, "action": sent})
            sent += 1
        changing.result()
    seen = controller.next(sent + len(topics))
    assert [one for one in seen if isinstance(one, int)] == list(range(sent))
    assert {one for one in seen if isinstance(one, str)} == set(topics)


def test_subscribers_spread_over_the_nodes_and_leave_a_stopped_one(listen: Listen, nodes: list[Server]) -> None:
    # A node gets none of them once in 10^10 runs.
    controllers = [listen(",".join(node.url for node in nodes), "D") for _ in range(60)]
    assert all(streams_at(node) for node in nodes)
    nodes[0].stop()
    eventually(lambda: streams_at(nodes[1]) + streams_at(nodes[2]) == len(controllers))


def test_new_topic_leaves_a_frozen_server(listen: Listen, start: Start) -> None:
    servers = [start("--durability", "memory") for _ in range(2)]
    controller = listen(",".join(server.url for server in servers), "D")
    other, frozen = sorted(servers, key=streams_at)
    frozen.process.send_signal(signal.SIGSTOP)
    try:
        assert controller.register_topic("new")
    finally:
        frozen.process.kill()
    assert controller.next() == ["sync"]
    send(other, "new", 1)
    assert controller.next() == [1]


def test_failed_subscription_can_be_repeated(listen: Listen, start: Start) -> None:
    server = start()
    controller = listen(server.url, "D", retry=0)
    server.stop()
    with pytest.raises(tenure.UnavailableError, match="cannot connect"):
        controller.register_topic("new")
    server.start()
    assert controller.next() == ["sync"]
    assert controller.register_topic("new")
    send(server, "new", 1)
    assert controller.next() == [1]


def test_start_with_a_wrong_key_can_be_repeated(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TENURE_API_KEY", "wrong")
    with contextlib.closing(Controller(server.url, "repeated", api_key=None)) as controller:
        with pytest.raises(tenure.RequestError):
            controller.daemonize()
        assert not controller.is_daemonize
        monkeypatch.setenv("TENURE_API_KEY", KEY)
        controller.daemonize()
        send(server, "repeated", 1)
        assert controller.next() == [1]


def test_forbidden_topic_is_tried_with_a_replaced_key(
    listen: Listen, server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TENURE_API_KEY", new_key(server, prefixes=["df/"]))
    controller = listen(server.url, "df/a", api_key=None)
    monkeypatch.setenv("TENURE_API_KEY", KEY)
    assert controller.register_topic("other")


@pytest.mark.parametrize("refused", [None, b"GET /v1/websocket", b"\x81"], ids=["none", "handshake", "frames"])
def test_rejected_topic_disturbs_no_other_whatever_a_proxy_refuses(
    listen: Listen, server: Server, proxy: Proxy, refused: bytes | None
) -> None:
    proxy.missing_route = refused
    controller = listen(proxy.url, "df/a", "df/b", api_key=new_key(server, prefixes=["df/"]))
    for _ in range(2):
        with pytest.raises(tenure.RequestError) as caught:
            controller.register_topic("other")
        assert caught.value.code == "forbidden"
    controller.unregister_topic("df/b")
    send(server, "df/b", 0)
    send(server, "df/a", 1, "ü" * 9000)
    assert controller.next(2) == [1, "ü" * 9000]


def test_restart_causes_one_sync_after_all_topics_are_back(listen: Listen, start: Start) -> None:
    server, topics = start(), new_topics(1000)
    controller = listen(server.url, *topics)
    server.stop()
    server.start()
    assert controller.next() == ["sync"]
    assert streams_at(server) == 1000
    for topic in topics[1:]:
        controller.unregister_topic(topic)
    eventually(lambda: streams_at(server) == 1)
    send(server, topics[0], 1)
    assert controller.next() == [1]


def test_gap_at_the_server_causes_a_sync(listen: Listen, nodes: list[Server]) -> None:
    controller = listen(nodes[-1].url, "D")
    send(nodes[0], "D", 1)
    assert controller.next() == [1]
    nodes[0].stop()
    assert controller.next() == ["sync"]


def test_topics_wait_for_the_rate_limit_of_a_key(listen: Listen, start: Start) -> None:
    server = start("--durability", "memory")
    listen(server.url, *new_topics(30), api_key=new_key(server, requests_per_second=20))
    assert streams_at(server) == 30


@pytest.mark.parametrize("error", [ValueError, BaseException])
def test_callback_can_add_a_topic_and_can_fail(listen: Listen, server: Server, error: type[BaseException]) -> None:
    def add_and_fail(*_: object) -> None:
        controller.actions.put(controller.register_topic("second"))
        raise error

    controller = listen(server.url, "first")
    controller.initialize(add_and_fail)
    send(server, "first", 1)
    assert controller.next() == [True]
    send(server, "second", 2)
    assert controller.next() == [False]


def test_gap_replaces_a_full_backlog() -> None:
    backlog, topic = _topics._Backlog(), _topics._Topic("D")
    for number in range(_topics.BACKLOG_MAX + 1):
        backlog.add(topic, tenure.Message("D", number))
    assert backlog.take().is_gap
    assert backlog.take().value == _topics.BACKLOG_MAX


@pytest.mark.parametrize(
    "patch",
    ["pass", "import eventlet; eventlet.monkey_patch()", "from gevent import monkey; monkey.patch_all()"],
    ids=["threads", "eventlet", "gevent"],
)
def test_subscriber_works_with_tls(start: Start, run: Callable[..., Script], tmp_path: Path, patch: str) -> None:
    authority = Authority(tmp_path, "server")
    server = start("--durability", "memory", f"--tls-cert={authority.certificate}", f"--tls-key={authority.key}")
    code = f"""
        {patch}
        import queue
        import tenure
        from tenure.dragonflow import SYNC, Subscriber

        subscriber, values = Subscriber(), queue.Queue()
        subscriber._tenure = client = tenure.Tenure()
        subscriber.initialize(lambda *event: values.put(event[3]))
        subscriber.daemonize()
        for size in range(0, 60_000, 3_000):
            subscriber.register_topic(str(size))
            client.publish(str(size), dict(SYNC, value="x" * size))
            assert values.get() == "x" * size
        subscriber.close()
    """
    assert run(code, server.url, TENURE_CA=str(authority.root), PYTHONWARNINGS="ignore").end() == (0, "")
