"""The session and its validity."""

import asyncio
import time

from driver import Driver
from faults import SESSION_UNKNOWN, Gate, fail_entries
from fixture import Fixture
from scenarios.registry import FREED, LOST, NO_NOTICE, NOT_FREE, STILL_VALID, rule
from scenarios.steps import (
    LONG_TTL,
    NOTICE_MAX,
    SHORT_TTL,
    TTL,
    assert_not_freed,
    expect_held,
    overtake_grant,
    refuse_comparisons,
)

# The default, with `TTL`.
GRACE = TTL / 4


@rule(1, finds={"no_keep_alives": LOST, "session_for_each_lock": "different sessions"})
async def locks_share_one_session_that_is_kept_alive(fixture: Fixture) -> None:
    driver = await fixture.start_driver(TTL)
    for name in "ab":
        driver.send(f"acquire {name} {name} forever")
    tokens = {name: await driver.expect_grant(name) for name in "ab"}
    sessions = {(await fixture.cluster.view(name))["holders"][0]["session"] for name in "ab"}
    assert len(sessions) == 1, "the locks have different sessions"
    await expect_held(fixture, driver, "a", tokens["a"])
    assert len(fixture.proxy.answered("keepalive")) >= 2, "too few keep-alives"


@rule(2, finds={"ignores_news_of_keep_alives": NO_NOTICE})
async def keep_alive_reports_a_break(fixture: Fixture) -> None:
    refuse_comparisons(fixture)
    fixture.proxy.response_faults["wait"] = Gate()
    driver = await fixture.start_driver(TTL)
    await driver.acquire("a")
    await driver.acquire("b")
    await fixture.cluster.break_lock("a")
    assert await driver.expect_loss("a") == "broken"
    await driver.ask("check", "a", "invalid")
    await driver.ask("check", "b", "valid")


@rule(3, finds={"new_session_at_once": "too many sessions"})
async def sessions_that_the_server_does_not_know_are_opened_with_pauses(fixture: Fixture) -> None:
    fixture.proxy.request_faults["acquire"] = fail_entries(SESSION_UNKNOWN)
    driver = await fixture.start_driver(LONG_TTL)
    driver.send("acquire a a 5")
    assert (await driver.reply("a")).startswith("error ")
    assert len(fixture.proxy.received("sessions")) <= 20, "too many sessions"


@rule(3, finds={"ignores_end_of_session": "ignored the end", "keeps_ended_session": "got `error session_ended`"})
async def ended_session_is_replaced(fixture: Fixture) -> None:
    driver = await fixture.start_driver(SHORT_TTL)
    await driver.acquire("a")
    session = (await fixture.cluster.view("a"))["holders"][0]["session"]
    await fixture.cluster.call("POST", f"/v1/sessions/{session}/end", {"reason": "test"})
    assert await driver.expect_loss("a") != "unreachable", "the client has ignored the end of its session"
    await driver.acquire("b")


@rule(5, finds={"counts_from_response": NO_NOTICE})
async def slow_response_does_not_extend_validity(fixture: Fixture) -> None:
    proxy, driver = fixture.proxy, await fixture.start_driver(TTL)
    await driver.acquire("a")
    proxy.response_faults["keepalive"] = responses = Gate()
    await responses.first()
    proxy.request_faults["keepalive"] = Gate()
    last = proxy.received("keepalive")[-1]
    # Real time: a client that counts from the response is wrong by this delay.
    await asyncio.sleep(NOTICE_MAX + 1)
    responses.open()
    await expect_loss_with_grace(driver, last.arrived)


@rule(6, finds={"no_timer": NO_NOTICE, "no_grace": NO_NOTICE})
async def loss_is_reported_a_grace_before_the_validity_ends(fixture: Fixture) -> None:
    driver = await fixture.start_driver(TTL)
    await driver.acquire("a")
    fixture.proxy.stop_traffic()
    renewals = fixture.proxy.received("sessions") + fixture.proxy.received("keepalive")
    await expect_loss_with_grace(driver, renewals[-1].arrived)


@rule(7, finds={"clock_stops_in_pause": STILL_VALID})
async def grant_is_invalid_right_after_a_pause(fixture: Fixture) -> None:
    driver = await fixture.start_driver(SHORT_TTL)
    await driver.acquire("a")
    driver.pause()
    fixture.proxy.stop_traffic()
    await fixture.cluster.acquire("a")
    driver.send("check a")
    driver.resume()
    await driver.expect("a", "invalid")
    await driver.expect_loss("a")


@rule(8, finds={"revives_lost_grant": STILL_VALID, "releases_at_loss": FREED, "keeps_lost_lock": NOT_FREE})
async def late_keep_alive_does_not_undo_a_loss(fixture: Fixture) -> None:
    refuse_comparisons(fixture)
    driver = await fixture.start_driver(TTL)
    await driver.acquire("a")
    # The requests pass, so the session lives on at the server.
    fixture.proxy.response_faults["keepalive"] = responses = Gate()
    await driver.expect_loss("a")
    responses.open()
    await driver.acquire("b")
    await driver.ask("check", "a", "invalid")
    await assert_not_freed(fixture, "a")
    await driver.ask("release", "a", "error lost")
    await fixture.cluster.wait_until_free("a")


@rule(9, finds={"forgets_early_news": NO_NOTICE})
async def break_overtakes_the_grant(fixture: Fixture) -> None:
    driver = await fixture.start_driver(LONG_TTL)
    token = await overtake_grant(fixture, driver, fixture.cluster.break_lock, "lost")
    # The client may also fail the call, or acquire the lock again.
    if await driver.reply("a") == f"granted {token}":
        assert await driver.expect_loss("a") == "broken"


async def expect_loss_with_grace(driver: Driver, renewed: float) -> None:
    assert await driver.expect_loss("a", renewed + TTL - GRACE + NOTICE_MAX - time.monotonic()) == "unreachable"
    assert await driver.expect_stop("a") == "unreachable"
    await driver.ask("check", "a", "invalid")
