"""Requests that fail, are repeated, or are cancelled."""

import time

from faults import (
    NOT_EXECUTED,
    OUTCOME_UNKNOWN,
    OVERLOADED,
    Gate,
    Series,
    delay,
    disconnect,
    fail_entries,
    once,
    page,
    problem,
    respond,
    when,
)
from fixture import Fixture
from harness.waiting import wait_until
from scenarios.registry import FALSE_LOSS, LOST, NO_REPLY, NOT_FREE, rule
from scenarios.steps import (
    CONNECTIONS_MAX,
    LONG_TTL,
    NOTICE_MAX,
    TTL,
    expect_held,
    expect_one_grant_and_release,
    queue,
    wait_until_told_to_wait,
)

# Each name then needs a request of its own, so that many callers fill the pool.
REFUSE_SHARED = when(lambda exchange: exchange.is_shared, fail_entries(OVERLOADED))
LEASE_UNKNOWN = problem(410, "lost", reason="unknown")
HIDDEN_LOSS = "expected `error lost`, got `released`"


@rule(10, finds={"one_owner": "got `error already_held`", "one_request_id": "got `error request_id_reused`"})
async def callers_of_one_client_exclude_each_other(fixture: Fixture) -> None:
    driver = await fixture.start_driver(LONG_TTL)
    first = await driver.acquire("a")
    driver.send("acquire attempt a 0")
    await driver.expect("attempt", "held")
    driver.send("acquire waiter a forever")
    await fixture.cluster.wait_for_queue("a", 1)
    await driver.ask("release", "a", "released")
    assert await driver.expect_grant("waiter") > first


@rule(11, finds={"new_id_after_failure": "got `error already_held`"})
async def dropped_responses_cause_one_grant_and_one_release(fixture: Fixture) -> None:
    fixture.proxy.response_faults = {"acquire": once(disconnect), "release": once(disconnect)}
    await expect_one_grant_and_release(fixture)


@rule(11, finds={"504_is_final": "got `error unknown`"})
async def unknown_outcomes_cause_one_grant_and_one_release(fixture: Fixture) -> None:
    fixture.proxy.response_faults = {verb: once(respond(OUTCOME_UNKNOWN)) for verb in ("acquire", "release")}
    await expect_one_grant_and_release(fixture)


@rule(11, finds={"errors_of_entries_are_final": "got `error unavailable`"})
async def failed_entry_of_a_successful_response_is_repeated(fixture: Fixture) -> None:
    fixture.proxy.request_faults["acquire"] = once(fail_entries(NOT_EXECUTED))
    fixture.proxy.response_faults["acquire"] = once(fail_entries(OUTCOME_UNKNOWN))
    await expect_one_grant_and_release(fixture)


@rule(13, finds={"releases_once": NOT_FREE})
async def dropped_release_is_repeated(fixture: Fixture) -> None:
    driver = await fixture.start_driver(LONG_TTL)
    await driver.acquire("a")
    fixture.proxy.request_faults["release"] = once(disconnect)
    await driver.ask("release", "a", "released")
    await fixture.cluster.wait_until_free("a")
    await driver.acquire("b")
    fixture.proxy.request_faults["release"] = once(respond(problem(500, "bug")))
    await driver.ask("release", "b", "released")
    await fixture.cluster.wait_until_free("b")


@rule(13, finds={"forgotten_release_is_a_loss": FALSE_LOSS})
async def release_that_the_server_has_forgotten_is_no_loss(fixture: Fixture) -> None:
    fixture.proxy.removes_upgrade = True
    driver = await fixture.start_driver(LONG_TTL)
    for number, failures in enumerate([[OUTCOME_UNKNOWN], [page(502)], [OUTCOME_UNKNOWN, NOT_EXECUTED]]):
        await driver.acquire(name := f"lock{number}")
        fixture.proxy.response_faults["release"] = Series([*failures, LEASE_UNKNOWN])
        await driver.ask("release", name, "released")
    driver.assert_no_loss()


