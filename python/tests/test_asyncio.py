"""Locks as tasks use them."""

import asyncio
import contextlib
import socket
import sys
import time
from collections.abc import Awaitable, Callable

import pytest
from conftest import KEY, SOON, AsyncTest, break_lock, is_being_read

import tenure
from tenure import aio
from tenure._http import Body, Response
from tenure._io import LoopStream


async def eventually(is_true: Callable[[], Awaitable[bool]]) -> None:
    """The fixture `work` limits the time."""
    while not await is_true():
        await asyncio.sleep(0.05)


async def await_waiters(locks: aio.Tenure, name: str, count: int) -> None:
    async def is_reached() -> bool:
        return bool((await locks.why(name))["queue_length"] == count)

    await eventually(is_reached)


def test_lock_is_held_and_released(work: Callable[[AsyncTest], None]) -> None:
    async def test(locks: aio.Tenure) -> None:
        async with locks.lock("a", note="invoice run") as grant:
            assert (await locks.why("a"))["holders"][0]["note"] == "invoice run"
            assert await locks.lock("a").try_acquire() is None
            assert await locks.lock("a").locked()
            with pytest.raises(tenure.RequestError, match="this task holds a already"):
                await locks.lock("a").__aenter__()
            assert 25 < grant.valid_for <= 30
        assert (await locks.why("a"))["holders"] == []

    work(test)


def test_tasks_share_a_lock(work: Callable[[AsyncTest], None]) -> None:
    async def test(locks: aio.Tenure) -> None:
        lock, inside, tokens = locks.lock("a"), set[int](), []

        async def enter(number: int) -> None:
            async with lock as grant:
                assert not inside
                inside.add(number)
                tokens.append(grant.token)
                await asyncio.sleep(0)
                inside.remove(number)

        await asyncio.gather(*(enter(number) for number in range(50)))
        assert tokens == sorted(set(tokens))

    work(test)


def test_thousand_waiters_are_served_in_order(work: Callable[[AsyncTest], None]) -> None:
    async def test(locks: aio.Tenure) -> None:
        served, are_enough = [], asyncio.Event()

        async def wait(number: int) -> None:
            async with locks.lock("a", note=str(number)):
                served.append(number)
                if len(served) == 20:
                    are_enough.set()

        async with locks.lock("a"):
            waiters = [asyncio.create_task(wait(number)) for number in range(1000)]
            await await_waiters(locks, "a", 1000)
            queue = [int(waiter["note"]) for waiter in (await locks.why("a"))["queue"]]
        await are_enough.wait()
        for waiter in waiters:
            waiter.cancel()
        await asyncio.wait(waiters)
        assert served[:20] == queue[:20]

    work(test)


def test_task_is_cancelled_when_its_lock_is_lost(work: Callable[[AsyncTest], None], locks: tenure.Tenure) -> None:
    async def test(client: aio.Tenure) -> None:
        async def hold() -> None:
            async with client.lock("a"):
                await asyncio.to_thread(break_lock, locks, "a", "host died")
                await asyncio.Event().wait()

        with pytest.raises(tenure.LockLostError) as caught:
            await hold()
        assert caught.value.why == "host died"
        # It was not cancelled from outside, and goes on.
        task = asyncio.current_task()
        assert task
        assert sys.version_info < (3, 11) or not task.cancelling()
        await asyncio.sleep(0)

    work(test)


def test_cancelled_task_is_cancelled_and_not_told_of_a_loss(work: Callable[[AsyncTest], None]) -> None:
    async def test(locks: aio.Tenure) -> None:
        is_held = asyncio.Event()

        async def hold() -> None:
            async with locks.lock("a"):
                is_held.set()
                await asyncio.Event().wait()

        task = asyncio.create_task(hold())
        await is_held.wait()
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert (await locks.why("a"))["holders"] == []

    work(test)


