"""What happens at one node ends no lock at another."""

import asyncio
import itertools
import time
from typing import Literal

import pytest

import lua
from harness.waiting import log
from machine_stalls import repeat_after_stall
from resp import CLOSED, Client, connect, evaluation
from roster import wait_for_master
from servers import Servers, Setup

Trouble = Literal["killed", "frozen", "slowed", "flooded"]

TTL_MILLISECONDS = 2000
# Seconds. The trouble outlasts the enrollment of a failed node.
TROUBLE_DURATION, EXTENSION_INTERVAL, NETWORK_DELAY = 5.0, 0.2, 0.3
FLOOD_CONNECTIONS, FLOOD_PIPELINE, FLOOD_KEYS = 4, 200, 10


@pytest.mark.parametrize("trouble", ["killed", "frozen", "slowed", "flooded"])
@pytest.mark.parametrize("setup", ["log", "postgres"])
@pytest.mark.turns("setup")
async def test_holders_keep_short_locks_while_another_node_is(servers: Servers, setup: Setup, trouble: Trouble) -> None:
    async def trial() -> None:
        async with servers.cleanup:
            assert await are_locks_kept(servers, setup, trouble)

    await repeat_after_stall(trial)


async def are_locks_kept(servers: Servers, setup: Setup, trouble: Trouble) -> bool:
    tenure = await servers.several(setup, is_relayed=trouble == "slowed")
    await wait_for_master(servers, tenure)
    troubled, *_, healthy = tenure.cluster.nodes
    created = await tenure.cluster.call("POST", "/v1/keys", {"name": "holders", "roles": ["lock"]})
    holders = {keys: await connect(servers, tenure.ports[healthy], created["key"]) for keys in ["a", "b c", "d e f"]}
    others = [await connect(servers, tenure.ports[troubled]) for _ in range(FLOOD_CONNECTIONS)]
    await asyncio.gather(*(holder.run(lua.ACQUIRE, keys, "ann", TTL_MILLISECONDS) for keys, holder in holders.items()))
    await others[0].call("EXISTS x y")
    if trouble == "killed":
        troubled.kill()
    elif trouble == "frozen":
        troubled.silence()
    elif trouble == "slowed":
        troubled.slow_down(NETWORK_DELAY)
    async with asyncio.TaskGroup() as tasks:
        for number, other in enumerate(others):
            tasks.create_task(flood(other, f"flood{number}", FLOOD_PIPELINE if trouble == "flooded" else 5))
        outcomes = await asyncio.gather(*(is_kept(holder, keys) for keys, holder in holders.items()))
        for other in others:
            other.close()
    return all(outcomes)


async def is_kept(holder: Client, keys: str) -> bool:
    end, reply, longest = time.monotonic() + TROUBLE_DURATION, len(keys.split()), 0.0
    while reply == len(keys.split()) and time.monotonic() < end:
        # Real time: the TTL is the subject.
        await asyncio.sleep(EXTENSION_INTERVAL)
        sent_at = time.monotonic()
        reply = await holder.run(lua.EXTEND, keys, "ann", TTL_MILLISECONDS)
        longest = max(longest, time.monotonic() - sent_at)
    log("suite", f"the holder of {keys} has waited for up to {longest:.2f} s; its last reply is {reply}")
    return reply == len(keys.split())


async def flood(client: Client, prefix: str, pipeline: int) -> None:
    """Acquires new keys until the connection ends."""
    names = (f"{prefix}:{number}" for number in itertools.count())
    while True:
        groups = [" ".join(itertools.islice(names, FLOOD_KEYS)) for _ in range(pipeline)]
        if CLOSED in await client.pipeline(*(evaluation(lua.ACQUIRE, keys, "bob", 600_000) for keys in groups)):
            return