@rule(13, finds={"repetition_hides_loss": HIDDEN_LOSS, "ignores_unknown_lease": HIDDEN_LOSS})
async def release_reports_a_loss(fixture: Fixture) -> None:
    proxy = fixture.proxy
    proxy.response_faults["wait"] = Gate()
    driver = await fixture.start_driver(LONG_TTL)
    await driver.acquire("forgotten")
    proxy.request_faults["release"] = respond(LEASE_UNKNOWN)
    driver.send("release forgotten")
    reply = await driver.reply("forgotten")
    # On a busy machine, a second copy of a late request makes the outcome unknown.
    assert reply == "error lost" or len(proxy.received("release")) > 1, f"expected `error lost`, got `{reply}`"
    await driver.acquire("broken")
    await fixture.cluster.break_lock("broken")
    proxy.request_faults["release"] = when(lambda each: each.is_about("broken"), once(respond(OUTCOME_UNKNOWN)))
    await driver.ask("release", "broken", "error lost")


@rule(13, finds={"no_cancellation": "the queue has 0 waiters"})
async def cancelled_waiter_leaves_the_queue(fixture: Fixture) -> None:
    driver = await fixture.start_driver(LONG_TTL)
    await queue(fixture, driver)
    await driver.ask("cancel", "waiter", "cancelled")
    await fixture.cluster.wait_for_queue("busy", 0)


@rule(13, finds={"no_cancellation": NOT_FREE})
async def grant_that_crosses_its_cancellation_is_released(fixture: Fixture) -> None:
    driver = await fixture.start_driver(LONG_TTL)
    fixture.proxy.response_faults["acquire"] = grants = Gate()
    fixture.proxy.response_faults["wait"] = Gate()
    driver.send("acquire a a forever")
    await grants.first()
    await driver.ask("cancel", "a", "cancelled")
    await fixture.cluster.wait_until_free("a")


@rule(13, finds={"cancels_without_session": "the lock is held"})
async def request_that_arrives_after_its_cancellation_has_no_effect(fixture: Fixture) -> None:
    driver = await fixture.start_driver(LONG_TTL)
    fixture.proxy.request_faults["acquire"] = requests = Gate()
    driver.send("acquire a a forever")
    delayed = await requests.first()
    await driver.ask("cancel", "a", "cancelled")
    await wait_until("the client cancels the request", lambda: fixture.proxy.answered("release"))
    await delayed.replay()
    assert not await fixture.cluster.tokens("a"), "the lock is held"


@rule(13, finds={"cancels_without_session": "the lock is held"})
async def request_that_arrives_after_its_refused_repetition_has_no_effect(fixture: Fixture) -> None:
    cluster, driver = fixture.cluster, await fixture.start_driver(LONG_TTL)
    grant = await cluster.acquire("a")
    fixture.proxy.request_faults["acquire"] = once(disconnect)
    driver.send("acquire a a 0")
    await driver.expect("a", "held")
    await wait_until("the client cancels the request", lambda: fixture.proxy.answered("release"))
    await cluster.release(grant)
    await fixture.proxy.received("acquire")[0].replay()
    assert not await cluster.tokens("a"), "the lock is held"


@rule(14, finds={"keep_alives_in_pool": LOST, "unlimited_pool": "too many connections"})
async def slow_acquires_share_a_pool_and_do_not_delay_keep_alives(fixture: Fixture) -> None:
    proxy, driver = fixture.proxy, await fixture.start_driver(TTL)
    token = await driver.acquire("a")
    proxy.request_faults["acquire"] = REFUSE_SHARED
    proxy.response_faults["acquire"] = delay(2)
    names = [f"other{number}" for number in range(200)]
    for name in names:
        driver.send(f"acquire {name} {name} forever")
    await expect_held(fixture, driver, "a", token)
    assert proxy.count_open_connections() <= CONNECTIONS_MAX, "too many connections"
    proxy.response_faults.clear()
    for name in names:
        await driver.expect_grant(name)


