"""The notice that tells work to stop. With `LONG_TTL` only the session's wait can bring it in time."""

from driver import Driver
from fixture import Fixture
from harness.waiting import wait_until
from scenarios.registry import LOST, NO_NOTICE, NO_STOP, rule
from scenarios.steps import LONG_TTL, TTL, assert_not_freed, expect_held, overtake_grant


@rule(24, finds={"ignores_notices_of_wait": NO_STOP})
async def break_stops_the_work_at_once(fixture: Fixture) -> None:
    driver = await fixture.start_driver(LONG_TTL)
    await driver.acquire("a")
    await driver.acquire("b")
    await fixture.cluster.break_lock("a")
    assert await driver.expect_stop("a") == "broken"
    assert await driver.expect_loss("a") == "broken"
    await driver.ask("check", "b", "valid")
    assert not driver.stops["b"], "other work was told to stop"


@rule(24, finds={"ignores_recalls": NO_STOP, "stops_twice": "more than one notice"})
async def recall_stops_the_work_at_once_and_only_once(fixture: Fixture) -> None:
    driver = await fixture.start_driver(LONG_TTL)
    await driver.acquire("a")
    await fixture.cluster.recall("a")
    assert await driver.expect_stop("a") == "recalled"
    await fixture.cluster.break_lock("a")

    async def is_invalid() -> bool:
        driver.send("check a")
        return await driver.reply("a") == "invalid"

    await wait_until("the grant is invalid", is_invalid)
    assert driver.stops["a"] == ["recalled"], "more than one notice"


@rule(24, finds={"recall_is_a_loss": LOST})
async def recalled_grant_stays_valid_until_it_is_released(fixture: Fixture) -> None:
    driver = await fixture.start_driver(TTL)
    token = await driver.acquire("a")
    await fixture.cluster.recall("a")
    await driver.expect_stop("a")
    await expect_held(fixture, driver, "a", token)
    await driver.ask("release", "a", "released")


@rule(24, finds={"forgets_early_news": NO_STOP})
async def recall_overtakes_the_grant(fixture: Fixture) -> None:
    driver = await fixture.start_driver(LONG_TTL)
    await overtake_grant(fixture, driver, fixture.cluster.recall, "recalled")
    await driver.expect_grant("a")
    assert await driver.expect_stop("a") == "recalled"


@rule(24, finds={"ignores_outer_lock": "middle is told", "nests_one_level": "inner is told"})
async def loss_of_an_outer_lock_stops_all_work_inside(fixture: Fixture) -> None:
    driver = await nest(fixture)
    await fixture.cluster.break_lock("outer")
    for name in ("middle", "inner"):
        await driver.expect_stop(name)
        await assert_not_freed(fixture, name)


@rule(24, finds={"release_stops_inner_work": "without a cause", "ignores_outer_lock": NO_STOP})
async def recall_of_an_outer_lock_stops_work_and_its_release_does_not(fixture: Fixture) -> None:
    driver = await nest(fixture)
    await driver.ask("release", "outer", "released")
    await driver.acquire("other")
    assert not driver.stops["middle"] + driver.stops["inner"], "work was told to stop without a cause"
    await fixture.cluster.recall("middle")
    await driver.expect_stop("inner")


@rule(25, finds={"error_ends_renewal": LOST})
async def renewal_outlasts_errors_in_the_process(fixture: Fixture) -> None:
    ttl = 12
    driver = await fixture.start_driver(ttl)
    token = await driver.acquire("a")
    driver.send(f"disturb process {ttl}")
    await driver.expect("process", "disturbed")
    await expect_held(fixture, driver, "a", token, 0)
    fixture.proxy.stop_traffic()
    assert await driver.expect_loss("a") == "unreachable"


@rule(25, finds={"error_ends_wait": NO_NOTICE})
async def notices_outlast_errors_in_the_process(fixture: Fixture) -> None:
    driver = await fixture.start_driver(LONG_TTL)
    await driver.acquire("a")
    await driver.acquire("b")
    driver.send("disturb process 3")
    await driver.expect_no_loss(1)
    fixture.proxy.close_connections()
    await fixture.cluster.break_lock("a")
    await driver.expect("process", "disturbed")
    await fixture.cluster.break_lock("b")
    assert await driver.expect_loss("b") == "broken"
    await driver.ask("check", "a", "invalid")


async def nest(fixture: Fixture) -> Driver:
    driver = await fixture.start_driver(LONG_TTL)
    await driver.acquire("outer")
    await driver.acquire("middle", "under=outer")
    await driver.acquire("inner", "under=middle")
    return driver
