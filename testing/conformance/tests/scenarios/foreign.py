"""Responses that are not Tenure's."""

from driver import Driver
from exchange import Response
from faults import Series, page
from fixture import Fixture
from scenarios.registry import NOT_REPEATED, rule
from scenarios.steps import LONG_TTL, SHORT_TTL, TTL, assert_not_freed, expect_cause, wait_until_told_to_wait

FOREIGN = [
    page(200),
    Response(200, "{}"),
    page(307, location="/elsewhere"),
    page(401),
    Response(404, '{"status": 404, "code": "not_found", "message": "no route"}'),
    page(410),
    page(429),
    Response(500, '["error"]'),
    Response(200, '{"released": true, "valid_for": 600} ', is_cut=True),
]


@rule(
    26,
    finds={"foreign_error_is_final": NOT_REPEATED, "trusts_any_code": NOT_REPEATED, "follows_redirects": "a redirect"},
)
async def waiter_outlasts_foreign_responses(fixture: Fixture) -> None:
    driver = await hold_without_websocket(fixture, LONG_TTL)
    blocker = await fixture.cluster.acquire("busy")
    driver.send("acquire waiter busy forever")
    await expect_repetitions(fixture, "acquire")
    await wait_until_told_to_wait(fixture)
    fixture.proxy.close_connections()
    await expect_repetitions(fixture, "wait")
    await fixture.cluster.release(blocker)
    await driver.expect_grant("waiter")
    driver.assert_no_loss()


@rule(26, finds={"foreign_410_ends_session": NOT_REPEATED})
async def keep_alives_outlast_foreign_responses(fixture: Fixture) -> None:
    driver = await hold_without_websocket(fixture, 2 * TTL)
    await expect_repetitions(fixture, "keepalive")
    await driver.ask("check", "a", "valid")
    await assert_not_freed(fixture, "a")


@rule(26, finds={"foreign_200_is_success": NOT_REPEATED, "stays_after_foreign_response": "has not moved"})
async def release_outlasts_foreign_responses(fixture: Fixture) -> None:
    driver = await hold_without_websocket(fixture, LONG_TTL)
    driver.send("release a")
    await expect_repetitions(fixture, "release")
    await fixture.cluster.wait_until_free("a")
    connections = {attempt.connection for attempt in fixture.proxy.received("release")}
    assert len(connections) > len(FOREIGN), "the client has not moved after each response"


@rule(26, finds={"loss_without_cause": "does not name its cause"})
async def loss_names_the_status_of_an_ingress_and_a_caller_waits_on(fixture: Fixture) -> None:
    proxy, driver = fixture.proxy, await fixture.start_driver(SHORT_TTL)
    await driver.acquire("a")
    proxy.response_to_all = page(404)
    proxy.close_connections()
    driver.send("acquire b b forever")
    await expect_cause(driver, "a", r"\b404\b")
    proxy.response_to_all = None
    await driver.expect_grant("b")


async def hold_without_websocket(fixture: Fixture, ttl: float) -> Driver:
    """Acquires the lock `a`. On a WebSocket no other program could respond."""
    fixture.proxy.removes_upgrade = True
    driver = await fixture.start_driver(ttl)
    await driver.acquire("a")
    return driver


async def expect_repetitions(fixture: Fixture, verb: str) -> None:
    fixture.proxy.request_faults[verb] = responses = Series(FOREIGN)
    await responses.wait_until_passed()
    assert not fixture.proxy.received("elsewhere"), "the client has followed a redirect"
