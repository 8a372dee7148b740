"""A node that wakes from a stall drops what its clients have abandoned: on the Redis port, and on all others."""

import asyncio
import contextlib
import json
import socket
import sqlite3
import ssl
import struct
import time
from collections.abc import Callable
from dataclasses import dataclass
from itertools import product

import pytest

import lua
from certificates import start_with_tls, tls_context
from harness import wire
from harness.cluster import AUTHORIZATION
from harness.processes import HOST
from harness.waiting import LIMIT, wait_until
from resp import CLOSED, NOT_EXECUTED, OK, Client, connect, encode, evaluation, repeat_until_answered
from servers import PASSWORD, Servers, Tenure, is_listening

STALL = 0.5
LONG_STALL = 2.1
RECOVERY = 1.1
DOUBLEDUTCH = "[doubledutch]\nenabled = true\n"
HTTP2_DATA, HTTP2_HEADERS, HTTP2_RESET, HTTP2_SETTINGS = 0, 1, 3, 4
END_STREAM, END_HEADERS, CANCEL = 1, 4, 8
# Without an ID, a node releases a grant that it cannot deliver.
REQUEST_ID = {"idempotency-key": "first-copy"}
UPGRADE = {
    "connection": "upgrade",
    "upgrade": "websocket",
    "sec-websocket-version": "13",
    "sec-websocket-key": "A" * 22 + "==",
}


def get(path: str, **headers: str) -> bytes:
    return wire.encode_request("GET", path, AUTHORIZATION | headers, None)


def post(path: str, **body: object) -> bytes:
    return wire.encode_request("POST", path, AUTHORIZATION, body)


def acquire(name: str) -> bytes:
    return wire.encode_request("POST", f"/v1/locks/{name}/acquire", AUTHORIZATION | REQUEST_ID, {})


def chunked_head(name: str, more: str = "") -> bytes:
    head = acquire(name).partition(b"content-length")[0]
    return head + f"transfer-encoding: chunked\r\n{more}\r\n".encode()


def http2_frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3) + struct.pack(">BBI", kind, flags, stream) + payload


def http2_acquire(name: str) -> bytes:
    fields = {":method": "POST", ":scheme": "http", ":authority": HOST, ":path": f"/v1/locks/{name}/acquire"}
    fields |= AUTHORIZATION | REQUEST_ID
    head = "".join(f"\0{chr(len(field))}{field}{chr(len(value))}{value}" for field, value in fields.items())
    return http2_frame(HTTP2_HEADERS, END_HEADERS, 1, head.encode()) + http2_frame(HTTP2_DATA, END_STREAM, 1, b"")


def message(**fields: object) -> bytes:
    return wire.encode_frame(wire.TEXT, json.dumps([{"id": 1, **fields}]).encode(), is_masked=True)


@dataclass
class Protocol:
    opening: Callable[[str], bytes]
    """The node responds to it before the stall."""
    acquire: Callable[[str], bytes]
    cancellation: bytes = b""


CHUNKS = b"2\r\n{}\r\n0\r\n\r\n"
PROTOCOLS = {
    "http1": Protocol(lambda _: get("/healthz"), acquire),
    "chunked": Protocol(lambda _: get("/healthz"), lambda name: chunked_head(name) + CHUNKS),
    "late-body": Protocol(lambda name: chunked_head(name, "expect: 100-continue\r\n"), lambda _: CHUNKS),
    "doubledutch": Protocol(lambda _: get("/healthz"), lambda name: get(f"/getlock?lockname={name}&auth={PASSWORD}")),
    "http2": Protocol(
        lambda _: b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + http2_frame(HTTP2_SETTINGS, 0, 0, b""),
        http2_acquire,
        http2_frame(HTTP2_RESET, 0, 1, CANCEL.to_bytes(4)),
    ),
    "websocket": Protocol(
        lambda _: get("/v1/websocket", **UPGRADE),
        lambda name: message(method="POST", path=f"/v1/locks/{name}/acquire", headers=REQUEST_ID),
        message(cancel=True),
    ),
    "redis": Protocol(lambda _: encode(("AUTH", PASSWORD)), lambda name: encode(f"SET {name} v NX EX 600")),
}


