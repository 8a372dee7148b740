"""Callers of different names that share their requests."""

from driver import Driver
from faults import delay, fail_entries, problem, when
from fixture import Fixture
from scenarios.registry import NO_REPLY, rule
from scenarios.steps import LONG_TTL

VERBS = ("acquire", "release")


@rule(31, finds={"shares_nothing": "too many requests", "no_independent_header": "lacks the header"})
async def callers_share_requests_and_get_their_own_results(fixture: Fixture) -> None:
    proxy, driver = fixture.proxy, await fixture.start_driver(LONG_TTL)
    await fixture.cluster.acquire("busy")
    driver.send("acquire refused busy 0")
    count = 200
    await acquire_and_release(fixture, driver, count)
    await driver.expect("refused", "held")
    websockets = {exchange.connection for exchange in proxy.received("websocket") if exchange.status == 101}
    for verb in VERBS:
        requests = [exchange for exchange in proxy.received(verb) if exchange.connection not in websockets]
        assert len(requests) < count * 0.75, f"too many requests to {verb}"
    for shared in (exchange for exchange in proxy.received("acquire") if exchange.is_shared):
        assert b"tenure-independent: true" in shared.request.lower(), "a shared request lacks the header"


@rule(31, finds={"shares_after_failure": NO_REPLY})
async def failed_entries_are_repeated_alone(fixture: Fixture) -> None:
    slow = when(lambda exchange: exchange.is_shared, fail_entries(problem(504, "unknown", reason="slow")))
    fixture.proxy.request_faults = dict.fromkeys(VERBS, slow)
    await acquire_and_release(fixture, await fixture.start_driver(LONG_TTL), 40)


async def acquire_and_release(fixture: Fixture, driver: Driver, count: int) -> None:
    """Takes so many locks at once, and releases them at once. Responses are late, so callers are ready together."""
    fixture.proxy.response_faults = dict.fromkeys(VERBS, delay(0.5))
    names = [f"lock{number}" for number in range(count)]
    for name in names:
        driver.send(f"acquire {name} {name} forever")
    for name in names:
        token = await driver.expect_grant(name)
        assert await fixture.cluster.tokens(name) == [token]
    for name in names:
        driver.send(f"release {name}")
    for name in names:
        await driver.expect(name, "released")
        assert not await fixture.cluster.tokens(name), f"{name} is still held"
