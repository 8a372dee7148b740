"""Contending clients while nodes are killed, paused and cut off."""

import asyncio
import contextlib
import random
from collections.abc import AsyncIterator, Callable, Sequence

import pytest

import lua
from contention import ANCHOR, Contention
from harness.cluster import Node
from harness.databases import Postgres
from harness.waiting import wait_until
from resp import evaluation, repeat_until_answered
from servers import Servers, Tenure

KINDS_OF_CLIENTS = 4


@contextlib.asynccontextmanager
async def contend(servers: Servers, services: Sequence[Tenure], generator: random.Random) -> AsyncIterator[Contention]:
    acquire = evaluation(lua.ACQUIRE_OR_REENTER, ANCHOR, ANCHOR, 3_600_000)
    for tenure in services:
        assert await repeat_until_answered(servers, tenure.port, acquire) == 1
    redis_ports = [port for tenure in services for port in tenure.ports.values()]
    http_ports = [node.port for tenure in services for node in tenure.ports]
    contention = Contention(redis_ports, http_ports, generator)
    async with asyncio.TaskGroup() as tasks:
        clients = tasks.create_task(contention.run())
        yield contention
        clients.cancel()


async def wait_for_holds(contention: Contention, count: int) -> None:
    target = len(contention.holds) + count
    await wait_until(f"clients get {count} more locks", lambda: len(contention.holds) >= target)


async def assert_is_correct(contention: Contention) -> None:
    await wait_until("each kind of client gets a lock", lambda: len(contention.holds_by_client()) == KINDS_OF_CLIENTS)
    print(contention.holds_by_client())
    assert contention.violations() == []


@pytest.mark.parametrize("fault", [Node.kill, Node.silence, Node.cut_off], ids=lambda fault: fault.__name__)
async def test_lock_has_one_holder_while_nodes_fail(
    servers: Servers, generator: random.Random, fault: Callable[[Node], None]
) -> None:
    tenure = await servers.three_nodes(is_relayed=fault is Node.cut_off)
    cluster = tenure.cluster
    async with contend(servers, [tenure], generator) as contention:
        for is_leader in [True, False, True]:
            await wait_for_holds(contention, 5)
            leader = await cluster.leader()
            node = generator.choice([node for node in cluster.nodes if (node is leader) == is_leader])
            fault(node)
            await wait_for_holds(contention, 8)
            if fault is Node.kill:
                node.spawn()
            else:
                node.recover()
            await wait_until(f"node {node.number} is ready", node.is_ready)
        await wait_for_holds(contention, 5)
        await assert_is_correct(contention)


async def test_lock_has_one_holder_while_the_only_node_restarts(
    servers: Servers, tenure: Tenure, generator: random.Random
) -> None:
    async with contend(servers, [tenure], generator) as contention:
        for _ in range(2):
            await wait_for_holds(contention, 15)
            await tenure.cluster.restart(0)
        await wait_for_holds(contention, 15)
        await assert_is_correct(contention)


# On busy processors, two servers wait so long for one SQLite file that most replies come too late.
@pytest.mark.parametrize("database", ["postgres", pytest.param("sqlite", marks=pytest.mark.all_libraries)])
async def test_lock_has_one_holder_at_two_servers_over_one_database(
    servers: Servers, generator: random.Random, database: str
) -> None:
    services = [servers.prepare(1), servers.prepare(1)]
    url = Postgres(servers.cleanup).url if database == "postgres" else f"sqlite:{servers.directory}/locks.db"
    for tenure in services:
        tenure.cluster.share_database(url)
        await tenure.cluster.start()
    async with contend(servers, services, generator) as contention:
        await wait_for_holds(contention, 20)
        await generator.choice(services).cluster.restart(0)
        await wait_for_holds(contention, 20)
        await assert_is_correct(contention)


async def test_check_finds_each_violation_on_nodes_that_share_nothing(
    servers: Servers, generator: random.Random
) -> None:
    def has_found_all() -> bool:
        kinds = {violation.partition(":")[0] for violation in contention.violations()}
        return kinds == {"two holders", "token does not rise", "false reply"}

    async with contend(servers, [await servers.tenure(), await servers.tenure()], generator) as contention:
        await wait_until("the check finds each kind of violation", has_found_all)


async def test_lock_gets_a_ttl_after_a_restart_with_one_node_down(servers: Servers) -> None:
    tenure = await servers.three_nodes()
    cluster = tenure.cluster
    for node in cluster.nodes:
        node.kill()
    for node in cluster.nodes[:2]:
        node.spawn()
    await wait_until("two nodes serve", cluster.nodes[0].is_ready)
    port = tenure.ports[cluster.nodes[0]]
    await repeat_until_answered(servers, port, "SETNX job me")
    assert await repeat_until_answered(servers, port, "EXPIRE job 30") == 1
    assert (await cluster.view("job"))["holders"][0]["expires_in"] <= 30
