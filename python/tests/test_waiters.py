"""The order and the cost of waiters."""

import asyncio
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import KEY, SOON, AsyncTest, Proxy, Server, await_waiters, eventually

import tenure
from tenure import aio


def test_many_waiters_send_nothing_and_are_served_in_order(start: Callable[..., Server], size_divisor: int) -> None:
    count = 10_000 // size_divisor
    server = start("--durability", "memory")
    proxy = Proxy(server.url)
    served: list[int] = []

    async def wait(client: aio.Tenure, number: int) -> None:
        async with client.lock("a"):
            served.append(number)

    def watch_idle_waiters() -> None:
        eventually(lambda: b"seq-%010d" % (count + 1) in proxy.received[-4096:])
        with tenure.Tenure(server.url, api_key=KEY) as locks:
            await_waiters(locks, "a", count)
        # A late response may still cause a repetition during the first of these waits.
        for _ in range(2):
            proxy.received.clear()
            eventually(lambda: b"/wait" in proxy.received)
        assert b"/acquire" not in proxy.received
        assert proxy.connections < 50

    async def test() -> None:
        async with aio.Tenure(proxy.url, api_key=KEY, session_ttl="1h") as client:
            async with client.lock("a"):
                waiters = [asyncio.create_task(wait(client, number)) for number in range(count)]
                await asyncio.to_thread(watch_idle_waiters)
            await asyncio.wait_for(asyncio.gather(*waiters), 10 * SOON)

    try:
        asyncio.run(test())
    finally:
        proxy.close()
    assert served == list(range(count))


def test_callers_go_on_when_their_sender_is_cancelled(work: Callable[[AsyncTest], None], locks: tenure.Tenure) -> None:
    async def test(client: aio.Tenure) -> None:
        async with client.lock("a"):
            first, *others = [asyncio.create_task(client.lock("a").acquire()) for _ in range(4)]
            asyncio.get_running_loop().call_soon(first.cancel)
            await asyncio.wait([first])
        for other in others:
            assert await (await other).release()

    work(test)
    assert not locks.lock("a").locked()


def test_cancelled_call_ends_after_its_request(
    work: Callable[[AsyncTest], None], locks: tenure.Tenure, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tenure._locks.CANCELLATION_MAX", SOON)

    async def test(client: aio.Tenure) -> None:
        async def wait() -> None:
            with pytest.raises(asyncio.CancelledError):
                await client.lock("a").acquire()
            [session] = client._client.state().live_sessions()
            assert not session.tickets

        waiter = asyncio.create_task(wait())
        await asyncio.to_thread(await_waiters, locks, "a", 1)
        waiter.cancel()
        await waiter

    with locks.lock("a"):
        work(test)


def test_grant_tells_how_long_its_call_has_waited(locks: tenure.Tenure) -> None:
    with ThreadPoolExecutor(1) as threads, locks.lock("a"):
        began, call = time.monotonic(), threads.submit(locks.lock("a").acquire)
        await_waiters(locks, "a", 1)
        queued = time.monotonic()
        assert locks.election("b").lead("", lambda grant: grant.waited)
        assert locks.once("c", every="1h")(lambda: tenure.current_grant().waited)()
        least = time.monotonic() - queued
    assert least < call.result().waited < time.monotonic() - began
    with locks.resume(call.result().hand_over()) as resumed:
        assert resumed.waited
