"""Redisson's `useReplicatedServers`, which asks each node for its role, and the clients that must see only masters."""

import asyncio
import contextlib
from collections import Counter
from dataclasses import replace
from functools import partial

import pytest

from harness import relay
from harness.cluster import Node
from harness.processes import HOST
from harness.waiting import LIMIT, wait_until
from library_failover import Fault, drained, find_master, killed, prepare_sentinels, silent, wait_for_renewal
from lock_libraries import JAVA, LONG_TTL, REDISSON, Library, LibraryClient
from resp import CLOSED, NOT_EXECUTED, OK, REJECTED, connect
from servers import Servers, Storage, Tenure

CLIENT_NAME = "tenure-replicated"
# Seconds. Redisson's default.
WATCHDOG_TTL = 30
# Redisson asks each node once in a second.
ROLE_REQUESTS = 8

all_libraries = partial(pytest.param, marks=pytest.mark.all_libraries)
each_redisson = pytest.mark.libraries(where=lambda library: library.command == REDISSON.command)


@each_redisson
@pytest.mark.parametrize("name", ["", CLIENT_NAME])
async def test_redisson_stays_at_one_node_and_each_unlock_frees_the_lock(
    servers: Servers, library: Library, name: str
) -> None:
    tenure = await servers.three_nodes()
    network = Network()
    master = await find_master(servers, tenure)
    # Of several masters, Redisson begins with the last.
    nodes = sorted(tenure.ports, key=lambda node: node is not master)
    ports = [await relay.listen(servers.cleanup, partial(network.forward, tenure.ports[node])) for node in nodes]
    client = await start_replicated(servers, library, ports, name)
    if not name:
        await wait_until("Redisson has moved to the master", lambda: network.role_requests[tenure.ports[master]] > 2)
    until = network.role_requests[tenure.ports[master]] + ROLE_REQUESTS
    while network.role_requests[tenure.ports[master]] < until:
        await lock_and_unlock(client, tenure)
    assert network.lock_ports == {tenure.ports[master]}


@each_redisson
@pytest.mark.parametrize(
    ("storage", "fault"),
    [
        ("log", killed),
        all_libraries("log", drained),
        all_libraries("log", silent),
        all_libraries("postgres", killed),
        all_libraries("postgres", drained),
        all_libraries("postgres", silent),
    ],
)
async def test_holder_keeps_its_lock_and_others_go_on_when_the_master_fails(
    servers: Servers, library: Library, storage: Storage, fault: Fault
) -> None:
    tenure = await prepare_sentinels(servers, storage)
    await tenure.cluster.start()
    master = await find_master(servers, tenure)
    ports = list(tenure.ports.values())
    holder = await start_replicated(servers, library, ports, "", detects_silence=fault is silent)
    other = await start_replicated(servers, library, ports, CLIENT_NAME, detects_silence=fault is silent)
    assert await holder.acquire_in_mode("keep", "job", WATCHDOG_TTL)
    tokens = await tenure.cluster.tokens("job")
    await fault(master)
    assert await other.repeat_after_errors(f"acquire {LONG_TTL * 1000} job", 2 * LIMIT) == "held"
    await wait_for_renewal(servers, tenure, "job")
    assert await tenure.cluster.tokens("job") == tokens
    waiter = asyncio.create_task(other.acquire_in_mode("wait", "job"))
    assert await holder.release()
    assert await waiter
    assert await other.release()
    await lock_and_unlock(holder, tenure)


@pytest.mark.parametrize("storage", ["log", "postgres"])
@pytest.mark.turns("storage")
async def test_replaced_master_does_not_call_clients_back_after_its_stall(servers: Servers, storage: Storage) -> None:
    """These nodes are no Sentinels."""
    tenure = servers.prepare(3)
    servers.choose_storage(tenure, storage)
    await tenure.cluster.start()
    master = await wait_for_only_master(servers, tenure)
    client = await connect(servers, tenure.ports[master])
    assert await client.call("CLIENT SETNAME", CLIENT_NAME) == OK
    master.silence()
    successor = await wait_for_only_master(servers, tenure)
    client.send("INFO REPLICATION")
    master.recover()
    reply = await client.receive()
    # The node may learn of its successor before it reads the request.
    assert reply in (CLOSED, NOT_EXECUTED) or "\r\nrole:slave\r\n" in reply
    assert await wait_for_only_master(servers, tenure) is successor


async def test_single_node_is_the_master(servers: Servers) -> None:
    tenure = await servers.tenure()
    assert await ask_role(servers, tenure.port) == "master"


