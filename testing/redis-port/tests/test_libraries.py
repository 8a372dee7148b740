"""Real lock libraries, against Redis and Tenure. Redis shows that the tests expect what the libraries do."""

import re
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import timedelta

import pytest

from harness.servers import ROOT, environment
from harness.waiting import log
from installation import install
from library_scenarios import (
    broken_lock_is_lost,
    library_and_native_client_exclude_each_other,
    native_release_wakes_a_waiter,
    scenarios_of,
)
from lock_libraries import (
    LARAVEL,
    PYTHON,
    REDLOCK_4,
    REDLOCK_5,
    START_LIMIT,
    Library,
    LibraryClient,
    settings,
)
from servers import MASTER_NAME, Servers, Storage, Tenure


@pytest.mark.turns("library")
async def test_library_locks_on_redis(servers: Servers, library: Library) -> None:
    redis = servers.redis()
    await run_scenarios(servers, library, [redis.port])


@pytest.mark.parametrize("storage", ["log", "postgres"])
@pytest.mark.turns("storage")
async def test_library_locks_on_tenure(servers: Servers, library: Library, storage: Storage) -> None:
    await run_scenarios_on_tenure(servers, library, await servers.tenure(storage))


@pytest.mark.all_libraries
async def test_library_locks_across_three_nodes(servers: Servers, library: Library) -> None:
    await run_scenarios_on_tenure(servers, library, await servers.three_nodes())


@pytest.mark.turns("library")
async def test_limit_is_an_error_that_the_library_does_not_retry(servers: Servers, library: Library) -> None:
    await expect_error_for_limit(servers, await servers.tenure(), library)


@pytest.mark.all_libraries
async def test_limit_is_an_error_in_predis(servers: Servers) -> None:
    tenure = await servers.tenure(arguments=[f"--redis-sentinel={MASTER_NAME}"])
    await expect_error_for_limit(servers, tenure, replace(LARAVEL, error="ServerException"), MASTER_NAME)


async def test_redlock_with_the_address_of_each_node_gets_no_lock(servers: Servers) -> None:
    tenure = await servers.three_nodes()
    client = await LibraryClient.start(servers.cleanup, REDLOCK_5, list(tenure.ports.values()))
    assert not await client.acquire("job")


async def test_redlock_with_both_servers_excludes_the_clients_of_each(servers: Servers) -> None:
    """Version 5 never returns if two servers disagree."""
    old, new = servers.redis().port, (await servers.tenure()).port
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
    redis, tenure = servers.redis(), await servers.tenure()
    assert run(command, settings([redis.port])).returncode == 0
    outcome = run(command, settings([tenure.port]))
    assert outcome.returncode != 0
    assert re.search(r"(Error|Exception)\]?: .*\bTenure\b", outcome.stderr)


async def test_fencing_example_of_the_manual_prints_rising_tokens(servers: Servers) -> None:
    tenure = await servers.tenure()
    section = (ROOT / "docs/program/from-redis.md").read_text().split("## Fencing")[1]
    example = section.split("```python")[1].split("```")[0].replace("7479", str(tenure.port))
    command = [str(install("python") / PYTHON), "-c", example]
    first = int(run(command, {}).stdout)
    native = await tenure.cluster.acquire("billing/42")
    await tenure.cluster.release(native)
    assert first < native["token"] < int(run(command, {}).stdout)


def run(command: Sequence[str], variables: Mapping[str, str]) -> subprocess.CompletedProcess[str]:
    outcome = subprocess.run(
        command, env=environment(variables), input="", capture_output=True, text=True, timeout=START_LIMIT, check=False
    )
    print(outcome.stdout, outcome.stderr)
    return outcome


async def expect_error_for_limit(servers: Servers, tenure: Tenure, library: Library, master: str = "") -> None:
    client = await LibraryClient.start(servers.cleanup, library, [tenure.port], master)
    await client.warm_up()
    reply = await client.ask(f"acquire {timedelta(days=366) // timedelta(milliseconds=1)} job")
    assert re.match(rf"error \S*\b{library.error}\b", reply)
    assert await tenure.metric("tenure_redis_rejections_total") == 1


async def run_scenarios(servers: Servers, library: Library, ports: Sequence[int]) -> list[LibraryClient]:
    """The clients are spread over the ports."""
    clients = []
    for number in range(4):
        clients.append(await LibraryClient.start(servers.cleanup, library, [ports[number % len(ports)]]))
        await clients[-1].warm_up()
    for scenario in scenarios_of(library):
        log("suite", scenario.__name__)
        await scenario(library, clients)
    return clients


async def run_scenarios_on_tenure(servers: Servers, library: Library, tenure: Tenure) -> None:
    clients = await run_scenarios(servers, library, list(tenure.ports.values()))
    await library_and_native_client_exclude_each_other(library, clients, tenure.cluster)
    if library.compares_value:
        await broken_lock_is_lost(library, clients, tenure.cluster)
    if library.subscribes:
        await native_release_wakes_a_waiter(library, clients, tenure.cluster)
