"""The servers of one test: Redis, one node of Tenure, or several."""

import asyncio
import contextlib
import re
import tempfile
from collections.abc import Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Literal

from harness import relay, wire
from harness.cluster import AUTHORIZATION, SQLITE, Cluster, Node
from harness.databases import Postgres, Redis
from harness.processes import HOST, reserve_port
from harness.servers import KEY
from harness.waiting import LIMIT, wait_until

PASSWORD = KEY
MASTER_NAME = "tenure"

Storage = Literal["log", "sqlite", "postgres"]
STORAGES: tuple[Storage, ...] = ("log", "sqlite")
Setup = Literal["log", "postgres"]
"""Three nodes, or two servers over PostgreSQL."""
SETUPS: tuple[Setup, ...] = ("log", "postgres")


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

    def redis(self) -> Redis:
        return Redis(self.cleanup, "--requirepass", PASSWORD)

    async def tenure(self, storage: Storage = "log", arguments: Sequence[str] = (), config: str = "") -> Tenure:
        """One node. `config` is the text of its configuration file."""
        tenure = self.prepare(1, arguments, config)
        self.choose_storage(tenure, storage)
        await tenure.cluster.start()
        return tenure

    async def three_nodes(self, is_relayed: bool = False, storage: Storage = "log") -> Tenure:
        """Each is a Sentinel for `MASTER_NAME`. The leader is the last. Only relayed nodes can be cut off."""
        return await self._sentinels(3, storage, is_relayed)

    async def two_servers(self, is_relayed: bool = False) -> Tenure:
        """Sentinels over one PostgreSQL. A relayed server that is cut off reaches it only when it has recovered."""
        return await self._sentinels(2, "postgres", is_relayed)

    async def several(self, setup: Setup, is_relayed: bool = False) -> Tenure:
        return await (self.three_nodes(is_relayed) if setup == "log" else self.two_servers(is_relayed))

    async def relayed_port(self, tenure: Tenure, node: Node) -> int:
        """A way to the Redis port of a node on which `hold_back` also delays the traffic of clients."""
        return await relay.listen(self.cleanup, partial(relay.forward, tenure.ports[node], lambda: node.is_held_back))

    def prepare(self, size: int, arguments: Sequence[str] = (), config: str = "") -> Tenure:
        """Nodes that are not started yet."""
        directory = Path(tempfile.mkdtemp(dir=self.directory))
        (directory / "tenure.toml").write_text(config)
        cluster = Cluster(self.cleanup, directory, size)
        ports = {node: reserve_port(self.cleanup) for node in cluster.nodes}
        for node, port in ports.items():
            node.arguments += ["--config=tenure.toml", f"--redis-listen={HOST}:{port}", *arguments]
        return Tenure(cluster, ports)

    def choose_storage(self, tenure: Tenure, storage: Storage) -> None:
        """Before the start."""
        if storage != "log":
            tenure.cluster.share_database(SQLITE if storage == "sqlite" else Postgres(self.cleanup).url)

    async def _sentinels(self, size: int, storage: Storage, is_relayed: bool) -> Tenure:
        tenure = self.prepare(size, [f"--redis-sentinel={MASTER_NAME}"])
        if not is_relayed:
            self.choose_storage(tenure, storage)
        elif storage == "postgres":
            database = Postgres(self.cleanup)
            tenure.cluster.share_database(*[await self._relay_database(node, database) for node in tenure.ports])
        else:
            assert storage == "log", "SQLite has no traffic"
            await tenure.cluster.relay_traffic()
        await tenure.cluster.start()
        return tenure

    async def _relay_database(self, node: Node, database: Postgres) -> str:
        node.is_relayed = True
        forward = partial(
            relay.forward, database.port, lambda: node.is_held_back or node.is_cut_off, delay=lambda: node.delay
        )
        return database.url.replace(f":{database.port}/", f":{await relay.listen(self.cleanup, forward)}/")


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