async def test_client_can_wait_for_replicas_only_if_there_can_be_other_nodes(servers: Servers) -> None:
    for tenure, reply in [(await servers.tenure(), REJECTED), (await servers.three_nodes(), 2)]:
        client = await connect(servers, tenure.port)
        assert await client.call("WAIT 2 1000") == reply


async def test_each_node_is_a_master_for_other_clients(servers: Servers) -> None:
    """HAProxy and StackExchange.Redis send the section in lower case, and Predis sends it once."""
    tenure = await servers.three_nodes()
    await find_master(servers, tenure)
    for port in tenure.ports.values():
        for name in ["", "billing"]:
            client = await connect(servers, port)
            assert await client.call("CLIENT SETNAME", name) == OK
            repeated = ["INFO", "info replication", "INFO replication"] * 2
            for info in await client.pipeline("INFO REPLICATION", *repeated):
                assert "\r\nrole:master\r\n" in info
            role, hello = await client.pipeline("ROLE", "HELLO")
            assert role[0] == hello[hello.index("role") + 1] == "master"


@each_redisson
@pytest.mark.parametrize("is_balanced", [all_libraries(False), True])
async def test_redisson_without_the_name_locks_at_one_address_that_is_not_the_master(
    servers: Servers, library: Library, is_balanced: bool
) -> None:
    tenure = await servers.three_nodes()
    master = await find_master(servers, tenure)
    ports = [port for node, port in tenure.ports.items() if node is not master]
    network = Network()

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if is_balanced:
            ports.reverse()
        await network.forward(ports[0], reader, writer)

    client = await start_replicated(servers, library, [await relay.listen(servers.cleanup, forward)], "")
    while network.role_requests.total() < ROLE_REQUESTS:
        await lock_and_unlock(client, tenure)


@each_redisson
async def test_redisson_without_the_name_stays_at_one_node_if_its_list_lacks_the_master(
    servers: Servers, library: Library
) -> None:
    tenure = await servers.three_nodes()
    master = await find_master(servers, tenure)
    network = Network()
    others = [port for node, port in tenure.ports.items() if node is not master]
    ports = [await relay.listen(servers.cleanup, partial(network.forward, port)) for port in others]
    client = await start_replicated(servers, library, ports, "")
    until = network.role_requests.total() + len(ports) * ROLE_REQUESTS
    while network.role_requests.total() < until:
        await lock_and_unlock(client, tenure)
    assert len(network.lock_ports) == 1


class Network:
    def __init__(self) -> None:
        self.role_requests: Counter[int] = Counter()
        self.lock_ports: set[int] = set()

    async def forward(self, port: int, from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        async def copy_commands() -> None:
            while data := await from_client.read(1 << 16):
                self.role_requests[port] += data.count(b"REPLICATION")
                if b"EVAL" in data and b"job" in data:
                    self.lock_ports.add(port)
                to_node.write(data)

        async def copy_replies() -> None:
            while data := await from_node.read(1 << 16):
                to_client.write(data)

        from_node, to_node = await asyncio.open_connection(HOST, port)
        with contextlib.closing(to_node):
            await relay.run_until_first_ends(copy_commands(), copy_replies())


async def start_replicated(
    servers: Servers, library: Library, ports: list[int], name: str, detects_silence: bool = False
) -> LibraryClient:
    program = replace(library, command=f"{JAVA} -Dreplicated={name} RedissonDriver")
    client = await LibraryClient.start(servers.cleanup, program, ports, detects_silence=detects_silence)
    await client.warm_up()
    return client


async def lock_and_unlock(client: LibraryClient, tenure: Tenure) -> None:
    assert await client.acquire_in_mode("keep", "job", WATCHDOG_TTL)
    assert await client.release()
    assert await tenure.cluster.tokens("job") == []


async def wait_for_only_master(servers: Servers, tenure: Tenure) -> Node:
    async def find() -> Node | None:
        roles = {node: await ask_role(servers, port) for node, port in tenure.ports.items() if not node.is_faulty}
        masters = [node for node, role in roles.items() if role == "master"]
        return masters[0] if len(masters) == 1 and None not in roles.values() else None

    return await wait_until("one node is the master, and the others are replicas", find)


async def ask_role(servers: Servers, port: int) -> str | None:
    """`None`: the node is not available."""
    with contextlib.closing(await connect(servers, port)) as client:
        _, info = await client.pipeline(("CLIENT", "SETNAME", CLIENT_NAME), "INFO REPLICATION")
    return next((role for role in ["master", "slave"] if f"\r\nrole:{role}\r\n" in str(info)), None)
