"""Redisson's watchdog with many locks, and its repeated unlock."""

import asyncio
import contextlib
from dataclasses import replace
from functools import partial

import pytest

from harness import relay
from harness.processes import HOST
from harness.waiting import LIMIT, wait_until
from library_failover import drained, prepare_sentinels, start_with_sentinels
from lock_libraries import JAVA, REDISSON, START_LIMIT, LibraryClient
from resp import OK, connect, repeat_until_answered
from servers import Servers, Storage

# Seconds. Redisson's default.
WATCHDOG_TTL = 30


@pytest.mark.all_libraries
async def test_watchdog_keeps_its_locks_beside_busy_threads(servers: Servers) -> None:
    assert await count_lost_locks(servers, "postgres", locks=300, batch_size=100, busy_threads=32) == 0


@pytest.mark.parametrize("storage", ["log", pytest.param("postgres", marks=pytest.mark.all_libraries)])
async def test_watchdog_renews_a_large_batch(servers: Servers, storage: Storage) -> None:
    assert await count_lost_locks(servers, storage, locks=1000, batch_size=1000, busy_threads=0) == 0


@pytest.mark.parametrize("storage", [pytest.param("log", marks=pytest.mark.all_libraries), "postgres"])
@pytest.mark.parametrize("has_successor", [pytest.param(False, marks=pytest.mark.all_libraries), True])
async def test_unlock_without_a_reply_succeeds_at_the_next_master(
    servers: Servers, storage: Storage, has_successor: bool
) -> None:
    tenure, network = await prepare_sentinels(servers, storage), LossOfFirstUnlockReply()
    nodes = {port: node for node, port in tenure.ports.items()}
    for port, node in nodes.items():
        tenure.ports[node] = await relay.listen(servers.cleanup, partial(network.forward, port))
        node.arguments.append(f"--redis-advertise={HOST}:{tenure.ports[node]}")
    await tenure.cluster.start()
    holder = await start_with_sentinels(servers, REDISSON, tenure)
    assert await holder.acquire("job")
    release = asyncio.create_task(holder.release())
    await tenure.cluster.wait_until_free("job")
    first = network.unlock_ports[0]
    if has_successor:
        await repeat_until_answered(servers, first, "HSETNX job successor:1 1")
    await drained(nodes[first])
    assert await release
    assert network.unlock_ports[-1] != first
    assert bool(await tenure.cluster.tokens("job")) == has_successor


class LossOfFirstUnlockReply:
    def __init__(self) -> None:
        self.unlock_ports: list[int] = []
        """Where each copy of an unlock went. The first of these nodes never gets its reply through."""

    async def forward(self, port: int, from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        is_lost = False

        async def copy_commands() -> None:
            nonlocal is_lost
            while data := await from_client.read(1 << 16):
                if b"EVAL" in data and b"redisson_unlock_latch" in data:
                    self.unlock_ports.append(port)
                    is_lost = port == self.unlock_ports[0]
                to_node.write(data)

        async def copy_replies() -> None:
            nonlocal is_lost
            while data := await from_node.read(1 << 16):
                is_lost = is_lost and b"-NOSCRIPT" not in data
                if not is_lost:
                    to_client.write(data)

        from_node, to_node = await asyncio.open_connection(HOST, port)
        with contextlib.closing(to_node):
            await relay.run_until_first_ends(copy_commands(), copy_replies())


async def count_lost_locks(servers: Servers, storage: Storage, locks: int, batch_size: int, busy_threads: int) -> int:
    tenure = await servers.tenure(storage)
    program = replace(REDISSON, command=f"{JAVA} Watchdog {locks} {batch_size} {busy_threads}")
    holder = await LibraryClient.start(servers.cleanup, program, [tenure.port])
    assert await holder.ask("status", START_LIMIT) == "working"
    other = await connect(servers, tenure.port)

    async def acquire_witness() -> bool:
        # It also outlasts a lock that is renewed only once.
        return bool(await other.call("SET witness other NX EX", WATCHDOG_TTL * 3 // 2) == OK)

    assert await acquire_witness()
    await wait_until("a younger lock expires", acquire_witness, WATCHDOG_TTL + LIMIT)
    replies = await other.pipeline(*(f"SET long-{number} other NX" for number in range(locks)))
    assert await holder.ask("status") == "working"
    return locks - replies.count(None)