def send(servers: Servers, port: int, data: bytes, tls: ssl.SSLContext | None = None) -> socket.socket:
    connection = socket.create_connection((HOST, port), LIMIT)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if tls:
        connection = tls.wrap_socket(connection, server_hostname=HOST)
    servers.cleanup.enter_context(connection).sendall(data)
    return connection


async def stall(tenure: Tenure, seconds: float = STALL) -> None:
    tenure.node.silence()
    # Real time: the length of the stall is the subject.
    await asyncio.sleep(seconds)


async def wait_until_held(client: Client, names: list[str], count: int) -> None:
    async def is_so() -> bool:
        return bool(await client.call("EXISTS", *names) == count)

    await wait_until(f"{count} of {names} are held", is_so)


async def assert_only_staying_clients_hold(client: Client, names: list[str]) -> None:
    staying = [name for name in names if name.endswith("stays")]
    await wait_until_held(client, staying, len(staying))
    assert [name for name in names if name not in staying and await client.call("EXISTS", name)] == []


def send_on_new_connections(servers: Servers, tenure: Tenure) -> list[str]:
    names = []
    for action, kind in product(["closes", "stays"], ["http1", "chunked", "http2", "redis"]):
        name, protocol = f"{kind}-{action}", PROTOCOLS[kind]
        opening = protocol.opening(name) if kind in {"http2", "redis"} else b""
        port = tenure.port if kind == "redis" else tenure.node.port
        connection = send(servers, port, opening + protocol.acquire(name))
        if action == "closes":
            connection.close()
        names.append(name)
    return names


@pytest.mark.parametrize("has_tls", [False, True], ids=["plain", "tls"])
async def test_abandoned_acquire_is_dropped(servers: Servers, has_tls: bool) -> None:
    tenure = await (start_with_tls(servers, DOUBLEDUTCH) if has_tls else servers.tenure(config=DOUBLEDUTCH))
    tls = tls_context(servers.directory) if has_tls else None
    clients = {}
    for action, (kind, protocol) in product(["closes", "cancels", "stays"], PROTOCOLS.items()):
        if action != "cancels" or protocol.cancellation:
            name, port = f"{kind}-{action}", tenure.port if kind == "redis" else tenure.node.port
            connection = send(servers, port, protocol.opening(name), tls)
            assert connection.recv(4096)
            clients[name] = connection, protocol, action
    await stall(tenure)
    for name, (connection, protocol, action) in clients.items():
        connection.sendall(protocol.acquire(name) + (protocol.cancellation if action == "cancels" else b""))
        if action == "closes":
            connection.close()
    tenure.node.recover()
    client = await connect(servers, tenure.port, tls=tls)
    await assert_only_staying_clients_hold(client, list(clients))
    # Nor was a lock granted and released again.
    for name in clients:
        with send(servers, tenure.node.port, get(f"/v1/locks/{name}", connection="close"), tls).makefile("rb") as view:
            assert (b'"latest_token":null' not in view.read()) == name.endswith("stays"), name


async def test_abandoned_acquire_in_the_backlog_is_dropped(servers: Servers, tenure: Tenure, client: Client) -> None:
    await stall(tenure)
    names = send_on_new_connections(servers, tenure)
    tenure.node.recover()
    await assert_only_staying_clients_hold(client, names)


async def test_acquire_that_is_abandoned_during_the_start_is_dropped(servers: Servers) -> None:
    tenure, path = servers.prepare(1), servers.directory / "locks.db"
    tenure.cluster.share_database(f"sqlite:{path}")
    with contextlib.closing(sqlite3.connect(path)) as database:
        database.execute("BEGIN EXCLUSIVE")
        starting = asyncio.create_task(tenure.cluster.start())
        await wait_until("the node listens", lambda: is_listening(tenure.port))
        names = send_on_new_connections(servers, tenure)
        # Real time: the length of the start is the subject.
        await asyncio.sleep(STALL)
    await starting
    # Clients that stay are refused if the start takes seconds.
    await tenure.cluster.acquire("later")
    assert [name for name in names if name.endswith("closes") and await tenure.cluster.tokens(name)] == []