@rule(14, finds={"acquires_fill_pool": NO_REPLY})
async def release_passes_a_backlog_of_acquires(fixture: Fixture) -> None:
    proxy = fixture.proxy
    proxy.removes_upgrade = True
    driver = await fixture.start_driver(LONG_TTL)
    await driver.acquire("a")
    proxy.request_faults["acquire"] = REFUSE_SHARED
    proxy.response_faults["acquire"] = delay(3)
    for number in range(400):
        driver.send(f"acquire other{number} other{number} forever")
    await wait_until(
        "the first acquires have ended", lambda: any(each.status for each in proxy.answered("acquire")[1:])
    )
    driver.send("release a")
    await driver.expect("a", "released", NOTICE_MAX)
    assert not await fixture.cluster.tokens("a")


@rule(14, finds={"cancellations_fill_pool": "waited for the cancellations"})
async def release_passes_a_backlog_of_cancellations(fixture: Fixture) -> None:
    proxy, driver, count = fixture.proxy, await fixture.start_driver(LONG_TTL), 300
    await driver.acquire("a")
    await fixture.cluster.acquire("busy")
    for number in range(count):
        driver.send(f"acquire waiter{number} busy forever")
    await wait_until_told_to_wait(fixture, count)
    proxy.request_faults["release"] = when(lambda exchange: exchange.is_shared, respond(OVERLOADED))
    proxy.response_faults["release"] = delay(1)
    for number in range(count):
        driver.send(f"cancel waiter{number}")
    await driver.expect(f"waiter{count - 1}", "cancelled")
    cancelled = time.monotonic()
    await wait_until(
        "the first cancellations have ended",
        lambda: any(each.status and each.arrived > cancelled for each in proxy.answered("release")),
    )
    driver.send("release a")
    await fixture.cluster.wait_until_free("a")
    waiters = (await fixture.cluster.view("busy"))["queue_length"]
    assert waiters > count / 3, "the release has waited for the cancellations"
    proxy.response_faults.clear()
    await fixture.cluster.wait_for_queue("busy", 0)


@rule(15, finds={"repeats_401": "repeated a rejected request"})
async def wrong_key_is_an_error_without_retries(fixture: Fixture) -> None:
    driver = await fixture.start_driver(LONG_TTL, TENURE_API_KEY="not-a-key-of-this-cluster")
    driver.send("acquire a a 0")
    reply = await driver.reply("a")
    # A client may try a WebSocket, plain HTTP, and the key that it has read again.
    assert len(fixture.proxy.exchanges) <= 4, "the client has repeated a rejected request"
    assert reply == "error unauthenticated"


@rule(
    15,
    finds={
        "rate_limit_is_final": "got `error limit`",
        "ignores_retry_after": "too early",
        "repeats_quota": "got `granted",
    },
)
async def rate_limit_is_repeated_and_a_quota_is_final(fixture: Fixture) -> None:
    proxy, driver = fixture.proxy, await fixture.start_driver(LONG_TTL)
    rate_limit = problem(429, "limit", limit="requests_per_second", max=1, retry_after=2)
    proxy.request_faults["acquire"] = once(respond(rate_limit))
    await driver.acquire("a")
    refused, repeated, *_ = proxy.received("acquire")
    assert repeated.arrived - refused.arrived > 1.5, "the request was repeated too early"
    proxy.request_faults["acquire"] = once(fail_entries(problem(429, "limit", limit="held", max=1, retry_after=1)))
    driver.send("acquire b b forever")
    await driver.expect("b", "error limit")


@rule(13)
async def release_names_its_lock(fixture: Fixture) -> None:
    driver = await fixture.start_driver(LONG_TTL)
    await driver.acquire("a")
    await driver.ask("release", "a", "released")
    assert fixture.proxy.received("release")[0].is_about("a"), "the server must search for the lease"
