"""A server that refuses new work."""

from faults import OVERLOADED, fail_entries, problem, respond, when
from fixture import Fixture
from harness.waiting import wait_until
from scenarios.registry import LOST, NO_REPLY, rule
from scenarios.steps import LONG_TTL, TTL, expect_held, queue, wait_until_told_to_wait


@rule(30, finds={"moves_at_overload": LOST})
async def holder_keeps_its_connections_while_new_work_is_refused(fixture: Fixture) -> None:
    proxy, driver = fixture.proxy, await fixture.start_driver(TTL)
    token = await driver.acquire("a")
    rate_limit = problem(429, "limit", limit="requests_per_second", max=1, retry_after=1)
    refusals = {"b": respond(OVERLOADED), "c": fail_entries(OVERLOADED), "d": respond(rate_limit)}
    proxy.request_faults["wait"] = respond(OVERLOADED)
    proxy.request_faults["acquire"] = lambda each: refusals[next(filter(each.is_about, refusals))](each)
    for name in refusals:
        driver.send(f"acquire {name} {name} 120")
    await wait_until("a keep-alive succeeds", lambda: proxy.answered("keepalive"))
    # A pool can still grow by a connection for each request in flight: the acquires, a keep-alive, a comparison
    # and the wait.
    last = len(proxy.connections) + len(refusals) + 3
    proxy.request_faults["keepalive"] = when(lambda each: each.connection > last, respond(OVERLOADED))
    await expect_held(fixture, driver, "a", token)
    proxy.request_faults.clear()
    for name in refusals:
        await driver.expect_grant(name)


@rule(30, finds={"relies_on_refused_wait": NO_REPLY})
async def waiter_is_served_while_its_wait_is_refused(fixture: Fixture) -> None:
    fixture.proxy.request_faults["wait"] = respond(OVERLOADED)
    driver = await fixture.start_driver(LONG_TTL)
    blocker = await queue(fixture, driver)
    await wait_until_told_to_wait(fixture)
    await fixture.cluster.release(blocker)
    await driver.expect_grant("waiter")


@rule(30, finds={"stays_at_overload": f"{NO_REPLY}|stays at the overloaded node"}, nodes=3)
async def client_without_grants_leaves_an_overloaded_node(fixture: Fixture) -> None:
    first = fixture.cluster.nodes[0]
    fixture.proxy.request_faults["acquire"] = when(lambda each: each.node is first, respond(OVERLOADED))
    driver = await fixture.start_driver(LONG_TTL)
    await driver.acquire("a")
    # The node closes a connection on which it gets no request, so any client can get away in the end.
    assert sum(each.node is first for each in fixture.proxy.received("acquire")) <= 5, "it stays at the overloaded node"
