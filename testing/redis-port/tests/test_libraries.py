"""Real lock libraries, against Redis and Tenure. Redis shows that the tests expect what the libraries do."""

import re
import subprocess
import time
from collections.abc import Mapping, Sequence

import pytest

from cluster import ROOT, environment
from installation import install
from library_scenarios import broken_lock_is_lost, library_and_native_client_exclude_each_other, scenarios_of
from lock_libraries import (
    ONE_FOR_EACH_LANGUAGE,
    PYTHON,
    REDLOCK_4,
    REDLOCK_5,
    SUPPORTED,
    UNSUPPORTED,
    Library,
    LibraryClient,
    settings,
)
from servers import MASTER_NAME, STORAGES, Servers, Storage, Tenure
from waiting import LIMIT, log, wait_until

EXAMPLE_ATTEMPTS_MAX = 5
# Libraries give up a lock a little before its TTL ends, to allow for clocks with different rates.
VALID_SHARE_OF_TTL = 0.98


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    choices = {"library": (SUPPORTED, ONE_FOR_EACH_LANGUAGE), "unsupported": (UNSUPPORTED, UNSUPPORTED[:1])}
    for argument, (every, few) in choices.items():
        if argument in metafunc.fixturenames:
            libraries = every if metafunc.config.getoption("all_libraries") else few
            metafunc.parametrize(argument, libraries, ids=[library.name for library in libraries])


async def test_library_locks_on_redis(servers: Servers, library: Library) -> None:
    redis = await servers.redis()
    await run_scenarios(servers, library, redis.port)


@pytest.mark.parametrize("storage", STORAGES)
async def test_library_locks_on_tenure(servers: Servers, library: Library, storage: Storage) -> None:
    tenure = await servers.tenure(storage)
    clients = await run_scenarios(servers, library, tenure.port)
    await library_and_native_client_exclude_each_other(library, clients, tenure.cluster)
    await broken_lock_is_lost(library, clients, tenure.cluster)


async def test_example_keeps_its_lock_while_the_leader_is_killed(servers: Servers, library: Library) -> None:
    for _ in range(EXAMPLE_ATTEMPTS_MAX):
        if await has_example_ended_within_its_ttl(servers, library):
            return
    pytest.fail("each failover took longer than the TTL of the example")


async def test_holder_keeps_its_lock_while_each_node_is_killed_in_turn(servers: Servers, library: Library) -> None:
    """Some clients choose their node at random, so only this test is sure to kill the one in use."""
    tenure = await servers.three_nodes()
    cluster, name = tenure.cluster, f"{library.prefix}job"
    holder, other = [await start_with_sentinels(servers, library, tenure) for _ in range(2)]
    assert await holder.acquire("job")
    [token] = await cluster.tokens(name)
    for node in reversed(cluster.nodes[1:] if library.forgets_failed_sentinels else cluster.nodes):
        node.kill()
        assert await cluster.tokens(name) == [token]
        assert not await other.acquire("job")
        if library.has_extension:
            assert await holder.extend()
        cluster.start_again(node)
        await wait_until(f"node {node.number} is ready", node.is_ready)
    assert await holder.release()
    assert await other.acquire("job")


async def test_redlock_with_the_address_of_each_node_gets_no_lock(servers: Servers) -> None:
    tenure = await servers.three_nodes()
    client = await LibraryClient.start(servers.cleanup, REDLOCK_5, list(tenure.ports.values()))
    assert not await client.acquire("job")


async def test_redlock_with_both_servers_excludes_the_clients_of_each(servers: Servers) -> None:
    """Version 5 never returns if two servers disagree."""
    old, new = (await servers.redis()).port, (await servers.tenure()).port
    both = await LibraryClient.start(servers.cleanup, REDLOCK_4, [old, new])
    for port in (old, new):
        single, name = await LibraryClient.start(servers.cleanup, REDLOCK_4, [port]), f"job-{port}"
        assert await both.acquire(name)
        assert not await single.acquire(name)
        assert await both.release()
        assert await single.acquire(name)
        assert not await both.acquire(name)


async def test_unsupported_library_fails_with_a_message_that_names_tenure(
    servers: Servers, unsupported: Library
) -> None:
    command = unsupported.install()
    redis, tenure = await servers.redis(), await servers.tenure()
    assert run(command, settings([redis.port])).returncode == 0
    outcome = run(command, settings([tenure.port]))
    assert outcome.returncode != 0
    assert re.search(r"(Error|Exception)\]?: .*\bTenure\b", outcome.stderr)


async def test_fencing_example_of_the_manual_prints_rising_tokens(servers: Servers) -> None:
    tenure = await servers.tenure()
    section = (ROOT / "docs/from-redis.md").read_text().split("## Fencing")[1]
    example = section.split("```python")[1].split("```")[0].replace("7479", str(tenure.port))
    command = [str(install("python") / PYTHON), "-c", example]
    first = int(run(command, {}).stdout)
    native = await tenure.cluster.acquire("billing/42")
    await tenure.cluster.release(native)
    assert first < native["token"] < int(run(command, {}).stdout)


def run(command: Sequence[str], variables: Mapping[str, str]) -> subprocess.CompletedProcess[str]:
    outcome = subprocess.run(
        command, env=environment(variables), input="", capture_output=True, text=True, timeout=LIMIT, check=False
    )
    print(outcome.stdout, outcome.stderr)
    return outcome


async def run_scenarios(servers: Servers, library: Library, port: int) -> list[LibraryClient]:
    clients = [await LibraryClient.start(servers.cleanup, library, [port]) for _ in range(4)]
    for scenario in scenarios_of(library):
        log("suite", scenario.__name__)
        await scenario(library, clients)
    return clients


async def start_with_sentinels(servers: Servers, library: Library, tenure: Tenure) -> LibraryClient:
    """The leader is the first Sentinel."""
    ports = [tenure.ports[node] for node in reversed(tenure.cluster.nodes)]
    return await LibraryClient.start(servers.cleanup, library, ports, MASTER_NAME)


async def has_example_ended_within_its_ttl(servers: Servers, library: Library) -> bool:
    """Examples have TTLs of a few seconds. A run that loses its lock after more time than that shows nothing."""
    tenure = await servers.three_nodes()
    cluster, name = tenure.cluster, f"{library.prefix}example"
    client = await start_with_sentinels(servers, library, tenure)
    assert await client.acquire("start")
    leader = await cluster.leader()
    sent = time.monotonic()
    assert await client.ask("example") == "working"
    before = await cluster.tokens(name)
    leader.kill()
    after = await cluster.tokens(name)
    reply = await client.ask("continue")
    is_kept = len(before) == 1 and after == before and reply == "done"
    log("suite", f"tokens {before}, then {after}")
    if not is_kept and time.monotonic() - sent > VALID_SHARE_OF_TTL * library.example_ttl:
        return False
    assert is_kept
    assert await cluster.tokens(name) == []
    return True
