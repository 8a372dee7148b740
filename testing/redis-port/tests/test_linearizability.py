"""Histories of Redis clients while each node is stalled in turn. The model is `linearizability/redis_key.go`."""

import asyncio
import contextlib
import json
import random
import subprocess
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest

import lua
from cluster import ROOT, Node
from resp import CLOSED, NOT_EXECUTED, OK, AnyError, Client, Command, evaluation
from servers import PASSWORD, Servers, Storage, Tenure
from waiting import wait_until

CLIENTS, CLIENTS_OF_A_KEY = 16, 2
TTL_MILLISECONDS = 3_600_000
MISSING, ANY = "", "*"
# In seconds.
REPLY_TIMEOUT, PAUSE_MAX = 0.4, 0.1
SHORT_STALLS, ALL_STALLS = [1.5], [0.5, 1, 2, 3, 5]


def microseconds() -> int:
    return time.monotonic_ns() // 1000


class Worker:
    """Always uses the same value. After a timeout it disconnects, and repeats its command at another node."""

    def __init__(self, tenure: Tenure, key: str, number: int, generator: random.Random) -> None:
        self.calls: list[dict[str, object]] = []
        self.replies = 0
        self.is_stopping = False
        self._tenure, self._key, self._number, self._generator = tenure, key, number, generator
        self._connections: dict[Node, Client] = {}
        self._avoided: Node | None = None

    async def run(self) -> None:
        try:
            while not self.is_stopping:
                await self._cycle(self._key, f"client-{self._number}")
        finally:
            for connection in self._connections.values():
                connection.close()

    async def _cycle(self, key: str, value: str) -> None:
        await self._swap(f"SET {key} {value} NX PX {TTL_MILLISECONDS}", MISSING, value)
        if await self._repeat(f"GET {key}", {"Get": {"RedisKey": key}}) != value:
            return
        if self._generator.random() < 0.3:
            await self._swap(evaluation(lua.EXTEND, key, value, TTL_MILLISECONDS), value, value)
        if self._generator.random() < 0.3:
            await self._swap(f"SET {key} {value}+ IFEQ {value} PX {TTL_MILLISECONDS}", value, f"{value}+")
            value += "+"
        if self._generator.random() < 0.3:
            await self._swap(f"DEL {key}", ANY, MISSING)
        else:
            await self._swap(evaluation(lua.RELEASE, key, value), value, MISSING)

    async def _swap(self, command: Command, before: str, after: str) -> None:
        await self._repeat(command, {"Swap": {"RedisKey": self._key, "From": before, "To": after}})

    async def _repeat(self, command: Command, operation: dict[str, object]) -> Any:
        while not self.is_stopping:
            # Real time: clients work for random times, so that a stall meets them in each state.
            await asyncio.sleep(self._generator.uniform(0, PAUSE_MAX))
            node = self._generator.choice([node for node in self._tenure.ports if node is not self._avoided])
            if node not in self._connections:
                self._connections[node] = await Client.open(self._tenure.ports[node])
                if await self._send(node, ("AUTH", PASSWORD)) != OK:
                    continue
            call = {"client": self._number, "node": node.number, "operation": operation, "sent": microseconds()}
            reply = await self._send(node, command)
            answer = answer_of(operation, reply)
            self.calls.append({**call, "ended": microseconds(), "answer": answer})
            if answer not in ("Unknown", "Unavailable"):
                self.replies += 1
                return reply
        return None

    async def _send(self, node: Node, command: Command) -> Any:
        connection = self._connections[node]
        connection.send(command)
        receiving = asyncio.create_task(connection.receive())
        await asyncio.wait([receiving], timeout=REPLY_TIMEOUT)
        # Without a stall it waits on, or it would get no reply on a busy machine.
        while not receiving.done() and not any(node.is_faulty for node in self._tenure.ports):
            await asyncio.wait([receiving], timeout=REPLY_TIMEOUT)
        if not receiving.done():
            connection.close()
        reply = await receiving
        if connection.writer.is_closing() or reply in (CLOSED, NOT_EXECUTED):
            self._connections.pop(node).close()
            self._avoided = node
            with contextlib.suppress(OSError):
                await connection.writer.wait_closed()
            return NOT_EXECUTED if reply == NOT_EXECUTED else CLOSED
        return reply


def answer_of(operation: dict[str, object], reply: object) -> object:
    if reply == CLOSED:
        return "Unknown"
    if reply in (NOT_EXECUTED, AnyError("TRYAGAIN"), AnyError("ERR", "format version")):
        return "Unavailable"
    if "Get" in operation:
        return {"Found": {"Text": reply or MISSING}}
    return {OK: "Done", 1: "Done", None: "Refused", 0: "Refused"}[reply]


async def wait_for_replies(workers: Iterable[Worker], count: int) -> None:
    targets = {worker: worker.replies + count for worker in workers}
    await wait_until("each client gets replies", lambda: all(it.replies >= target for it, target in targets.items()))


async def record(tenure: Tenure, node: Node, stall: float, generator: random.Random) -> list[dict[str, object]]:
    keys = [f"{node.number}-{stall}-{number // CLIENTS_OF_A_KEY}" for number in range(CLIENTS)]
    workers = [Worker(tenure, key, number, generator) for number, key in enumerate(keys)]
    async with asyncio.TaskGroup() as tasks:
        for worker in workers:
            tasks.create_task(worker.run())
        await wait_for_replies(workers, 6)
        event = {"at": microseconds(), "event": f"node {node.number} stalls for {stall} s"}
        node.silence()
        # Real time: the length of the stall is the subject.
        await asyncio.sleep(stall)
        node.recover()
        await wait_until("the node is ready", node.is_ready)
        await wait_for_replies(workers, 6)
        for worker in workers:
            worker.is_stopping = True
    return [event, *(call for worker in workers for call in worker.calls)]


@pytest.fixture(scope="module")
def checker(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("checker") / "linearizability"
    subprocess.run(["go", "build", "-buildvcs=false", "-o", path], cwd=ROOT / "testing/linearizability", check=True)
    return path


# `test_stalls.py` has the single cases on the log.
@pytest.mark.parametrize("storage", ["sqlite", pytest.param("log", marks=pytest.mark.all_libraries)])
async def test_history_is_linearizable_while_each_node_stalls(
    servers: Servers, storage: Storage, generator: random.Random, checker: Path, pytestconfig: pytest.Config
) -> None:
    tenure = await servers.three_nodes(storage=storage)
    lines = []
    for stall in ALL_STALLS if pytestconfig.getoption("--all-libraries") else SHORT_STALLS:
        for node in tenure.cluster.nodes:
            lines += await record(tenure, node, stall, generator)
    history = servers.directory / "history.json"
    history.write_text("\n".join(map(json.dumps, lines)))
    print(f"{history}: {len(lines)} lines, {sum(line.get('answer') == 'Unknown' for line in lines)} without a reply")
    assert await (await asyncio.create_subprocess_exec(checker, history)).wait() == 0
