"""A proxy between clients and nodes that injects faults into single requests and responses.

It reads HTTP/1.1, and the lists of requests on a WebSocket. Both become an `Exchange`, so that a scenario does not
depend on the transport of its client.
"""

import asyncio
import contextlib
import json
import re
import ssl
from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack
from typing import Any, Literal

import lines
from exchange import Exchange, Response
from faults import Fault
from harness import relay, wire
from harness.cluster import AUTHORIZATION, Fields, Node
from harness.waiting import log

LOGGED_CHARACTERS_MAX = 300


class Proxy:
    """The faults and the record of any number of addresses."""

    def __init__(self, cleanup: AsyncExitStack) -> None:
        self.request_faults: dict[str, Fault] = {}
        """By the verb of the request."""
        self.response_faults: dict[str, Fault] = {}
        self.response_to_all: Response | None = None
        self.removes_upgrade = False
        self.after_upgrade: Literal["tunnel", "discard", "close"] = "tunnel"
        """What happens on a connection after the response 101."""
        self.tls: ssl.SSLContext | None = None
        """For new connections."""
        self.connections: list[Connection] = []
        self.exchanges: list[Exchange] = []
        self.is_forwarding = asyncio.Event()
        self.is_forwarding.set()
        self._cleanup = cleanup

    async def listen(self, nodes: list[Node]) -> str:
        """Returns the URL of a load balancer. It sends new connections to the first of these nodes that has no fault,
        and leaves open connections alone."""
        return await self._listen(lambda: [next((node for node in nodes if not node.is_faulty), nodes[0])])

    async def listen_round_robin(self, nodes: list[Node]) -> str:
        """Returns the URL of a load balancer that sends each request to another node than the last with its verb."""
        self.removes_upgrade = True
        return await self._listen(lambda: nodes)

    def stop_traffic(self) -> None:
        """From now on nothing passes, not even the end of a connection."""
        log("suite", "all traffic stops")
        self.is_forwarding.clear()

    def silence_connections(self) -> None:
        """Those that are open. New ones work."""
        for connection in self.connections:
            connection.silence()

    def close_connections(self) -> None:
        log("suite", "all connections are closed")
        for connection in self.connections:
            connection.close()

    def count_open_connections(self) -> int:
        return sum(not connection.is_closed for connection in self.connections)

    def received(self, verb: str) -> list[Exchange]:
        return [exchange for exchange in self.exchanges if exchange.verb == verb]

    def answered(self, verb: str) -> list[Exchange]:
        return [exchange for exchange in self.received(verb) if exchange.is_answered.is_set()]

    async def _listen(self, choose_nodes: Callable[[], list[Node]]) -> str:
        async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            if tls := self.tls:
                await writer.start_tls(tls)
                # The scenario has replaced the certificates during the handshake.
                if tls is not self.tls:
                    return
            connection = Connection(self, choose_nodes(), reader, writer)
            self.connections.append(connection)
            await connection.run()

        return f"{'https' if self.tls else 'http'}://127.0.0.1:{await relay.listen(self._cleanup, accept)}"


