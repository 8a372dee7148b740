"""Channels, on which waiters learn of a release."""

import asyncio

import pytest

from harness.waiting import wait_until
from resp import CLOSED, FORBIDDEN, OK, REJECTED, AnyError, Client, Push, connect, repeat_until_answered
from servers import PASSWORD, Servers, Storage, Tenure

RELEASE_AND_PUBLISH = "redis.call('del', KEYS[1]) redis.call('publish', ARGV[1], KEYS[1])"
on_the_log = pytest.mark.parametrize("storage", ["log"])


async def subscribe(servers: Servers, port: int, command: str, password: str = PASSWORD) -> Client:
    subscriber = await connect(servers, port, password)
    assert await subscriber.call(command) == [*command.split(), 1]
    return subscriber


@pytest.mark.parametrize("protocol", [2, 3])
async def test_subscriber_gets_what_redis_sends(servers: Servers, protocol: int) -> None:
    async def converse(port: int) -> list[object]:
        subscriber, publisher = await connect(servers, port), await connect(servers, port)
        await subscriber.call("HELLO", protocol)
        seen = await subscriber.pipeline("UNSUBSCRIBE", "SUBSCRIBE", "SUBSCRIBE a", "SUBSCRIBE a", "PSUBSCRIBE [ab]*")
        seen += await publisher.pipeline(("PUBLISH a", b"\xff\r\n"), "PUBLISH c 1", ("PUBLISH bb", ""), "PUBLISH a")
        seen += [await subscriber.receive() for _ in range(3)]
        seen += await subscriber.pipeline("PING", "GET k", "UNSUBSCRIBE b", "PUNSUBSCRIBE", "UNSUBSCRIBE", "GET k")
        return [*seen, await publisher.call("PUBLISH a 1")]

    assert await converse((await servers.tenure()).port) == await converse(servers.redis().port)


async def test_message_reaches_each_node(servers: Servers, storage: Storage) -> None:
    tenure = await servers.three_nodes(storage=storage)
    subscribers = [await subscribe(servers, port, "subscribe released") for port in tenure.ports.values()]
    received = asyncio.gather(*(subscriber.receive() for subscriber in subscribers))

    async def is_received() -> bool:
        """Messages are lost until the nodes have connected."""
        await repeat_until_answered(servers, tenure.port, ("PUBLISH released", b'\xff "'))
        return received.done()

    await wait_until("each subscriber has a message", is_received)
    assert await received == [["message", "released", '\xff "']] * 3


async def test_message_follows_the_release_before_it(servers: Servers, tenure: Tenure, client: Client) -> None:
    subscriber = await connect(servers, tenure.port)
    await subscriber.pipeline("HELLO 3", "SUBSCRIBE released", "SETNX k ann")
    client.send(*["EXPIRE k 600"] * 10, "DEL k", "PUBLISH released k")
    assert await subscriber.receive() == Push(["message", "released", "k"])
    assert await subscriber.call("GET k") is None


@pytest.mark.parametrize("end", ["expiry", "native release"])
async def test_waiters_are_woken_without_a_publisher(
    servers: Servers, tenure: Tenure, client: Client, end: str
) -> None:
    expected = {
        "subscribe redisson_lock__channel:{locks:k}": ["message", "redisson_lock__channel:{locks:k}", "0"],
        "subscribe locks-channel": ["message", "locks-channel", "locks:k"],
        "psubscribe locks-channel:*": ["pmessage", "locks-channel:*", "locks-channel:locks:k", "locks:k"],
    }
    subscribers = {command: await subscribe(servers, tenure.port, command) for command in expected}
    if end == "expiry":
        assert await client.pipeline("SELECT 2", "SET locks:k ann NX EX 600") == [OK, OK]
        client.send("PEXPIRE locks:k 100")
    else:
        await tenure.cluster.release(await tenure.cluster.acquire("locks:k"))
    assert {command: await subscriber.receive() for command, subscriber in subscribers.items()} == expected


@on_the_log
async def test_api_key_gets_only_the_messages_of_its_locks(servers: Servers, tenure: Tenure, client: Client) -> None:
    created = await tenure.cluster.call("POST", "/v1/keys", {"name": "app", "roles": ["lock"], "prefixes": ["app/"]})
    subscriber = await subscribe(servers, tenure.port, "subscribe released", created["key"])
    publisher = await connect(servers, tenure.port, created["key"])
    assert await publisher.pipeline("PUBLISH released k", "PUBLISH app/released k") == [FORBIDDEN, 0]
    assert await client.run(RELEASE_AND_PUBLISH, "other/k", "released") is None
    assert await publisher.run(RELEASE_AND_PUBLISH, "app/k", "released") is None
    assert await subscriber.receive() == ["message", "released", "app/k"]
    await tenure.cluster.call("DELETE", "/v1/keys/app")
    assert [await subscriber.receive(), await subscriber.receive()] == [FORBIDDEN, CLOSED]


@on_the_log
async def test_client_cannot_publish_as_a_sentinel(tenure: Tenure, client: Client) -> None:
    assert await client.call("PUBLISH +switch-master text") == FORBIDDEN
    with pytest.raises(RuntimeError, match="reserved"):
        await tenure.cluster.call("POST", "/v1/topics/~tenure%2Fredis%2Fsentinels", {})
    await tenure.cluster.call("POST", "/v1/topics/~tenure%2Fnews", {})


@on_the_log
async def test_rejected_subscription_leaves_nothing(client: Client) -> None:
    assert await client.call("SUBSCRIBE a", *range(1024)) == AnyError("ERR", "1024 subscriptions")
    assert await client.pipeline(("PSUBSCRIBE a", "b" * 257), "SUBSCRIBE a __keyevent@0__:del") == [REJECTED] * 2
    assert await client.pipeline(("PUBLISH a", "b" * 8192), "PUBLISH a b") == [REJECTED, 0]


@on_the_log
async def test_subscriber_that_does_not_read_is_disconnected(servers: Servers, tenure: Tenure, client: Client) -> None:
    subscriber = await subscribe(servers, tenure.port, "subscribe a")

    async def is_overrun() -> bool:
        return 0 in await client.pipeline(*[("PUBLISH a", "b" * 4000)] * 1000)

    await wait_until("a message is dropped", is_overrun)
    while isinstance(reply := await subscriber.receive(), list):
        pass
    assert [reply, await subscriber.receive()] == [AnyError("ERR", "behind"), CLOSED]
