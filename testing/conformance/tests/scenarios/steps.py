"""Times and steps that scenarios of several rules share."""

import re
from collections.abc import Awaitable, Callable

from driver import Driver
from exchange import Exchange
from faults import NOT_EXECUTED, Gate, respond
from fixture import Fixture
from harness.cluster import Fields
from harness.waiting import wait_until

# TTLs of the session, in seconds. A correct client that must keep its lock has 6 s of `TTL` to spare.
TTL = 15.0
# For scenarios that wait for an expiry or a keep-alive.
SHORT_TTL = 9.0
# For scenarios in which no expiry or keep-alive may do the work of the client.
LONG_TTL = 600.0
# How late a timer of the client may be on a busy machine. `check` has no such allowance.
NOTICE_MAX = 3.0
# How long a waiter at a bad node may take to get a free lock. One that stays there needs more than 25 s.
MOVE_MAX = 18.0
# Longer than the 10 s after which clients give up a request that is not in a queue.
OUTAGE = 12.0
# A pool of about 16, the keep-alives and the wait, and those that a move has left.
CONNECTIONS_MAX = 40


def refuse_comparisons(fixture: Fixture) -> None:
    """For scenarios in which a comparison would make up for missed news or a missing release."""
    fixture.proxy.request_faults["compare"] = respond(NOT_EXECUTED)


async def expect_held(fixture: Fixture, driver: Driver, name: str, token: int, seconds: float = TTL) -> None:
    """Client and server must agree on the grant after it would have expired without keep-alives."""
    await driver.expect_no_loss(seconds + 1)
    await driver.ask("check", name, "valid")
    assert await fixture.cluster.tokens(name) == [token]


async def assert_not_freed(fixture: Fixture, name: str) -> None:
    assert await fixture.cluster.tokens(name), f"{name} was freed under its work"


async def expect_cause(driver: Driver, id: str, pattern: str) -> None:
    assert await driver.expect_loss(id) == "unreachable"
    assert re.search(pattern, driver.messages[id], re.IGNORECASE), "the loss does not name its cause"


async def expect_one_grant_and_release(fixture: Fixture, url: str | None = None) -> None:
    driver = await fixture.start_driver(LONG_TTL, url)
    driver.send("acquire a a 0")
    token = await driver.expect_grant("a")
    assert await fixture.cluster.tokens("a") == [token]
    await driver.ask("release", "a", "released")
    await fixture.cluster.wait_until_free("a")
    assert len((await fixture.cluster.view("a"))["history"]) == 1, "the lock was granted twice"


async def queue(fixture: Fixture, driver: Driver) -> Fields:
    """Lets the client wait for the lock `busy`, with the ID `waiter`. Returns the grant that blocks it."""
    blocker = await fixture.cluster.acquire("busy")
    driver.send("acquire waiter busy forever")
    await fixture.cluster.wait_for_queue("busy", 1)
    return blocker


async def queue_before_a_rival(fixture: Fixture, driver: Driver) -> Fields:
    """Like `queue`. If the client loses its position, a second waiter gets the lock and keeps it."""
    blocker = await queue(fixture, driver)
    fixture.start_task(fixture.cluster.acquire("busy"))
    await fixture.cluster.wait_for_queue("busy", 2)
    return blocker


async def queue_several(fixture: Fixture, driver: Driver, count: int) -> list[str]:
    """Lets so many callers join the empty queue of `busy`, one after the other. Returns their IDs."""
    ids = [f"waiter{number}" for number in range(count)]
    for length, caller in enumerate(ids, 1):
        driver.send(f"acquire {caller} busy forever")
        await fixture.cluster.wait_for_queue("busy", length)
    return ids


async def expect_served_in_order(driver: Driver, ids: list[str]) -> None:
    for caller in ids:
        await wait_until("the driver replies about a waiter", lambda: any(map(driver.has_reply, ids)))
        assert driver.has_reply(caller), f"a later caller has passed {caller}"
        await driver.expect_grant(caller)
        await driver.ask("release", caller, "released")


async def wait_until_told_to_wait(fixture: Fixture, count: int = 1) -> None:
    """Afterwards so many waiters depend on the session's wait, also if their first attempts had a `hold`."""

    def are_told() -> bool:
        return len({each for exchange in fixture.proxy.answered("acquire") for each in exchange.queued_ids}) >= count

    await wait_until(f"{count} requests have the response `waiting`", are_told)


async def wait_until_read(fixture: Fixture, has_news: Callable[[Exchange], object]) -> None:
    """The client has read a response of the session's wait when it sends the next request."""

    def is_read() -> bool:
        return any(wait.is_answered.is_set() and has_news(wait) for wait in fixture.proxy.received("wait")[:-1])

    await wait_until("the client reads the news", is_read)


async def overtake_grant(fixture: Fixture, driver: Driver, act: Callable[[str], Awaitable[None]], news: str) -> int:
    """Acts on the lock `a`, and lets the client read these news before its grant. Returns the token."""
    fixture.proxy.response_faults["acquire"] = grants = Gate()
    driver.send("acquire a a forever")
    await grants.first()
    [token] = await fixture.cluster.tokens("a")
    await act("a")
    await wait_until_read(fixture, lambda wait: wait.response.get(news))
    # Further responses could report it again.
    fixture.proxy.response_faults["wait"] = Gate()
    grants.open()
    return token
