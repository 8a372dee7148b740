"""Rule 23: a server that is too old for the client."""

from driver import Driver
from exchange import Exchange
from faults import Fault, problem, respond, when
from fixture import Fixture
from scenarios.registry import NO_REPLY, rule
from scenarios.steps import LONG_TTL, queue_several, wait_until_told_to_wait

TOO_OLD = "the server is too old for this client (upgrade the servers first)"
NO_ROUTE = respond(problem(404, "not_found"))


@rule(23)
async def session_without_a_cursor_is_an_error(fixture: Fixture) -> None:
    fixture.proxy.response_faults["sessions"] = remove_field("cursor")
    await expect_failed_acquire(fixture)


@rule(23, finds={"accepts_old_server": "got `error bad_request`"})
async def unknown_field_is_an_error(fixture: Fixture) -> None:
    fixture.proxy.request_faults["sessions"] = respond(problem(400, "bad_request", field="ttl", reason="unknown"))
    await expect_failed_acquire(fixture)


@rule(23, finds={"accepts_old_server": "got `error not_found`"})
async def missing_acquire_is_an_error(fixture: Fixture) -> None:
    fixture.proxy.request_faults["acquire"] = when(lambda exchange: exchange.is_session_route, NO_ROUTE)
    await expect_failed_acquire(fixture)


@rule(23, finds={"keeps_error_of_wait": NO_REPLY, "no_cancellation": "not within"})
async def missing_wait_ends_each_waiter_and_its_request(fixture: Fixture) -> None:
    proxy, driver = fixture.proxy, await fixture.start_driver(LONG_TTL)
    await fixture.cluster.acquire("busy")
    callers = await queue_several(fixture, driver, 3)
    await wait_until_told_to_wait(fixture, len(callers))
    proxy.request_faults["wait"] = respond(problem(405, "method_not_allowed"))
    proxy.request_faults["release"] = when(lambda exchange: exchange.is_session_route, NO_ROUTE)
    for caller in callers:
        await expect_too_old(driver, caller)
    await fixture.cluster.wait_for_queue("busy", 0)


@rule(23, finds={"accepts_old_server": "got `running`"})
async def job_needs_its_routes_and_a_hold(fixture: Fixture) -> None:
    proxy, driver = fixture.proxy, await fixture.start_driver(LONG_TTL)
    proxy.response_faults["plan"] = remove_field("hold")
    driver.send("once run job 3600")
    await expect_too_old(driver, "run")
    del proxy.response_faults["plan"]
    for verb in ("start", "plan"):
        proxy.request_faults[verb] = NO_ROUTE
        driver.send(f"once {verb} job 3600")
        await expect_too_old(driver, verb)
    assert not await fixture.cluster.tokens("job")


def remove_field(name: str) -> Fault:
    async def inject(exchange: Exchange) -> None:
        exchange.change_response(**{name: None})

    return inject


async def expect_failed_acquire(fixture: Fixture) -> None:
    await fixture.cluster.acquire("busy")
    driver = await fixture.start_driver(LONG_TTL)
    driver.send("acquire waiter busy forever")
    await expect_too_old(driver, "waiter")
    await fixture.cluster.wait_for_queue("busy", 0)


async def expect_too_old(driver: Driver, id: str) -> None:
    await driver.expect(id, "error not_supported")
    assert TOO_OLD in driver.messages.get(id, ""), "the error lacks the text of rule 23"
