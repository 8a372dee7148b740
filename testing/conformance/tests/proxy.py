"""A proxy between clients and nodes that injects faults into single requests and responses.

It reads HTTP/1.1, and the lists of requests on a WebSocket. Both become an `Exchange`, so that a scenario does not
depend on the transport of its client. A fault is a coroutine function that gets the exchange before the proxy forwards
its request or its response. It can wait, set `problem`, or raise `ConnectionAbortedError`, which closes the connection.
"""

import asyncio
import contextlib
import json
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from typing import Any, Literal

import relay
import wire
from cluster import AUTHORIZATION, Fields, Node
from waiting import LIMIT, log, wait_until


def _problem(status: int, code: str, **fields: str) -> Fields:
    return {"type": f"urn:tenure:{code}", "title": code, "status": status, "code": code, **fields}


NOT_EXECUTED = _problem(503, "unavailable", reason="no_quorum")
OUTCOME_UNKNOWN = _problem(504, "unknown")


@dataclass
class Exchange:
    """A request and its response."""

    verb: str
    """The last segment of the path, such as `acquire` or `keepalive`."""
    request: bytes
    """As HTTP/1.1."""
    connection: "Connection"
    status: int | None = None
    """That of the node's response."""
    problem: Fields | None = None
    """The proxy responds with this error, in place of the node."""
    is_answered: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when the response was written to the client."""

    async def replay(self) -> None:
        """Sends the request to its node on another connection, and waits for the response."""
        status, body = await wire.send(self.connection.node.port, self.request, LIMIT)
        log("proxy", f"{self.verb}, replayed: {status} {body.decode()}")


Fault = Callable[[Exchange], Awaitable[None]]


class Gate:
    """A fault that holds messages back until it is opened."""

    def __init__(self) -> None:
        self._held: list[Exchange] = []
        self._is_open = asyncio.Event()

    async def __call__(self, exchange: Exchange) -> None:
        self._held.append(exchange)
        await self._is_open.wait()

    async def first(self) -> Exchange:
        return (await wait_until("the client sends the request", lambda: self._held))[0]

    def open(self) -> None:
        self._is_open.set()


async def disconnect(_: Exchange) -> None:
    """A fault that drops the message, and closes its connection."""
    raise ConnectionAbortedError


def once(fault: Fault) -> Fault:
    """A fault for the first message only."""
    left = [fault]

    async def inject(exchange: Exchange) -> None:
        if left:
            await left.pop()(exchange)

    return inject


class Proxy:
    """The faults and the record of any number of addresses."""

    def __init__(self, cleanup: AsyncExitStack) -> None:
        self.request_faults: dict[str, Fault] = {}
        """By the verb of the request."""
        self.response_faults: dict[str, Fault] = {}
        self.after_upgrade: Literal["tunnel", "discard", "close"] = "tunnel"
        """What happens on a connection after the response 101."""
        self.connections: list[Connection] = []
        self.exchanges: list[Exchange] = []
        self.is_forwarding = asyncio.Event()
        self.is_forwarding.set()
        self._cleanup = cleanup

    async def listen(self, nodes: list[Node]) -> str:
        """Returns the URL of a load balancer. It sends new connections to the first of these nodes that has no fault,
        and leaves open connections alone."""

        async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            node = next((node for node in nodes if not node.is_faulty), nodes[0])
            connection = Connection(self, node, reader, writer)
            self.connections.append(connection)
            await connection.run()

        return f"http://127.0.0.1:{await relay.listen(self._cleanup, accept)}"

    def stop_traffic(self) -> None:
        """From now on nothing passes, not even the end of a connection."""
        log("suite", "all traffic stops")
        self.is_forwarding.clear()

    def answered(self, verb: str) -> list[Exchange]:
        return [exchange for exchange in self.exchanges if exchange.verb == verb and exchange.is_answered.is_set()]


class Connection:
    """A connection of a client, and one to a node for it."""

    def __init__(self, proxy: Proxy, node: Node, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.node = node
        self.is_closed = False
        self._proxy, self._from_client, self._to_client = proxy, reader, writer
        self._label = f"connection {len(proxy.connections) + 1} to node {node.number}"
        self._unanswered: list[tuple[wire.Head, Exchange]] = []
        self._by_id: dict[int, Exchange] = {}
        self._delayed: list[asyncio.Task[None]] = []

    async def run(self) -> None:
        with contextlib.suppress(*wire.DISCONNECTED):
            self._from_node, self._to_node = await asyncio.open_connection("127.0.0.1", self.node.port)
            with contextlib.closing(self._to_node):
                await relay.run_until_first_ends(self._forward_requests(), self._forward_responses())
        self.is_closed = True
        await self._proxy.is_forwarding.wait()
        log("proxy", f"{self._label}: closed")

    async def _forward_requests(self) -> None:
        while True:
            head = await wire.read_head(self._from_client)
            exchange = self._begin(head.words[1], head.raw + await wire.read_body(self._from_client, head))
            if fault := self._proxy.request_faults.get(exchange.verb):
                await fault(exchange)
            if exchange.problem:
                await self._answer(exchange, _encode_problem(head, exchange.problem))
                continue
            self._unanswered.append((head, exchange))
            await self._write(self._to_node, exchange.request)
            if exchange.verb == "websocket":
                await exchange.is_answered.wait()
                if exchange.status == 101:
                    await self._forward_request_lists()
                    return

    async def _forward_responses(self) -> None:
        while True:
            head = await wire.read_head(self._from_node)
            # A node can also respond with an error before it has got a request.
            if not self._unanswered:
                return
            request, exchange = self._unanswered.pop(0)
            exchange.status = int(head.words[1])
            is_stream = head.headers.get("content-type", "").startswith("text/event-stream")
            body = b"" if is_stream else await wire.read_body(self._from_node, head)
            if fault := self._proxy.response_faults.get(exchange.verb):
                await fault(exchange)
            problem = exchange.problem
            await self._answer(exchange, _encode_problem(request, problem) if problem else head.raw + body)
            if is_stream:
                async for chunk in wire.read_chunks(self._from_node):
                    await self._write(self._to_client, chunk)
            elif exchange.status == 101:
                await self._forward_response_lists()

    async def _forward_request_lists(self) -> None:
        if self._proxy.after_upgrade == "close":
            return
        async for opcode, payload in wire.read_messages(self._from_client):
            if self._proxy.after_upgrade == "discard":
                continue
            if opcode != wire.TEXT:
                await self._write(self._to_node, wire.encode_frame(opcode, payload, is_masked=True))
                continue
            for item in json.loads(payload):
                if item.get("cancel"):
                    await self._write(self._to_node, _encode_item(item, is_masked=True))
                    continue
                headers = {**item.get("headers", {}), **AUTHORIZATION}
                request = wire.encode_request(item.get("method", "GET"), item["path"], headers, item.get("body"))
                exchange = self._by_id[item["id"]] = self._begin(item["path"], request)
                await self._forward_item(self._proxy.request_faults, exchange, item, self._send_request)

    async def _forward_response_lists(self) -> None:
        async for opcode, payload in wire.read_messages(self._from_node):
            if self._proxy.after_upgrade != "tunnel":
                continue
            if opcode != wire.TEXT:
                await self._write(self._to_client, wire.encode_frame(opcode, payload, is_masked=False))
                continue
            for item in json.loads(payload):
                if "status" not in item:
                    await self._write(self._to_client, _encode_item(item, is_masked=False))
                    continue
                exchange = self._by_id.pop(item["id"])
                exchange.status = item["status"]
                await self._forward_item(self._proxy.response_faults, exchange, item, self._send_response)

    async def _forward_item(
        self,
        faults: dict[str, Fault],
        exchange: Exchange,
        item: Fields,
        send: Callable[[Exchange, Fields], Coroutine[Any, Any, None]],
    ) -> None:
        """Other items of the WebSocket pass one that a fault delays."""

        async def send_after(fault: Fault) -> None:
            try:
                await fault(exchange)
                await send(exchange, item)
            except ConnectionAbortedError:
                self._to_client.close()

        if fault := faults.get(exchange.verb):
            self._delayed.append(asyncio.create_task(send_after(fault)))
        else:
            await send(exchange, item)

    async def _send_request(self, exchange: Exchange, item: Fields) -> None:
        if exchange.problem:
            await self._send_response(exchange, item)
        else:
            await self._write(self._to_node, _encode_item(item, is_masked=True))

    async def _send_response(self, exchange: Exchange, item: Fields) -> None:
        if exchange.problem:
            item = {"id": item["id"], "status": exchange.problem["status"], "body": exchange.problem}
        await self._answer(exchange, _encode_item(item, is_masked=False))

    def _begin(self, path: str, request: bytes) -> Exchange:
        log("proxy", f"{self._label}: {path}")
        exchange = Exchange(path.partition("?")[0].rpartition("/")[2], request, self)
        self._proxy.exchanges.append(exchange)
        return exchange

    async def _answer(self, exchange: Exchange, response: bytes) -> None:
        await self._write(self._to_client, response)
        if not self._to_client.is_closing():
            status = exchange.problem["status"] if exchange.problem else exchange.status
            log("proxy", f"{self._label}: {exchange.verb} {status}")
            exchange.is_answered.set()

    async def _write(self, writer: asyncio.StreamWriter, data: bytes) -> None:
        await self._proxy.is_forwarding.wait()
        if not writer.is_closing():
            writer.write(data)


def _encode_item(item: Fields, *, is_masked: bool) -> bytes:
    return wire.encode_frame(wire.TEXT, json.dumps([item]).encode(), is_masked=is_masked)


def _encode_problem(request: wire.Head, problem: Fields) -> bytes:
    first_line = f"HTTP/1.1 {problem['status']} {problem['title']}"
    if request.headers.get("accept") == "text/plain":
        lines = "".join(f"{name}={value}\n" for name, value in problem.items())
        return wire.encode_message(first_line, {}, "text/plain", lines.encode())
    return wire.encode_message(first_line, {}, "application/problem+json", json.dumps(problem).encode())
