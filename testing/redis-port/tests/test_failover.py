"""Nodes as Sentinels, and single faults of a cluster."""

import asyncio
import time
from collections.abc import Container

import pytest

import lua
from harness.processes import HOST
from harness.waiting import wait_until
from resp import (
    CLOSED,
    NOT_EXECUTED,
    OK,
    PONG,
    REJECTED,
    AnyError,
    Client,
    Command,
    Push,
    connect,
    connect_anonymously,
    evaluation,
    repeat_until_answered,
)
from servers import MASTER_NAME, PASSWORD, Servers, wait_until_not_ready

FIND_MASTER = f"SENTINEL GET-MASTER-ADDR-BY-NAME {MASTER_NAME}"
# On a busy machine the leader can change by itself, which ends the commands in progress.
INTERRUPTIONS_MAX = 3


async def hold(servers: Servers, port: int, key: str) -> None:
    """For `ann`, and for an hour. Unlike `SET NX`, this can be repeated after an election."""
    assert await repeat_until_answered(servers, port, evaluation(lua.ACQUIRE_OR_REENTER, key, "ann", 3_600_000)) == 1


@pytest.mark.parametrize("storage", ["log"])
async def test_node_is_no_sentinel_by_default(client: Client) -> None:
    assert await client.pipeline("SENTINEL MASTERS", FIND_MASTER, "SUBSCRIBE +switch-master") == [REJECTED] * 3


async def test_sentinel_names_itself_without_a_password(servers: Servers) -> None:
    tenure = await servers.tenure(arguments=[f"--redis-sentinel={MASTER_NAME}"])
    client = await connect_anonymously(servers, tenure.port)
    assert await client.pipeline("PING", "CLIENT SETNAME worker", FIND_MASTER) == [PONG, OK, [HOST, str(tenure.port)]]
    assert await client.pipeline("SENTINEL get-master-addr-by-name x", "SENTINEL MASTER x") == [None, AnyError("ERR")]
    for others in ["SENTINELS", "REPLICAS", "SLAVES"]:
        assert await client.call("SENTINEL", others, MASTER_NAME) == []
    items = await client.call("SENTINEL MASTER", MASTER_NAME)
    fields = dict(zip(items[::2], items[1::2], strict=True))
    assert fields.items() >= {"name": MASTER_NAME, "ip": HOST, "port": str(tenure.port), "flags": "master"}.items()
    assert await client.call("SENTINEL MASTERS") == [items]
    assert (await client.call("HELLO 3"))["proto"] == 3
    assert await client.call("SENTINEL MASTERS") == [fields]
    assert await client.pipeline("GET k", "SETNX k ann", evaluation("return 1")) == [AnyError("NOAUTH")] * 3


async def test_sentinel_names_the_advertised_address(servers: Servers) -> None:
    tenure = await servers.tenure(config=f'[redis]\nsentinel = "{MASTER_NAME}"\nadvertise = "locks.example:1234"')
    assert await (await connect(servers, tenure.port)).call(FIND_MASTER) == ["locks.example", "1234"]


async def test_only_channels_of_sentinels_need_no_password(servers: Servers) -> None:
    tenure = await servers.tenure(arguments=[f"--redis-sentinel={MASTER_NAME}"])
    client = await connect_anonymously(servers, tenure.port)
    assert await client.call("SUBSCRIBE +switch-master +sdown") == ["subscribe", "+switch-master", 1]
    assert await client.receive() == ["subscribe", "+sdown", 2]
    assert await client.call("PING") == ["pong", ""]
    client = await connect_anonymously(servers, tenure.port)
    assert await client.call("SUBSCRIBE released") == AnyError("NOAUTH")
    await client.call("HELLO 3")
    assert await client.pipeline("PSUBSCRIBE *", "PING") == [Push(["psubscribe", "*", 1]), PONG]
    assert await (await connect(servers, tenure.port)).call("PUBLISH released k") == 0


async def test_each_node_sees_a_write_at_once(servers: Servers) -> None:
    tenure = await servers.three_nodes()
    clients = [await connect(servers, port) for port in tenure.ports.values()]
    interruptions = 0
    for number in range(30):
        while not await is_round_completed(clients[number % 3 :] + clients[: number % 3], f"k{interruptions}", number):
            interruptions += 1
            assert interruptions <= INTERRUPTIONS_MAX
            for port in tenure.ports.values():
                await repeat_until_answered(servers, port, "GET k")
            clients = [await connect(servers, port) for port in tenure.ports.values()]


