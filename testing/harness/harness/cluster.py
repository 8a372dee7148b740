"""Real nodes, their faults, and the requests of an operator and of a second client."""

import asyncio
import contextlib
import itertools
import json
import os
import secrets
import signal
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from typing import Any

from harness import relay, wire
from harness.servers import KEY, Server, spawn_cluster
from harness.waiting import LIMIT, log, wait_until

AUTHORIZATION = {"authorization": f"Bearer {KEY}"}
SQLITE = "sqlite:locks.db"
# Seconds after which a request of the suite is sent again.
RESPONSE_MAX = 10.0

Fields = dict[str, Any]


class Node(Server):
    """A server that can have faults."""

    def __init__(self, cleanup: AsyncExitStack, directory: Path, number: int) -> None:
        super().__init__(cleanup, directory)
        self.number = number
        self.is_faulty = False
        self.is_relayed = False
        self.is_cut_off = False
        self.is_held_back = False
        self.delay = 0.0

    def spawn(self) -> None:
        super().spawn()
        self.is_faulty = False

    def kill(self) -> None:
        self._begin_fault("is killed")
        self.stop()

    def silence(self) -> None:
        """Its connections stay open and new ones are accepted, but nothing is answered."""
        self._begin_fault("is silent")
        self.process.send_signal(signal.SIGSTOP)
        # Its threads can run for a moment after the signal.
        os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def cut_off(self) -> None:
        """Clients reach it, but its traffic with other nodes is lost."""
        self._begin_network_fault("is cut off")
        self.is_cut_off = True

    def hold_back(self) -> None:
        """Its relayed traffic arrives when it recovers, as TCP delivers it after a loss of packets."""
        self._begin_network_fault("has its traffic held back")
        self.is_held_back = True

    def slow_down(self, delay: float) -> None:
        """Its relayed traffic takes at least so many seconds in each direction."""
        self._begin_network_fault("is slow")
        self.delay = delay

    def recover(self) -> None:
        """Ends the silence, or the loss or delay of its traffic."""
        log("suite", f"node {self.number} recovers")
        self.process.send_signal(signal.SIGCONT)
        self.is_faulty = self.is_cut_off = self.is_held_back = False
        self.delay = 0

    def print_events(self) -> None:
        events = [line for line in self.log.read_text().splitlines() if line.startswith("{")]
        print(f"--- node {self.number}", *events[-10:], sep="\n")

    async def is_ready(self) -> bool:
        if self.process.poll() is not None:
            raise RuntimeError(f"node {self.number} has ended: {self.log.read_text().splitlines()[-1:]}")
        try:
            status, _ = await wire.send(self.port, wire.encode_request("GET", "/readyz", {}, None), RESPONSE_MAX)
        except (*wire.DISCONNECTED, asyncio.TimeoutError):
            return False
        return status == 200

    def has_socket(self, inode: int) -> bool:
        if self.process.poll() is not None:
            return False
        for descriptor in Path(f"/proc/{self.process.pid}/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):
                if os.readlink(descriptor) == f"socket:[{inode}]":
                    return True
        return False

    def _begin_network_fault(self, fault: str) -> None:
        if not self.is_relayed:
            raise RuntimeError("the test needs `is_relayed=True`")
        self._begin_fault(fault)

    def _begin_fault(self, fault: str) -> None:
        log("suite", f"node {self.number} {fault}")
        self.is_faulty = True


class Cluster:
    """The nodes of one test."""

    def __init__(self, cleanup: AsyncExitStack, directory: Path, size: int) -> None:
        self.nodes = [Node(cleanup, directory, number) for number in range(1, size + 1)]
        """After the start, the leader is the last."""
        self.directory = directory
        self._cleanup = cleanup
        self._relay_ports: list[int] = []
        self._has_peers = size > 1

    async def relay_traffic(self) -> None:
        """Before the start: lets the traffic between the nodes pass through this process, which can then cut one off
        without privileges."""
        for node in self.nodes:
            self._relay_ports.append(await relay.listen(self._cleanup, partial(self._forward, node)))
            node.is_relayed = True

    def share_database(self, *urls: str) -> None:
        """Before the start: makes the nodes separate servers over a database, with one URL for all or one for each."""
        self._has_peers = False
        for node, url in zip(self.nodes, itertools.cycle(urls)):
            node.arguments.append(f"--store={url}")

    async def start(self) -> None:
        if self._has_peers:
            spawn_cluster(self.nodes, self._relay_ports)
        else:
            for node in self.nodes:
                node.spawn()
        for node in self.nodes:
            self._cleanup.callback(node.print_events)
        for node in self.nodes:
            await wait_until(f"node {node.number} is ready", node.is_ready)
        leader = await self.leader()
        self.nodes.sort(key=lambda node: node is leader)

    async def leader(self) -> Node:
        if not self._has_peers:
            return self.nodes[0]
        number = await wait_until("all nodes vote", self._find_leader)
        return next(node for node in self.nodes if node.number == number)

    async def restart(self, outage: float) -> None:
        """Kills all nodes, and starts them again after so many seconds."""
        for node in self.nodes:
            node.kill()
        # Real time: the length of the outage is the subject.
        await asyncio.sleep(outage)
        for node in self.nodes:
            node.spawn()

    async def call(self, method: str, path: str, body: Fields | None = None) -> Fields:
        """Sends a request to a node without a fault, again until the response is final. It must be a success."""
        request = wire.encode_request(method, path, AUTHORIZATION, body)

        async def attempt() -> tuple[int, Fields] | None:
            for node in (node for node in self.nodes if not node.is_faulty):
                with contextlib.suppress(*wire.DISCONNECTED, asyncio.TimeoutError):
                    status, content = await wire.send(node.port, request, RESPONSE_MAX)
                    if status < 500:
                        fields = json.loads(content)
                        return None if fields.get("code") == "waiting" else (status, fields)
            return None

        status, fields = await wait_until(f"the final response to {method} {path}", attempt)
        if status >= 300:
            raise RuntimeError(f"{method} {path}: {fields}")
        return fields

    async def acquire(self, name: str) -> Fields:
        """Waits for a lock as a second client, without a session."""
        body = {"ttl": 600, "wait": 600, "hold": RESPONSE_MAX / 2, "request_id": secrets.token_hex(8)}
        return await self.call("POST", f"/v1/locks/{name}/acquire", body)

    async def release(self, grant: Fields) -> None:
        await self.call("POST", "/v1/release", {"lease": grant["lease"]})

    async def break_lock(self, name: str) -> None:
        await self.call("POST", f"/v1/locks/{name}/break", {"any": True, "reason": "test"})

    async def recall(self, name: str) -> None:
        await self.call("POST", f"/v1/locks/{name}/recall", {"within": 300, "reason": "test"})

    async def sessions(self) -> list[Fields]:
        return list((await self.call("GET", "/v1/sessions"))["sessions"])

    async def view(self, name: str) -> Fields:
        return await self.call("GET", f"/v1/locks/{name}")

    async def tokens(self, name: str) -> list[int]:
        """Those of the holders."""
        return [holder["token"] for holder in (await self.view(name))["holders"]]

    async def outcomes(self, name: str) -> list[str]:
        """Those of the runs of a job, newest first."""
        return [run["outcome"] for run in (await self.call("GET", f"/v1/jobs/{name}"))["runs"]]

    async def wait_for_queue(self, name: str, length: int, limit: float = LIMIT) -> None:
        async def has_length() -> bool:
            return bool((await self.view(name))["queue_length"] == length)

        await wait_until(f"the queue has {length} waiters", has_length, limit)

    async def wait_until_free(self, name: str, limit: float = LIMIT) -> None:
        async def is_free() -> bool:
            return not await self.tokens(name)

        await wait_until("the lock is free", is_free, limit)

    async def _find_leader(self) -> int | None:
        status = await self.call("GET", "/v1/cluster")
        voters = [member for member in status["members"] if member["role"] != "learner"]
        return status["leader"] if len(voters) == len(self.nodes) and not status["changing"] else None

    async def _forward(self, callee: Node, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # The traffic is encrypted, so only the socket shows which node calls.
        inode = relay.inode_of_other_end(writer)
        caller = next((node for node in self.nodes if node.has_socket(inode)), None)

        def is_cut() -> bool:
            return any(node is callee or node is caller for node in self.nodes if node.is_cut_off)

        def is_held_back() -> bool:
            return any(node is callee or node is caller for node in self.nodes if node.is_held_back)

        def delay() -> float:
            return max(node.delay for node in (callee, caller) if node)

        await relay.forward(callee.peer_port, is_held_back, reader, writer, is_cut, delay=delay)
