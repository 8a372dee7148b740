"""Time limits of calls and of grants."""

import time

from driver import Driver
from fixture import Fixture
from scenarios.registry import FREED, NO_NOTICE, NO_REPLY, NOT_FREE, rule
from scenarios.steps import LONG_TTL, NOTICE_MAX, assert_not_freed, wait_until_told_to_wait

# All in seconds.
WAIT, ALLOWANCE, GRACE_MAX = 3, 1, 5
CALL_MAX = WAIT + ALLOWANCE + NOTICE_MAX


@rule(27, finds={"held_is_unavailable": "got `error unavailable`"})
async def wait_for_a_held_lock_ends_with_held(fixture: Fixture) -> None:
    driver = await start_session(fixture)
    await fixture.cluster.acquire("busy")
    start = time.monotonic()
    driver.send(f"acquire waiter busy {WAIT}")
    await driver.expect("waiter", "held", CALL_MAX)
    assert time.monotonic() - start > WAIT - 0.5, "the wait has ended early"
    await fixture.cluster.wait_for_queue("busy", 0)


@rule(27, finds={"adds_connect_timeout": NO_REPLY, "end_ignores_limit": NO_REPLY})
async def calls_end_in_time_at_a_silent_server(fixture: Fixture) -> None:
    driver = await start_session(fixture)
    fixture.proxy.stop_traffic()
    driver.send(f"acquire waiter b {WAIT}")
    await driver.expect("waiter", "error unavailable", CALL_MAX)
    driver.send("close client 1")
    await driver.expect("client", "closed", 1 + NOTICE_MAX)


@rule(27, finds={"no_connect_timeout": NO_REPLY, "adds_connect_timeout": NO_REPLY})
async def calls_end_in_time_if_no_session_can_be_opened(fixture: Fixture) -> None:
    fixture.cluster.nodes[0].kill()
    driver = await fixture.start_driver(LONG_TTL, fixture.addresses_without_proxy())
    driver.send("acquire attempt a 0")
    await driver.expect("attempt", "error unavailable")
    # This caller must not delay the next one.
    driver.send("acquire patient a forever")
    driver.send(f"acquire waiter a {WAIT}")
    await driver.expect("waiter", "error unavailable", CALL_MAX)


@rule(27, finds={"queued_means_held": "got `held`"})
async def queued_wait_ends_with_unavailable_if_the_server_has_failed(fixture: Fixture) -> None:
    driver = await start_session(fixture)
    await fixture.cluster.acquire("busy")
    driver.send(f"acquire waiter busy {2 * WAIT}")
    await wait_until_told_to_wait(fixture)
    fixture.cluster.nodes[0].kill()
    await driver.expect("waiter", "error unavailable", WAIT + CALL_MAX)


@rule(28, finds={"silent_leak": NO_REPLY, "releases_leaked_grant": FREED})
async def forgotten_grant_is_reported_and_stays(fixture: Fixture) -> None:
    driver = await fixture.start_driver(LONG_TTL)
    await driver.acquire("a", "plain")
    driver.send("forget a")
    reply = await driver.reply("a")
    # Where dropping a grant is the way to release it, none can be forgotten.
    if reply == "released":
        await fixture.cluster.wait_until_free("a")
        return
    assert reply == "leaked"
    await driver.acquire("b")
    await assert_not_freed(fixture, "a")


@rule(28, finds={"ignores_at_most": NO_NOTICE, "keeps_lock_after_at_most": NOT_FREE})
async def grant_ends_after_at_most(fixture: Fixture) -> None:
    driver = await fixture.start_driver(LONG_TTL)
    await driver.acquire("b")
    start = time.monotonic()
    await driver.acquire("a", f"at_most={WAIT}")
    assert await driver.expect_loss("a", WAIT + NOTICE_MAX) == "at_most"
    assert time.monotonic() - start > WAIT - 0.5, "the grant has ended early"
    assert await driver.expect_stop("a") == "at_most"
    await driver.ask("check", "a", "invalid")
    await fixture.cluster.wait_until_free("a", GRACE_MAX + NOTICE_MAX)
    await driver.ask("check", "b", "valid")


async def start_session(fixture: Fixture) -> Driver:
    """Afterwards the start of the driver adds nothing to the time of a call."""
    driver = await fixture.start_driver(LONG_TTL)
    await driver.acquire("a")
    await driver.ask("release", "a", "released")
    return driver
