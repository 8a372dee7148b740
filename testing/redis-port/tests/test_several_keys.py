"""Commands on several keys, at different nodes at the same time."""

import asyncio
import random

import pytest

import lua
from harness.waiting import wait_until
from histories import ACQUIRE_FIRST_ALONE
from resp import CLOSED, NOT_EXECUTED, Client, Error, connect, evaluation, repeat_until_answered
from roster import wait_for_master
from servers import SETUPS, Servers, Setup

TTL_MILLISECONDS = 600_000
# A script, and the keys of each rival.
RIVALRIES = [
    (lua.ACQUIRE, "abc", "cba"),
    (lua.ACQUIRE, "ac", "bc"),
    (lua.ACQUIRE, "acd", "bcd"),
    (lua.ACQUIRE, "ab", "b"),
    (ACQUIRE_FIRST_ALONE, "ab", "ba"),
]
ROUNDS = 20
# On a busy machine the leader can change by itself, which ends the commands in progress.
INTERRUPTIONS_MAX = 3


@pytest.mark.parametrize("setup", SETUPS)
async def test_one_of_two_rivals_wins_and_the_other_leaves_nothing(
    servers: Servers, setup: Setup, generator: random.Random
) -> None:
    tenure, interruptions = await servers.several(setup), 0
    await wait_for_master(servers, tenure)
    for number, (script, *letters) in enumerate(RIVALRIES * ROUNDS):
        keys = [[f"{number}:{letter}" for letter in own] for own in letters]
        rivals = [await connect(servers, port) for port in generator.sample(list(tenure.ports.values()), 2)]
        for index, rival in enumerate(rivals):
            rival.send(evaluation(script, " ".join(keys[index]), index, TTL_MILLISECONDS))
        replies = [await rival.receive() for rival in rivals]
        print(keys, replies)
        if CLOSED in replies or NOT_EXECUTED in replies:
            interruptions += 1
            assert interruptions <= INTERRUPTIONS_MAX
            await wait_for_master(servers, tenure)
            continue
        assert not any(isinstance(reply, Error) for reply in replies)
        [winner] = [index for index, reply in enumerate(replies) if reply]
        acquired, used = keys[winner] if script == lua.ACQUIRE else keys[winner][:1], keys[0] + keys[1]
        values = await repeat_until_answered(servers, tenure.port, ("MGET", *used))
        assert values == [str(winner) if key in acquired else None for key in used]


@pytest.mark.parametrize("setup", SETUPS)
@pytest.mark.turns("setup")
async def test_batch_is_extended_while_its_locks_are_reentered_at_another_node(servers: Servers, setup: Setup) -> None:
    tenure, keys = await servers.several(setup), [f"k{number}" for number in range(8)]
    await wait_for_master(servers, tenure)
    leader = tenure.ports[tenure.cluster.nodes[-1]]

    async def reenter(client: Client, key: str) -> None:
        while await client.call("HINCRBY", key, "ann", 1) != CLOSED:
            pass

    for key in keys:
        assert await repeat_until_answered(servers, leader, evaluation(lua.ENTER, key, "ann", TTL_MILLISECONDS))
    clients = [await connect(servers, leader) for _ in keys]
    async with asyncio.TaskGroup() as tasks:
        for client, key in zip(clients, keys, strict=True):
            tasks.create_task(reenter(client, key))
        for hours in range(1, 4):
            batch = evaluation(lua.EXTEND_ENTERED, " ".join(keys), "ann", hours * 3_600_000)
            assert await repeat_until_answered(servers, tenure.port, batch) == [1] * len(keys)
        for client in clients:
            client.close()
    for key in keys:
        assert await repeat_until_answered(servers, leader, ("TTL", key)) > 2 * 3600


async def test_kill_of_all_nodes_leaves_no_part_of_an_acquire(servers: Servers) -> None:
    tenure, keys = await servers.three_nodes(), [f"k{number}" for number in range(1000)]
    await wait_for_master(servers, tenure)
    client = await connect(servers, tenure.port)
    # No script, because the debug build on a slow machine would reach a script's limit of processor time.
    acquire = asyncio.create_task(client.call("MSETNX", *(word for key in keys for word in (key, "ann"))))
    # Without a pause, in which a node that writes key by key could finish.
    while not (await tenure.cluster.tokens(keys[0]) or acquire.done()):
        pass
    await tenure.cluster.restart(0)
    await wait_until("a node is ready", tenure.node.is_ready)
    held = await repeat_until_answered(servers, tenure.port, ("EXISTS", *keys))
    assert (await acquire, held) in [(1, len(keys)), (CLOSED, len(keys)), (CLOSED, 0), (NOT_EXECUTED, 0)]