async def is_round_completed(clients: list[Client], key: str, value: int) -> bool:
    """False if a command has no result. Each result must be right."""
    first, second, third = clients
    steps: list[tuple[Client, Command, Container[object]]] = [
        (first, f"SET {key} {value} NX EX 600", [OK]),
        (second, evaluation(lua.EXTEND, key, value, 300_000), [1]),
        (first, f"PTTL {key}", range(1, 300_001)),
        (third, evaluation(lua.RELEASE, key, value), [1]),
        (first, f"GET {key}", [None]),
    ]
    for client, command, expected in steps:
        [reply] = await client.pipeline(command)
        if reply in (CLOSED, NOT_EXECUTED):
            print(f"{command}: {reply}")
            return False
        assert reply in expected, command
    return True


async def test_lock_can_be_shortened_after_the_leader_was_killed(servers: Servers) -> None:
    tenure = await servers.three_nodes()
    await hold(servers, tenure.port, "k")
    token = await repeat_until_answered(servers, tenure.port, "TENURE.TOKEN k ann")
    leader = await tenure.cluster.leader()
    survivor = next(port for node, port in tenure.ports.items() if node is not leader)
    leader.kill()
    assert await repeat_until_answered(servers, survivor, "SET k ann XX EX 600") == OK
    assert await repeat_until_answered(servers, survivor, "TENURE.TOKEN k ann") == token
    assert await repeat_until_answered(servers, survivor, "SETNX k bob") == 0
    sent_at = time.monotonic()
    reply = await repeat_until_answered(servers, survivor, "PEXPIRE k 300")
    # If the command had to be repeated, the lock can have expired meanwhile.
    assert reply == 1 or (reply == 0 and time.monotonic() - sent_at >= 0.29)
    assert (await tenure.cluster.acquire("k"))["token"] > token
    assert time.monotonic() - sent_at >= 0.29


@pytest.mark.parametrize("position", [0, -1], ids=["follower", "leader"])
async def test_node_that_is_cut_off_names_no_master(servers: Servers, position: int) -> None:
    tenure = await servers.three_nodes(is_relayed=True)
    node = tenure.cluster.nodes[position]
    idle = await connect(servers, tenure.ports[node])
    node.cut_off()
    await wait_until_not_ready(node)
    assert await idle.receive() == CLOSED
    for command in [FIND_MASTER, "SENTINEL MASTERS", f"SENTINEL MASTER {MASTER_NAME}"]:
        client = await connect_anonymously(servers, tenure.ports[node])
        assert await client.call(command) in (NOT_EXECUTED, CLOSED)
    node.recover()

    async def names_a_master() -> bool:
        client = await connect_anonymously(servers, tenure.ports[node])
        return isinstance(await client.call(FIND_MASTER), list)

    await wait_until("the node names a master again", names_a_master)


async def test_node_without_a_majority_returns_no_result(servers: Servers) -> None:
    tenure = servers.prepare(3)
    await tenure.cluster.start()
    *followers, leader = tenure.cluster.nodes
    commands = ["SET k ann NX", "SETNX held bob", "GET k", "EXISTS held", "DEL held", "PTTL held", "PEXPIRE k 9000"]
    scripts = [evaluation(lua.ACQUIRE, "l", "ann", 600_000), evaluation(lua.RELEASE, "held", "bob")]
    await hold(servers, tenure.ports[leader], "held")
    for follower in followers:
        follower.kill()
    await wait_until_not_ready(leader)
    for command in [*commands, *scripts]:
        client = await connect_anonymously(servers, tenure.ports[leader])
        _, reply = await client.pipeline(("AUTH", PASSWORD), command)
        assert reply in (NOT_EXECUTED, CLOSED), command
        assert await client.receive() == CLOSED
    followers[0].spawn()
    assert [len(await tenure.cluster.tokens(name)) for name in ["held", "k", "l"]] == [1, 0, 0]


async def test_acquire_with_an_unknown_outcome_gets_no_reply_and_is_not_released(servers: Servers) -> None:
    tenure = servers.prepare(3)
    await tenure.cluster.start()
    *followers, leader = tenure.cluster.nodes
    client = await connect(servers, tenure.ports[leader])
    for follower in followers:
        follower.kill()
    reply = await client.call("SET k ann NX EX 600")
    assert reply in (CLOSED, NOT_EXECUTED)
    # Only the old leader can win an election between these two, so it commits what it has appended.
    followers[0].spawn()
    value = await repeat_until_answered(servers, tenure.ports[leader], "GET k")
    print(f"{reply=} {value=}")
    assert value is None or reply == CLOSED
    # Real time: a release in the background would have come by then.
    await asyncio.sleep(1)
    assert await repeat_until_answered(servers, tenure.ports[leader], "GET k") == value