async def test_client_can_send_a_release_and_exit(servers: Servers) -> None:
    tenure = await servers.tenure()
    client = await connect(servers, tenure.port)
    session = await tenure.cluster.call("POST", "/v1/sessions", {"ttl": 600})
    await tenure.cluster.call("POST", "/v1/locks/session/acquire", {"session": session["session"]})
    grant = await tenure.cluster.acquire("lease")
    assert await client.pipeline("SETNX command v", "SETNX script v") == [1, 1]
    await stall(tenure)
    send(servers, tenure.node.port, post("/v1/release", lease=grant["lease"])).close()
    send(servers, tenure.node.port, post(f"/v1/sessions/{session['id']}/end", session=session["session"])).close()
    for release in ["DELIFEQ command v", evaluation(lua.RELEASE, "script", "v")]:
        send(servers, tenure.port, encode(("AUTH", PASSWORD)) + encode(release)).close()
    tenure.node.recover()
    await wait_until_held(client, ["session", "lease", "command", "script"], 0)


async def test_client_that_closes_its_side_learns_what_was_not_executed(servers: Servers) -> None:
    tenure = await servers.tenure()
    client = await connect(servers, tenure.port)
    assert await client.call("SET k v NX") == OK
    await stall(tenure)
    client.send("DEL k", "DEL k other", "EXPIRE k 1", "GET k")
    client.writer.write_eof()
    tenure.node.recover()
    assert [await client.receive() for _ in range(4)] == [NOT_EXECUTED] * 3 + ["v"]


async def acquire_again(servers: Servers, port: int) -> None:
    """With the same value, as one mutex of redis-semaphore or one thread of Redisson does."""
    await repeat_until_answered(servers, port, "DELIFEQ k v")
    assert await repeat_until_answered(servers, port, evaluation(lua.ACQUIRE_OR_REENTER, "k", "v", 600_000)) == 1


@pytest.mark.parametrize("action", ["closes", "stays"])
async def test_late_release_leaves_a_later_grant_with_the_same_value(servers: Servers, action: str) -> None:
    tenure = await servers.three_nodes()
    other = tenure.ports[tenure.cluster.nodes[-1]]
    await acquire_again(servers, other)
    client = await connect(servers, tenure.port)
    await stall(tenure, STALL if action == "closes" else LONG_STALL)
    client.send(evaluation(lua.RELEASE, "k", "v"))
    if action == "closes":
        client.writer.write_eof()
    await acquire_again(servers, other)
    tenure.node.recover()
    assert await client.receive() in (NOT_EXECUTED, CLOSED)
    assert await repeat_until_answered(servers, other, "GET k") == "v"


@pytest.mark.parametrize("position", ["first", "last"])
async def test_release_that_is_read_just_before_a_stall_leaves_a_later_grant(servers: Servers, position: str) -> None:
    """The node reads the whole pipeline at once, and stalls while it parses it. That is a race, so it is repeated."""
    tenure = await servers.three_nodes()
    other = tenure.ports[tenure.cluster.nodes[-1]]
    release, reads = encode("DELIFEQ k v"), [b"GET other\r\n"] * 350
    pipeline = [release, *reads] if position == "first" else [*reads, release]
    await acquire_again(servers, other)
    for delay in [0.0003, 0.001, 0.002, 0.004]:
        # Real time: during its recovery from the last stall, the node would delay the pipeline.
        await asyncio.sleep(RECOVERY)
        client = await connect(servers, tenure.port)
        client.writer.write(b"".join(pipeline))
        # Real time: the moment of the stall is the subject.
        time.sleep(delay)
        await stall(tenure)
        client.writer.write_eof()
        await acquire_again(servers, other)
        tenure.node.recover()
        while await client.receive() != CLOSED:
            pass
        assert await repeat_until_answered(servers, tenure.port, "GET k") == "v"


async def test_deletion_at_a_node_that_was_cut_off_leaves_a_later_grant(servers: Servers) -> None:
    tenure = await servers.three_nodes(is_relayed=True)
    other = tenure.ports[tenure.cluster.nodes[-1]]
    await acquire_again(servers, tenure.port)
    client = await connect(servers, tenure.port)
    tenure.node.cut_off()
    client.send("DEL k")
    client.writer.write_eof()
    # Real time: the timeout of the client.
    await asyncio.sleep(STALL)
    await acquire_again(servers, other)
    tenure.node.recover()
    assert await client.receive() in (NOT_EXECUTED, CLOSED)
    assert await repeat_until_answered(servers, other, "GET k") == "v"
