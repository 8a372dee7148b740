"""Subscribers that use libzmq, as those of Dragonflow do."""

from collections.abc import Iterator

import pytest
import zmq

from commands import wait_until
from servers import Server, Servers

ADDRESS = "tcp://127.0.0.1:17300"
SYNC = b"\xa4sync"


@pytest.fixture
def server(servers: Servers) -> Server:
    settings = servers.directory / "tenure.toml"
    settings.write_text(f'[zmq]\nbind = "{ADDRESS}"\ntables = ["t"]\ntopics = true\n')
    return servers.start_one(f"--config={settings}")


@pytest.fixture
def subscriber() -> Iterator[zmq.Socket[bytes]]:
    with zmq.Context() as context, context.socket(zmq.SUB) as socket:
        socket.rcvtimeo, socket.linger, socket.rcvhwm, socket.rcvbuf = 60_000, 0, 1, 4096
        socket.connect(ADDRESS)
        yield socket


def write(server: Server, key: str, topic: str, value: str) -> None:
    written = server.call("PUT", f"/v1/tables/t/rows/{key}?topic={topic}", value, {"if-none-match": "*"})
    assert "revision" in written, written


def test_slow_subscriber_gets_sync_on_a_topic_that_it_still_has(server: Server, subscriber: zmq.Socket[bytes]) -> None:
    subscriber.subscribe(b"a")
    assert SYNC in subscriber.recv_multipart()[1]
    # libzmq sends both subscriptions of `a`, but only one cancellation.
    subscriber.subscribe(b"a")
    subscriber.unsubscribe(b"a")
    subscriber.subscribe(b"b")
    subscriber.unsubscribe(b"a")
    keys = map(str, range(1_000_000))

    def is_subscribed() -> bool:
        write(server, next(keys), "b", "first")
        return bool(subscriber.poll(100))

    wait_until("changes of the new topic arrive", is_subscribed)
    for _ in range(60):
        write(server, next(keys), "b", "x" * 300_000)
    while SYNC not in (message := subscriber.recv_multipart())[1]:
        assert message[0] == b"b"


def test_subscriber_with_too_many_topics_is_logged(server: Server, subscriber: zmq.Socket[bytes]) -> None:
    subscriber.sndhwm = 0
    topics = iter(range(1_000_000))

    def is_dropped() -> bool:
        for _ in range(500):
            subscriber.subscribe(f"{next(topics)}/")
        return "subscriber_dropped" in server.log.read_text()

    wait_until("the server says why", is_dropped)
