"""Real lock libraries with Sentinels, when the node that they use fails."""

import time

import pytest

from harness.waiting import wait_until
from library_failover import (
    Fault,
    drained,
    find_master,
    killed,
    prepare_sentinels,
    silent,
    start_with_sentinels,
    wait_for_renewal,
)
from lock_libraries import LONG_TTL, Library, LibraryClient
from machine_stalls import repeat_after_stall
from roster import wait_for_master, wait_until_skipped
from servers import Servers, Tenure

# Seconds. The least that the manual recommends.
FAILOVER_TTL = 30
# Seconds for which the Sentinels can name a node by its enrollment from before a crash.
OLD_ENROLLMENT_MAX = 5


@pytest.mark.parametrize("fault", [killed, drained, pytest.param(silent, marks=pytest.mark.all_libraries)])
@pytest.mark.turns("library")
async def test_holder_keeps_its_lock_when_its_node_fails(servers: Servers, library: Library, fault: Fault) -> None:
    tenure = await prepare_sentinels(servers, "log")
    await tenure.cluster.start()
    holder = await start_with_sentinels(servers, library, tenure, detects_silence=fault is silent)
    if library.renewed_ttl:
        assert await holder.acquire_in_mode("keep", "job", FAILOVER_TTL)
    else:
        assert await holder.acquire("job")
    [token] = await tenure.cluster.tokens(library.path("job"))
    await fault(await find_master(servers, tenure))
    if library.renewed_ttl:
        await wait_for_renewal(servers, tenure, f"{library.prefix}job")
    elif library.has_extension:
        assert await holder.repeat_after_errors(f"extend {LONG_TTL * 1000}") == "extended"
    await check_and_release(library, holder, tenure, token)


@pytest.mark.turns("library")
async def test_holder_keeps_its_lock_when_its_killed_master_restarts_at_once(
    servers: Servers, library: Library
) -> None:
    """The node returns before its old enrollment has ended, so the master can change more than once."""
    tenure = await servers.three_nodes()
    holder = await start_with_sentinels(servers, library, tenure)
    assert await holder.acquire("job")
    [token] = await tenure.cluster.tokens(library.path("job"))
    master = await find_master(servers, tenure)
    master.kill()
    master.spawn()
    await wait_until(f"node {master.number} is ready", master.is_ready)
    settled_at = time.monotonic() + OLD_ENROLLMENT_MAX

    async def is_held_until_settled() -> bool:
        if library.has_extension:
            assert await holder.repeat_after_errors(f"extend {LONG_TTL * 1000}") == "extended"
        await check_held(library, tenure, token)
        return time.monotonic() > settled_at

    await wait_until("the old enrollment has ended", is_held_until_settled)
    other = await start_with_sentinels(servers, library, tenure)
    assert not await other.acquire("job")
    await check_and_release(library, holder, tenure, token)


@pytest.mark.all_libraries
async def test_holder_keeps_its_lock_when_its_server_over_a_database_is_killed(
    servers: Servers, library: Library
) -> None:
    tenure = await servers.two_servers()
    holder = await start_with_sentinels(servers, library, tenure)
    assert await holder.acquire("job")
    [token] = await tenure.cluster.tokens(library.path("job"))
    (await find_master(servers, tenure)).kill()
    if library.has_extension:
        assert await holder.repeat_after_errors(f"extend {LONG_TTL * 1000}") == "extended"
    await check_and_release(library, holder, tenure, token)


@pytest.mark.libraries(where=lambda library: library.hides_failover)
@pytest.mark.turns("library")
async def test_example_keeps_its_lock_while_its_node_is_killed(servers: Servers, library: Library) -> None:
    await repeat_after_stall(lambda: kill_master_during_example(servers, library))


@pytest.mark.libraries(where=lambda library: library.hides_failover)
@pytest.mark.turns("library")
async def test_holder_sees_no_error_while_each_node_is_killed_in_turn(servers: Servers, library: Library) -> None:
    tenure = await servers.three_nodes()
    cluster, name = tenure.cluster, library.path("job")
    holder, other = [await start_with_sentinels(servers, library, tenure) for _ in range(2)]
    assert await holder.acquire("job")
    [token] = await cluster.tokens(name)
    for node in reversed(cluster.nodes[1:] if library.forgets_failed_sentinels else cluster.nodes):
        node.kill()
        await wait_until_skipped(servers, tenure, node)
        await check_held(library, tenure, token)
        assert not await other.acquire("job")
        if library.has_extension:
            assert await holder.extend()
        # Its old enrollment must end first. Otherwise the Sentinels name it again, and change the master later.
        await wait_for_master(servers, tenure)
        node.spawn()
        await wait_until(f"node {node.number} is ready", node.is_ready)
        # Its enrollment begins a little later. Until then the others do not count it as a Sentinel.
        await find_master(servers, tenure)
    assert await holder.release()
    assert await other.acquire("job")


async def check_held(library: Library, tenure: Tenure, first_token: int) -> None:
    [token] = await tenure.cluster.tokens(library.path("job"))
    assert token == first_token if library.keeps_value else token >= first_token


async def check_and_release(library: Library, holder: LibraryClient, tenure: Tenure, token: int) -> None:
    await check_held(library, tenure, token)
    # The reply is `lost` if an attempt without a reply has released it.
    await holder.repeat_after_errors("release")
    assert await tenure.cluster.tokens(library.path("job")) == []


async def kill_master_during_example(servers: Servers, library: Library) -> None:
    tenure = await servers.three_nodes()
    cluster, name = tenure.cluster, library.path("example")
    client = await start_with_sentinels(servers, library, tenure)
    master = await find_master(servers, tenure)
    assert await client.ask("example") == "working"
    before = await cluster.tokens(name)
    assert len(before) == 1
    master.kill()
    await wait_until_skipped(servers, tenure, master)
    assert await cluster.tokens(name) == before
    assert await client.ask("continue") == "done"
    assert await cluster.tokens(name) == []