class Connection:
    """A connection of a client, and one to each node that gets its requests."""

    def __init__(
        self, proxy: Proxy, nodes: list[Node], reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        self.is_closed = False
        self._proxy, self._nodes, self._from_client, self._to_client = proxy, nodes, reader, writer
        self._number = len(proxy.connections) + 1
        self._is_passing = asyncio.Event()
        self._is_passing.set()
        self._to_nodes: dict[Node, asyncio.StreamWriter] = {}
        self._unanswered: list[Exchange] = []
        self._by_id: dict[int, Exchange] = {}
        self._delayed: list[asyncio.Task[None]] = []

    async def run(self) -> None:
        with contextlib.suppress(*wire.DISCONNECTED), contextlib.ExitStack() as opened:
            readers = []
            for node in self._nodes:
                reader, self._to_nodes[node] = await asyncio.open_connection("127.0.0.1", node.port)
                opened.callback(self._to_nodes[node].close)
                readers.append(reader)
            with contextlib.suppress(*wire.DISCONNECTED):
                await relay.run_until_first_ends(self._forward_requests(), *map(self._forward_responses, readers))
            await self._is_passing.wait()
        self.is_closed = True
        await self._proxy.is_forwarding.wait()
        self._log("closed")

    def silence(self) -> None:
        """Nothing passes any more, not even its end, as after a firewall has forgotten it."""
        self._log("falls silent")
        self._is_passing.clear()

    def close(self) -> None:
        if not self._to_client.is_closing():
            self._to_client.transport.abort()

    async def _forward_requests(self) -> None:
        while True:
            head = await wire.read_head(self._from_client)
            body = await wire.read_body(self._from_client, head)
            raw = re.sub(rb"(?i)\r\nupgrade:[^\r]*", b"", head.raw) if self._proxy.removes_upgrade else head.raw
            exchange = self._begin(head.words[1], wire.parse_object(head, body), raw + body)
            exchange.replacement = self._proxy.response_to_all
            if fault := self._proxy.request_faults.get(exchange.verb):
                await fault(exchange)
            if exchange.replacement:
                await self._answer(exchange, exchange.replacement.encode())
                continue
            self._unanswered.append(exchange)
            await self._write(self._to_nodes[exchange.node], lines.request_for_json(exchange))
            if exchange.verb == "websocket":
                await exchange.is_answered.wait()
                if exchange.status == 101:
                    await self._forward_request_lists(self._to_nodes[exchange.node])
                    return

    async def _forward_responses(self, from_node: asyncio.StreamReader) -> None:
        while True:
            head = await wire.read_head(from_node)
            # A node can also respond with an error before it has got a request.
            if not self._unanswered:
                return
            exchange = self._unanswered.pop(0)
            is_stream = head.headers.get("content-type", "").startswith("text/event-stream")
            body = b"" if is_stream else await wire.read_body(from_node, head)
            exchange.status, exchange.response = int(head.words[1]), wire.parse_object(head, body)
            if fault := self._proxy.response_faults.get(exchange.verb):
                await fault(exchange)
            await self._answer(exchange, exchange.replacement.encode() if exchange.replacement else head.raw + body)
            if is_stream:
                async for chunk in wire.read_chunks(from_node):
                    await self._write(self._to_client, chunk)
            elif exchange.status == 101:
                await self._forward_response_lists(from_node)

    async def _forward_request_lists(self, to_node: asyncio.StreamWriter) -> None:
        if self._proxy.after_upgrade == "close":
            return
        async for opcode, payload in wire.read_messages(self._from_client):
            if self._proxy.after_upgrade == "discard":
                continue
            if opcode != wire.TEXT:
                await self._write(to_node, wire.encode_frame(opcode, payload, is_masked=True))
                continue
            for item in json.loads(payload):
                if item.get("cancel"):
                    await self._write(to_node, _encode_item(item, is_masked=True))
                    continue
                headers = {**item.get("headers", {}), **AUTHORIZATION}
                request = wire.encode_request(item.get("method", "GET"), item["path"], headers, item.get("body"))
                exchange = self._by_id[item["id"]] = self._begin(item["path"], item.get("body") or {}, request)
                await self._forward_item(self._proxy.request_faults, exchange, item, self._send_request)

    async def _forward_response_lists(self, from_node: asyncio.StreamReader) -> None:
        async for opcode, payload in wire.read_messages(from_node):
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
                exchange.status, exchange.response = item["status"], item.get("body") or {}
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
        if exchange.replacement:
            await self._send_response(exchange, item)
        else:
            await self._write(self._to_nodes[exchange.node], _encode_item(item, is_masked=True))

    async def _send_response(self, exchange: Exchange, item: Fields) -> None:
        if replacement := exchange.replacement:
            item = {"id": item["id"], "status": replacement.status, "body": json.loads(replacement.content)}
        await self._answer(exchange, _encode_item(item, is_masked=False))

    def _begin(self, path: str, body: Fields, request: bytes) -> Exchange:
        exchange = Exchange(path, body, request, self._nodes[0], self._number)
        if len(self._nodes) > 1:
            exchange.node = self._nodes[len(self._proxy.received(exchange.verb)) % len(self._nodes)]
        shown = {name: value for name, value in body.items() if name != "session"}
        self._log(f"to node {exchange.node.number}: {path} {shown}")
        self._proxy.exchanges.append(exchange)
        return exchange

    async def _answer(self, exchange: Exchange, response: bytes) -> None:
        await self._write(self._to_client, lines.convert(exchange, response))
        if self._to_client.is_closing():
            return
        exchange.is_answered.set()
        if replacement := exchange.replacement:
            self._log(f"{exchange.verb}, replaced: {replacement.status} {replacement.content}")
            if replacement.is_cut:
                raise ConnectionAbortedError
        else:
            self._log(f"{exchange.verb} {exchange.status} {exchange.response}")

    def _log(self, text: str) -> None:
        log("proxy", f"connection {self._number}: {text[:LOGGED_CHARACTERS_MAX]}")

    async def _write(self, writer: asyncio.StreamWriter, data: bytes) -> None:
        await self._proxy.is_forwarding.wait()
        await self._is_passing.wait()
        if not writer.is_closing():
            writer.write(data)


def _encode_item(item: Fields, *, is_masked: bool) -> bytes:
    return wire.encode_frame(wire.TEXT, json.dumps([item]).encode(), is_masked=is_masked)
