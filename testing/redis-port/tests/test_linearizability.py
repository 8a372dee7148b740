"""Porcupine checks the histories of concurrent clients, at Redis and at all nodes of Tenure, with the same model."""

import asyncio
import json
import random
from functools import partial
from pathlib import Path

import pytest

from harness import relay
from harness.cluster import Node
from harness.waiting import LIMIT
from histories import Call, Recording, Route, microseconds
from installation import install
from roster import wait_for_master
from servers import SETUPS, Servers, Setup, Storage, Tenure

# Seconds by which a key can outlast its TTL on a busy machine. A fault adds to it: TTLs are paused without a leader.
GRACE = 5.0
# Seconds. An enrollment outlasts the first, and ends during the second.
FEW_DELAYS, ALL_DELAYS = [1, 6], [1, 2, 3, 4, 6, 10]
FEW_STALLS, ALL_STALLS = [1.5], [0.5, 1, 2, 3, 5]


class Checker:
    def __init__(self, program: Path, directory: Path) -> None:
        self._program, self._directory = program, directory

    async def check(self, recording: Recording, grace: float) -> None:
        lines = [call.line(group.name, grace) for group in recording.groups for call in group.calls]
        history = self._directory / "history.json"
        history.write_text("\n".join(map(json.dumps, lines)))
        print(f"{history}: {len(lines)} calls; unknown writes:", [group.unknown_writes for group in recording.groups])
        process = await asyncio.create_subprocess_exec(self._program, "-timeout=5m", history)
        # The directory ends with the tests, so the message must have the history.
        assert await process.wait() == 0, history.read_text()


@pytest.fixture
def checker(tmp_path: Path) -> Checker:
    return Checker(install("checker") / "checker", tmp_path)


@pytest.fixture
def is_long(pytestconfig: pytest.Config) -> bool:
    return bool(pytestconfig.getoption("--all-libraries"))


def route_to(node: Node, port: int) -> Route:
    return Route(node.number, port, lambda: node.is_faulty)


def direct_routes(tenure: Tenure) -> list[Route]:
    return [route_to(node, port) for node, port in tenure.ports.items()]


def calls_at(recording: Recording, node: Node) -> list[Call]:
    return [call for group in recording.groups for call in group.calls if call.node == node.number]


async def test_model_accepts_redis(servers: Servers, generator: random.Random, checker: Checker) -> None:
    redis, held_back = servers.redis(), asyncio.Event()
    relayed = await relay.listen(servers.cleanup, partial(relay.forward, redis.port, held_back.is_set))
    routes = [Route(1, redis.port), Route(2, relayed, held_back.is_set)]
    recording = Recording(routes, generator, has_transactions=True, has_tokens=False)
    async with recording.running("redis"):
        await recording.work(seconds=3)
        held_back.set()
        # Real time: the length of the delay is the subject.
        await asyncio.sleep(1)
        held_back.clear()
        await recording.work(seconds=1)
    await checker.check(recording, grace=0.01)


@pytest.mark.parametrize("setup", SETUPS)
@pytest.mark.turns("setup")
async def test_history_without_faults_is_linearizable_and_has_no_error(
    servers: Servers, setup: Setup, generator: random.Random, checker: Checker, is_long: bool
) -> None:
    tenure = await servers.several(setup)
    await wait_for_master(servers, tenure)
    for number in range(8 if is_long else 1):
        recording = Recording(direct_routes(tenure), generator, has_transactions=setup == "log")
        async with recording.running(f"round{number}"):
            await recording.work(seconds=9)
        await checker.check(recording, GRACE)
        for group in recording.groups:
            failed = [call for call in group.calls if call.has_failed]
            assert [call for call in failed if not (group.is_expiring and call.can_end_by_expiry)] == []


async def hold_back(servers: Servers, tenure: Tenure, node: Node, seconds: float) -> int:
    """Returns the time by which the other Sentinels had dropped the node, or 0."""

    async def wait_until_dropped() -> int:
        await wait_for_master(servers, tenure)
        return microseconds()

    node.hold_back()
    dropping = asyncio.create_task(wait_until_dropped())
    # Real time: the length of the delay is the subject.
    await asyncio.sleep(seconds)
    node.recover()
    return 0 if dropping.cancel() else dropping.result()


@pytest.mark.parametrize("setup", SETUPS)
@pytest.mark.turns("setup")
async def test_history_is_linearizable_while_packets_are_held_back(
    servers: Servers, setup: Setup, generator: random.Random, checker: Checker, is_long: bool
) -> None:
    tenure = await servers.several(setup, is_relayed=True)
    # On a direct route, clients still reach a node that does not reach its storage.
    routes = direct_routes(tenure) + [route_to(it, await servers.relayed_port(tenure, it)) for it in tenure.ports]
    for number, delay in enumerate(sorted(ALL_DELAYS * 2) if is_long else FEW_DELAYS):
        master, leader = await wait_for_master(servers, tenure), await tenure.cluster.leader()
        first = master if setup == "postgres" else leader
        node = first if number % 2 else next(node for node in tenure.ports if node is not first)
        recording = Recording(routes, generator, has_transactions=setup == "log")
        async with recording.running(f"round{number}"):
            await recording.work(seconds=2)
            dropped_at = await hold_back(servers, tenure, node, delay)
            await wait_for_master(servers, tenure)
            await recording.work(seconds=2)
        for call in calls_at(recording, node):
            call.fence = dropped_at if call.sent < dropped_at else 0
        await checker.check(recording, delay + LIMIT / 2)


# `test_stalls.py` has the single cases on the log.
@pytest.mark.parametrize("storage", ["sqlite", pytest.param("log", marks=pytest.mark.all_libraries)])
async def test_history_is_linearizable_while_a_node_stalls(
    servers: Servers, storage: Storage, generator: random.Random, checker: Checker, is_long: bool
) -> None:
    tenure = await servers.three_nodes(storage=storage)
    for number, stall in enumerate(sorted((ALL_STALLS if is_long else FEW_STALLS) * 3)):
        node = tenure.cluster.nodes[number % 3]
        recording = Recording(direct_routes(tenure), generator, has_transactions=storage == "log")
        async with recording.running(f"round{number}"):
            await recording.work(seconds=1)
            node.silence()
            # Real time: the length of the stall is the subject.
            await asyncio.sleep(stall)
            node.recover()
            await wait_for_master(servers, tenure)
            await recording.work(seconds=1)
        for call in calls_at(recording, node):
            call.fence = call.ended
        await checker.check(recording, stall + LIMIT / 2)
