"""The order and the cost of waiters."""

import asyncio
import signal
import time

from exchange import Exchange
from faults import Gate, delay, when
from fixture import Fixture
from harness.waiting import wait_until
from scenarios.registry import NO_REPLY, rule
from scenarios.steps import (
    CONNECTIONS_MAX,
    LONG_TTL,
    expect_served_in_order,
    queue,
    wait_until_told_to_wait,
)

# Seconds: more than two responses of the session's wait.
IDLE_TIME = 11.0


@rule(
    22,
    finds={
        "one_caller_at_a_time": "have the response `waiting`",
        "polls": "send nothing",
        "short_hold": "too many requests",
    },
)
async def idle_waiters_send_nothing(fixture: Fixture) -> None:
    proxy, driver = fixture.proxy, await fixture.start_driver(LONG_TTL)
    blocker = await queue(fixture, driver)
    # More than one request can take. One after the other, they would need minutes.
    count = 300
    proxy.response_faults["acquire"] = delay(0.5)
    for number in range(count):
        driver.send(f"acquire other{number} busy forever")
    await wait_until_told_to_wait(fixture, count + 1)

    def is_recent(exchange: Exchange) -> bool:
        return exchange.arrived > time.monotonic() - IDLE_TIME

    await wait_until("the waiters send nothing", lambda: not is_recent(proxy.received("acquire")[-1]))
    assert sum(map(is_recent, proxy.exchanges)) <= 6, "too many requests"
    assert proxy.count_open_connections() <= CONNECTIONS_MAX, "too many connections"
    await fixture.cluster.release(blocker)
    await driver.expect_grant("waiter")


@rule(22, finds={"callers_overtake": "a later caller has passed"})
async def callers_are_served_in_order_after_a_slow_request(fixture: Fixture) -> None:
    proxy, driver = fixture.proxy, await fixture.start_driver(LONG_TTL)
    blocker = await fixture.cluster.acquire("busy")
    proxy.request_faults["acquire"] = requests = Gate()
    driver.send("acquire first busy forever")
    slow = await requests.first()
    # Requests on one WebSocket keep their order.
    proxy.request_faults["acquire"] = when(lambda exchange: exchange.connection == slow.connection, requests)
    for caller in ("second", "third"):
        driver.send(f"acquire {caller} busy forever")
        # Real time: nothing shows that a call has begun, because it must send nothing yet.
        await asyncio.sleep(1)
    requests.open()
    await fixture.cluster.wait_for_queue("busy", 3)
    await fixture.cluster.release(blocker)
    await expect_served_in_order(driver, ["first", "second", "third"])


@rule(22, finds={"one_request_for_all_names": NO_REPLY})
async def names_do_not_delay_each_other(fixture: Fixture) -> None:
    driver, requests = await fixture.start_driver(LONG_TTL), Gate()
    fixture.proxy.request_faults["acquire"] = when(lambda exchange: exchange.is_about("slow"), requests)
    driver.send("acquire slow slow forever")
    await requests.first()
    await driver.acquire("a")


@rule(22)
async def waiter_of_a_killed_client_is_passed(fixture: Fixture) -> None:
    cluster, driver = fixture.cluster, await fixture.start_driver(LONG_TTL)
    blocker = await queue(fixture, driver)
    await wait_until_told_to_wait(fixture)
    await wait_until("the session waits", lambda: fixture.proxy.received("wait"))
    await driver.end(signal.SIGKILL)

    async def is_absent() -> bool:
        return bool((await cluster.view("busy"))["queue"][0].get("absent"))

    await wait_until("the waiter is absent", is_absent)
    await cluster.release(blocker)
    await cluster.acquire("busy")