def test_cancelled_wait_leaves_the_queue(work: Callable[[AsyncTest], None]) -> None:
    async def test(locks: aio.Tenure) -> None:
        async with locks.lock("a"):
            task = asyncio.create_task(locks.lock("a").acquire())
            await await_waiters(locks, "a", 1)
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task
            await await_waiters(locks, "a", 0)
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(locks.lock("a").acquire(), 0.1)
            await await_waiters(locks, "a", 0)
            with pytest.raises(tenure.LockHeldError):
                await locks.lock("a", wait=0.1).acquire()
            assert (await locks.why("a"))["queue_length"] == 0

    work(test)


def test_client_works_in_one_loop_after_the_other(url: str) -> None:
    client = aio.Tenure(url, api_key=KEY)

    async def enter() -> int:
        async with client.lock("a") as grant:
            return grant.token

    tokens = [asyncio.run(enter()) for _ in range(3)]
    assert tokens == sorted(set(tokens))
    asyncio.run(client.close())


def test_blocked_loop_loses_nothing(url: str, locks: tenure.Tenure) -> None:
    async def block() -> None:
        async with aio.Tenure(url, api_key=KEY, session_ttl=1) as client, client.lock("a") as grant:
            # Real time: the loop is blocked for longer than the session lasts without a renewal.
            time.sleep(1.5)
            grant.check()
            assert locks.lock("a").try_acquire() is None

    asyncio.run(block())


def test_functions_run_under_a_lock(work: Callable[[AsyncTest], None]) -> None:
    async def test(locks: aio.Tenure) -> None:
        @locks.lock("a")
        async def holders() -> int:
            return len((await locks.why("a"))["holders"])

        @locks.once("report", every=60)
        async def report() -> str:
            return "done"

        assert await holders() == 1
        assert [await report(), await report()] == ["done", None]

    work(test)


def test_tables_resources_and_messages_are_there_too(work: Callable[[AsyncTest], None]) -> None:
    async def test(locks: aio.Tenure) -> None:
        table = locks.table("t")
        revision = await table.create("key", 1)
        assert [row.revision async for row in table.rows()] == [revision]
        async with locks.resources("network").create("n1", "blue") as operation:
            assert operation.op == "create"
        networks = [network async for network in locks.resources("network").list()]
        assert [(network.id, network.status) for network in networks] == [("n1", "ACTIVE")]
        async with locks.subscribe("topic") as messages:
            await locks.publish("topic", {"a": 1})
            assert (await anext(messages)).value == {"a": 1}
        async with locks.changes(table="t") as changes:
            await table.set("key", 2)
            assert (await anext(changes)).value == 2

    work(test)


def test_position_of_a_consumer_is_stored_by_the_client(url: str, locks: tenure.Tenure) -> None:
    async def read(count: int) -> list[str]:
        async with aio.Tenure(url, api_key=KEY) as client:
            changes = client.changes(table="t", consumer="billing", after="0")
            return [(await anext(changes)).name for _ in range(count)]

    for key in ("a", "b", "c"):
        locks.table("t").create(key, 0)
    assert asyncio.run(read(3)) == ["a", "b", "c"]
    assert asyncio.run(read(1)) == ["c"]


def test_cancelled_read_loses_nothing() -> None:
    response = (
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5;x=y\r\nfirst\r\n6\r\nsecond\r\n0\r\nA: b\r\n\r\n"
    )

    async def read() -> bytes:
        here, there = socket.socketpair()
        here.setblocking(False)
        stream, received = LoopStream(here), b""
        with here, there:
            head, _, rest = response.partition(b"\r\n\r\n")
            stream.set_timeout(SOON)
            body = Body(stream, Response(head.decode() + "\r\n"), b"")
            for letter in rest:
                there.send(bytes([letter]))
                with contextlib.suppress(asyncio.TimeoutError):
                    while part := await asyncio.wait_for(body.read(), 0.001):
                        received += part
            assert await body.read() == b""
        return received

    assert asyncio.run(read()) == b"firstsecond"


def test_stream_is_closed_while_a_task_waits_for_it(work: Callable[[AsyncTest], None]) -> None:
    async def test(locks: aio.Tenure) -> None:
        async with locks.changes() as changes:
            waiting = asyncio.create_task(anext(changes, None))
            await eventually(lambda: asyncio.to_thread(is_being_read, changes))
            await changes.close()
            assert await waiting is None

    work(test)
