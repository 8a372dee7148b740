"""A node of version 0.2 waits in the roster's queue for each command on several keys. Later nodes take no place."""

import pytest

from harness.waiting import wait_until
from histories import ACQUIRE_FIRST_ALONE
from resp import OK, connect, evaluation, repeat_until_answered
from roster import listed_by, wait_for_master
from servers import Servers, Setup

pytestmark = [pytest.mark.only_beside, pytest.mark.parametrize("setup", ["log", "postgres"])]

# It depends on a key that it only reads, so a later node waits for the end of an exclusive place.
DEPENDENT_ACQUIRE = evaluation(ACQUIRE_FIRST_ALONE, "x y", "bob", 600_000)


async def test_earlier_node_waits_for_no_later_one(servers: Servers, setup: Setup) -> None:
    tenure = await servers.several(setup)
    await wait_for_master(servers, tenure)
    earlier = next(node for node in tenure.ports if node.program == servers.earlier_program)
    later = next(node for node in tenure.cluster.nodes if node is not earlier)
    old, new = [await connect(servers, tenure.ports[node]) for node in (earlier, later)]
    for _ in range(10):
        assert await old.pipeline("MSETNX a ann b ann", "DEL a b") == [1, 2]
        assert await new.pipeline(DEPENDENT_ACQUIRE, "DEL x y") == [OK, 1]
    later.kill()
    assert await old.call("MSETNX a ann b ann") == 1
    # A place would have lasted as long as the enrollment.
    assert later in await listed_by(servers, tenure, earlier)


async def test_later_nodes_remove_the_place_of_a_dead_earlier_one(servers: Servers, setup: Setup) -> None:
    tenure = await servers.several(setup)
    await wait_for_master(servers, tenure)
    earlier, later, *_ = tenure.ports
    await repeat_until_answered(servers, tenure.ports[earlier], "MSETNX a ann b ann")
    earlier.kill()
    await wait_for_master(servers, tenure)
    assert await repeat_until_answered(servers, tenure.ports[later], DEPENDENT_ACQUIRE) == OK
    earlier.spawn()
    await wait_until("the earlier node is ready", earlier.is_ready)
    assert await repeat_until_answered(servers, tenure.ports[earlier], "EXISTS a b x y") == 3
