"""What one test starts. Each test has nodes of its own, so tests can run at the same time."""

import asyncio
import tempfile
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any, TypeVar

from database import RelayedPostgres
from driver import Driver, Program
from harness.cluster import SQLITE, Cluster, Node
from proxy import Proxy

T = TypeVar("T")


class Fixture:
    database: RelayedPostgres
    """Only with `has_postgres`."""

    def __init__(self, cleanup: AsyncExitStack, cluster: Cluster, command: Sequence[str]) -> None:
        self.cluster, self.proxy = cluster, Proxy(cleanup)
        self._cleanup, self._command = cleanup, command

    async def list_of_addresses(self, nodes: Sequence[Node] = ()) -> str:
        """`TENURE_URL` with an address of the proxy for each node. By default a follower is the first."""
        return ",".join([await self.proxy.listen([node]) for node in nodes or self.cluster.nodes])

    async def one_address(self) -> str:
        """`TENURE_URL` with a load balancer, which uses the first node, a follower, until that has a fault."""
        return await self.proxy.listen(self.cluster.nodes)

    def addresses_without_proxy(self) -> str:
        return ",".join(node.url for node in self.cluster.nodes)

    async def start_driver(self, ttl: float, url: str | None = None, **settings: str) -> Driver:
        url = url or await self.list_of_addresses()
        return Driver(await self.start_program([], {"TENURE_URL": url, "TENURE_TTL": f"{ttl:g}", **settings}))

    async def start_program(self, arguments: Sequence[str], settings: Mapping[str, str]) -> Program:
        return await Program.start(self._cleanup, [*self._command, *arguments], settings)

    def start_task(self, work: Coroutine[Any, Any, T]) -> "asyncio.Task[T]":
        task = asyncio.create_task(work)
        self._cleanup.callback(task.cancel)
        return task


def run(
    test: Callable[[Fixture], Awaitable[None]],
    command: Sequence[str],
    nodes: int = 3,
    is_relayed: bool = False,
    has_database: bool = False,
    has_postgres: bool = False,
) -> None:
    """Runs a test of the program with this command. Only relayed nodes can be cut off."""

    async def start_and_test() -> None:
        async with AsyncExitStack() as cleanup:
            directory = cleanup.enter_context(tempfile.TemporaryDirectory(prefix="tenure-conformance-"))
            cluster = Cluster(cleanup, Path(directory), nodes)
            fixture = Fixture(cleanup, cluster, command)
            if is_relayed:
                await cluster.relay_traffic()
            if has_database:
                cluster.share_database(SQLITE)
            if has_postgres:
                fixture.database = RelayedPostgres(cleanup)
                cluster.share_database(await fixture.database.listen())
            await cluster.start()
            await test(fixture)

    asyncio.run(start_and_test())
