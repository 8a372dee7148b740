"""Real lock libraries with Sentinels, when the node that they use fails."""

import signal
import time
from collections.abc import Awaitable, Callable

import pytest

from cluster import Node
from lock_libraries import LONG_TTL, Library, LibraryClient
from resp import connect_anonymously, repeat_until_answered
from servers import MASTER_NAME, Servers, Tenure
from waiting import LIMIT, log, wait_until

EXAMPLE_ATTEMPTS_MAX = 5

Fault = Callable[[Node], Awaitable[None]]


async def killed(node: Node) -> None:
    node.kill()


async def drained(node: Node) -> None:
    node.is_faulty = True
    node.send_signal(signal.SIGTERM)
    await wait_until(f"node {node.number} has ended", lambda: node.exit_status() is not None)


async def silent(node: Node) -> None:
    node.silence()


@pytest.mark.parametrize("fault", [killed, drained, pytest.param(silent, marks=pytest.mark.all_libraries)])
async def test_holder_keeps_its_lock_when_its_node_fails(servers: Servers, library: Library, fault: Fault) -> None:
    tenure = servers.prepare(3, [f"--redis-sentinel={MASTER_NAME}", "--drain=1s"])
    await tenure.cluster.start()
    holder = await start_with_sentinels(servers, library, tenure, detects_silence=fault is silent)
    if library.renewed_ttl:
        assert await holder.acquire_in_mode("keep", "job", library.failover_ttl)
    else:
        assert await holder.acquire("job")
    [token] = await tenure.cluster.tokens(library.path("job"))
    await fault(await find_master(servers, tenure))
    if library.renewed_ttl:
        await wait_for_renewal(servers, tenure, f"{library.prefix}job")
    elif library.has_extension:
        assert await holder.repeat_after_errors(f"extend {LONG_TTL * 1000}") == "extended"
    await check_and_release(library, holder, tenure, token)


@pytest.mark.all_libraries
async def test_holder_keeps_its_lock_when_its_server_over_a_database_is_killed(
    servers: Servers, library: Library
) -> None:
    tenure = await servers.three_nodes(storage="sqlite")
    holder = await start_with_sentinels(servers, library, tenure)
    assert await holder.acquire("job")
    [token] = await tenure.cluster.tokens(library.path("job"))
    (await find_master(servers, tenure)).kill()
    if library.has_extension:
        assert await holder.repeat_after_errors(f"extend {LONG_TTL * 1000}") == "extended"
    await check_and_release(library, holder, tenure, token)


@pytest.mark.libraries(where=lambda library: library.hides_failover)
async def test_example_keeps_its_lock_while_its_node_is_killed(servers: Servers, library: Library) -> None:
    for _ in range(EXAMPLE_ATTEMPTS_MAX):
        if await has_example_ended_within_its_ttl(servers, library):
            return
    pytest.fail("each failover took longer than the TTL of the example")


@pytest.mark.libraries(where=lambda library: library.hides_failover)
async def test_holder_sees_no_error_while_each_node_is_killed_in_turn(servers: Servers, library: Library) -> None:
    tenure = await servers.three_nodes()
    cluster, name = tenure.cluster, library.path("job")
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


async def start_with_sentinels(
    servers: Servers, library: Library, tenure: Tenure, detects_silence: bool = False
) -> LibraryClient:
    """The master is the first Sentinel, so that a fault hits both."""
    master = await find_master(servers, tenure)
    ports = [tenure.ports[node] for node in sorted(tenure.ports, key=lambda node: node is not master)]
    client = await LibraryClient.start(servers.cleanup, library, ports, MASTER_NAME, detects_silence)
    await client.warm_up()
    return client


async def find_master(servers: Servers, tenure: Tenure) -> Node:
    async def ask(port: int) -> int | None:
        client = await connect_anonymously(servers, port)
        others, address = await client.pipeline(
            f"SENTINEL SENTINELS {MASTER_NAME}", f"SENTINEL GET-MASTER-ADDR-BY-NAME {MASTER_NAME}"
        )
        client.close()
        knows_all = isinstance(others, list) and len(others) == len(tenure.ports) - 1
        return int(address[1]) if knows_all and isinstance(address, list) else None

    async def find() -> Node | None:
        named = {await ask(port) for port in tenure.ports.values()}
        return next((node for node, port in tenure.ports.items() if named == {port}), None)

    return await wait_until("all nodes name one master", find)


async def wait_for_renewal(servers: Servers, tenure: Tenure, key: str) -> None:
    port = next(port for node, port in tenure.ports.items() if not node.is_faulty)
    remaining = [await repeat_until_answered(servers, port, ("PTTL", key))]

    async def has_risen() -> bool:
        remaining.append(await repeat_until_answered(servers, port, ("PTTL", key)))
        assert remaining[-1] >= 0, "the lock is lost"
        # An election can add a little time, too.
        return bool(remaining[-1] > min(remaining) + 3000)

    await wait_until("the library renews its lock", has_risen, 2 * LIMIT)


async def check_and_release(library: Library, holder: LibraryClient, tenure: Tenure, token: int) -> None:
    assert await tenure.cluster.tokens(library.path("job")) == [token]
    # The reply is `lost` if an attempt without a reply has released it.
    await holder.repeat_after_errors("release")
    assert await tenure.cluster.tokens(library.path("job")) == []


async def has_example_ended_within_its_ttl(servers: Servers, library: Library) -> bool:
    """Examples have TTLs of a few seconds. A run that loses its lock after more time than that shows nothing."""
    tenure = await servers.three_nodes()
    cluster, name = tenure.cluster, library.path("example")
    client = await start_with_sentinels(servers, library, tenure)
    master = await find_master(servers, tenure)
    sent = time.monotonic()
    assert await client.ask("example") == "working"
    before = await cluster.tokens(name)
    master.kill()
    after = await cluster.tokens(name)
    reply = await client.ask("continue")
    is_kept = len(before) == 1 and after == before and reply == "done"
    log("suite", f"tokens {before}, then {after}")
    if not is_kept and library.may_example_have_expired(sent):
        return False
    assert is_kept
    assert await cluster.tokens(name) == []
    return True
