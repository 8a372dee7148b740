"""Releases and cancellations at two servers over a PostgreSQL that turns slow."""

import asyncio

from driver import Driver
from exchange import Exchange
from faults import OUTCOME_UNKNOWN, Gate
from fixture import Fixture
from harness.waiting import LIMIT, wait_until
from scenarios.registry import FALSE_LOSS, rule
from scenarios.steps import LONG_TTL, wait_until_told_to_wait

# Far more than the 16 ended grants that a record remembers.
HOLDERS = 60
WAITERS = 300
NAMES = [f"lock{number}" for number in range(6)]


@rule(13, finds={"forgotten_release_is_a_loss": FALSE_LOSS}, nodes=2, has_postgres=True)
async def holders_release_together_over_a_slow_database(fixture: Fixture) -> None:
    driver = await start_driver(fixture)
    ids = await hold_permits(driver)
    answered: set[str] = set()

    async def lose_first_response(exchange: Exchange) -> None:
        leases = {entry["lease"] for entry in exchange.entries}
        # Otherwise chance decides which entries the server reports as slow.
        if not leases <= answered:
            exchange.replacement = OUTCOME_UNKNOWN
        answered.update(leases)

    fixture.proxy.response_faults["release"] = lose_first_response
    async with fixture.database.slow_down():
        for each in ids:
            driver.send(f"release {each}")
        await fixture.cluster.wait_until_free("pool")
    await expect_released(fixture, driver, ids)


@rule(13, finds={"forgotten_release_is_a_loss": FALSE_LOSS}, nodes=2, has_postgres=True)
async def holders_release_together_at_a_locked_row(fixture: Fixture) -> None:
    driver = await start_driver(fixture)
    ids = await hold_permits(driver)
    async with fixture.database.lock_row("pool"):
        for each in ids:
            driver.send(f"release {each}")
        await wait_until("the driver replies about another lock", lambda: any(map(driver.has_reply, NAMES)))
    await expect_released(fixture, driver, ids)


@rule(31, finds={"cancels_alone": "too many requests"}, nodes=2, has_postgres=True)
async def calls_are_cancelled_together_over_a_slow_database(fixture: Fixture) -> None:
    driver = await start_driver(fixture)
    blockers = [await fixture.cluster.acquire(name) for name in NAMES]
    ids = await queue_waiters(fixture, driver)
    # The first waiter of each lock has a grant that it does not know of.
    fixture.proxy.response_faults = {"wait": Gate(), "acquire": Gate()}
    await asyncio.gather(*map(fixture.cluster.release, blockers))
    async with fixture.database.slow_down():
        for each in ids:
            driver.send(f"cancel {each}")
        await expect_few_cancellation_requests(fixture)
    await asyncio.gather(*map(fixture.cluster.wait_until_free, NAMES))


@rule(31, finds={"splits_cancellations": "too many requests"}, nodes=2, has_postgres=True)
async def close_cancels_calls_together_over_a_slow_database(fixture: Fixture) -> None:
    driver = await start_driver(fixture)
    # Their work keeps the session open.
    for name in NAMES:
        await driver.acquire(name)
    await queue_waiters(fixture, driver)
    async with fixture.database.slow_down():
        driver.send("close client 600")
        await expect_few_cancellation_requests(fixture)
    await asyncio.gather(*[fixture.cluster.wait_for_queue(name, 0) for name in NAMES])


async def start_driver(fixture: Fixture) -> Driver:
    url = await fixture.proxy.listen_round_robin(fixture.cluster.nodes)
    return await fixture.start_driver(LONG_TTL, url, TENURE_CONNECT_TIMEOUT=f"{LIMIT:g}")


async def hold_permits(driver: Driver) -> list[str]:
    """Returns the IDs of the holders of the semaphore `pool`, mixed with those of other locks."""
    ids = []
    for name in NAMES:
        for number in range(HOLDERS // len(NAMES)):
            ids.append(f"{name}-permit{number}")
            driver.send(f"acquire {ids[-1]} pool forever permits={HOLDERS}")
        ids.append(name)
        driver.send(f"acquire {name} {name} forever")
    for each in ids:
        await driver.expect_grant(each)
    return ids


async def expect_released(fixture: Fixture, driver: Driver, ids: list[str]) -> None:
    for each in ids:
        await driver.expect(each, "released")
    driver.assert_no_loss()
    await asyncio.gather(*map(fixture.cluster.wait_until_free, ["pool", *NAMES]))


async def queue_waiters(fixture: Fixture, driver: Driver) -> list[str]:
    ids = [f"waiter{number}" for number in range(WAITERS)]
    for number, each in enumerate(ids):
        driver.send(f"acquire {each} {NAMES[number % len(NAMES)]} forever")
    await wait_until_told_to_wait(fixture, WAITERS)
    return ids


async def expect_few_cancellation_requests(fixture: Fixture) -> None:
    """Follows each cancellation until an attempt ends otherwise than as slow. After a timeout, it may go alone."""

    def have_ended() -> bool:
        count, ended = 0, set[str]()
        for each in fixture.proxy.received("release"):
            ids = [entry["request_id"] for entry in each.entries]
            count += not ended.issuperset(ids)
            if each.status or fixture.proxy.connections[each.connection - 1].is_closed:
                results = zip(ids, each.response.get("results", [{}] * len(ids)), strict=True)
                ended.update(id for id, result in results if result.get("error", {}).get("reason") != "slow")
        assert count <= WAITERS / 3, "too many requests to cancel"
        return len(ended) >= WAITERS

    await wait_until("the client cancels all requests", have_ended)
