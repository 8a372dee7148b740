"""The servers of one test: Redis, one node of Tenure, or three."""

import asyncio
import contextlib
import re
import subprocess
import tempfile
from collections.abc import Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

import wire
from cluster import API_KEY, AUTHORIZATION, Cluster, Node, reserve_port
from waiting import LIMIT, wait_until

HOST = "127.0.0.1"
PASSWORD = API_KEY
MASTER_NAME = "tenure"

Storage = Literal["log", "sqlite"]
STORAGES: tuple[Storage, ...] = ("log", "sqlite")


@dataclass
class Redis:
    """A process of `redis-server`."""

    port: int


@dataclass
class Tenure:
    """The nodes of one Tenure service. `cluster` has their faults, and the requests of native clients."""

    cluster: Cluster
    ports: dict[Node, int]
    """The Redis port of each node."""

    @property
    def node(self) -> Node:
        """The only node, or a follower."""
        return self.cluster.nodes[0]

    @property
    def port(self) -> int:
        return self.ports[self.node]

    async def metric(self, name: str) -> float:
        """The sum over all its labels, at `node`."""
        _, text = await wire.send(self.node.port, wire.encode_request("GET", "/metrics", AUTHORIZATION, None), LIMIT)
        return sum(map(float, re.findall(rf"^{name}(?:{{.*}})? (\S+)$", text.decode(), re.MULTILINE)))

    async def wait_for_events(self, name: str, count: int) -> list[str]:
        """The lines with this event in the log of `node`, when there are at least so many."""

        def find() -> list[str] | None:
            lines = [line for line in self.node.log.read_text().splitlines() if f'"event":"{name}"' in line]
            return lines if len(lines) >= count else None

        return await wait_until(f"the log has {count} of {name}", find)


class Servers:
    """Starts servers on free ports. All have the password `PASSWORD`."""

    def __init__(self, cleanup: AsyncExitStack, directory: Path) -> None:
        self.cleanup, self.directory = cleanup, directory

    async def redis(self) -> Redis:
        port = reserve_port(self.cleanup)
        command = ["redis-server", "--bind", HOST, "--port", str(port), "--requirepass", PASSWORD, "--save", ""]
        process = self.cleanup.enter_context(subprocess.Popen(command, cwd=self.directory, stdout=subprocess.DEVNULL))
        self.cleanup.callback(process.kill)
        await wait_until("redis-server listens", lambda: is_listening(port))
        return Redis(port)

    async def tenure(self, storage: Storage = "log", arguments: Sequence[str] = (), config: str = "") -> Tenure:
        """One node. `config` is the text of its configuration file."""
        tenure = self.prepare(1, arguments, config)
        if storage == "sqlite":
            tenure.node.arguments[0] = "--store=sqlite:locks.db"
        await tenure.cluster.start()
        return tenure

    async def three_nodes(self, is_relayed: bool = False, storage: Storage = "log") -> Tenure:
        """Each is a Sentinel for `MASTER_NAME`. The leader is the last. Only relayed nodes can be cut off."""
        tenure = self.prepare(3, [f"--redis-sentinel={MASTER_NAME}"])
        if storage == "sqlite":
            settings = {node: node.arguments[1:] for node in tenure.ports}
            tenure.cluster.share_database()
            for node, arguments in settings.items():
                node.arguments += arguments
        if is_relayed:
            await tenure.cluster.relay_traffic()
        await tenure.cluster.start()
        return tenure

    def prepare(self, size: int, arguments: Sequence[str] = (), config: str = "") -> Tenure:
        """Nodes that are not started yet."""
        directory = Path(tempfile.mkdtemp(dir=self.directory))
        (directory / "tenure.toml").write_text(config)
        cluster = Cluster(self.cleanup, directory, size)
        ports = {node: reserve_port(self.cleanup) for node in cluster.nodes}
        for node, port in ports.items():
            node.arguments += ["--config=tenure.toml", f"--redis-listen={HOST}:{port}", *arguments]
        return Tenure(cluster, ports)


async def wait_until_not_ready(node: Node) -> None:
    async def is_not_ready() -> bool:
        return not await node.is_ready()

    await wait_until(f"node {node.number} is not ready", is_not_ready)


async def is_listening(port: int) -> bool:
    with contextlib.suppress(ConnectionRefusedError):
        _, writer = await asyncio.open_connection(HOST, port)
        writer.close()
        return True
    return False
