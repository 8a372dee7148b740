"""What the session's wait reports to waiters."""

import asyncio

from exchange import Exchange
from faults import Fault, Gate, disconnect, fail_entries, once, problem, when
from fixture import Fixture
from harness.waiting import wait_until
from scenarios.registry import FREED, NO_REPLY, rule
from scenarios.steps import (
    LONG_TTL,
    OUTAGE,
    SHORT_TTL,
    assert_not_freed,
    expect_served_in_order,
    queue,
    queue_before_a_rival,
    queue_several,
    refuse_comparisons,
    wait_until_read,
    wait_until_told_to_wait,
)


@rule(12, finds={"wait_ends_at_failure": NO_REPLY})
async def dropped_news_are_requested_again(fixture: Fixture) -> None:
    await expect_grant_despite(fixture, once(disconnect))


@rule(12, finds={"ignores_changed": NO_REPLY})
async def changed_request_is_sent_again(fixture: Fixture) -> None:
    async def hide_grants(wait: Exchange) -> None:
        changed = [{"name": "busy", "owner": grant["owner"]} for grant in wait.response["granted"]]
        wait.change_response(granted=[], changed=wait.response["changed"] + changed)

    await expect_grant_despite(fixture, hide_grants)


@rule(12, finds={"ignores_resync": NO_REPLY})
async def requests_are_sent_again_after_resync(fixture: Fixture) -> None:
    async def hide_news(wait: Exchange) -> None:
        wait.change_response(granted=[], changed=[], resync=True)

    await expect_grant_despite(fixture, hide_news)


@rule(12, finds={"new_request_after_news": NO_REPLY})
async def waiter_keeps_its_position_after_a_needless_resync(fixture: Fixture) -> None:
    async def add_resync(wait: Exchange) -> None:
        wait.change_response(resync=True)

    proxy, driver = fixture.proxy, await fixture.start_driver(LONG_TTL)
    blocker = await queue_before_a_rival(fixture, driver)
    await wait_until_told_to_wait(fixture)
    attempts = len(proxy.received("acquire"))
    proxy.response_faults["wait"] = once(add_resync)
    await wait_until("the client repeats the request", lambda: len(proxy.answered("acquire")) > attempts)
    await fixture.cluster.release(blocker)
    await driver.expect_grant("waiter")


@rule(12, finds={"drops_news_before_waiting": NO_REPLY})
async def news_overtake_the_response_waiting(fixture: Fixture) -> None:
    proxy, driver = fixture.proxy, await fixture.start_driver(LONG_TTL)
    proxy.response_faults["acquire"] = responses = Gate()
    blocker = await queue(fixture, driver)
    await responses.first()
    await fixture.cluster.release(blocker)
    await wait_until_read(fixture, lambda wait: wait.has_news_for_waiters)
    responses.open()
    await driver.expect_grant("waiter")


@rule(12, finds={"releases_unknown_grants": FREED})
async def repeated_and_unknown_news_are_ignored(fixture: Fixture) -> None:
    proxy, driver = fixture.proxy, await fixture.start_driver(LONG_TTL)
    blocker = await queue(fixture, driver)
    await wait_until_told_to_wait(fixture)
    await fixture.cluster.release(blocker)
    await driver.expect_grant("waiter")

    async def repeat_news(wait: Exchange) -> None:
        granted = [grant for earlier in proxy.received("wait") for grant in earlier.response.get("granted", [])]
        wait.change_response(granted=granted, changed=[{"name": "busy", "owner": "nobody"}])

    proxy.response_faults["wait"] = once(repeat_news)
    await wait_until_read(fixture, lambda wait: wait.replacement)
    await driver.acquire("other")
    await driver.ask("check", "waiter", "valid")
    await assert_not_freed(fixture, "busy")


@rule(12, finds={"gives_up_with_the_server": "got `held`"})
async def wait_that_the_server_ends_early_goes_on_with_a_new_id(fixture: Fixture) -> None:
    proxy, driver = fixture.proxy, await fixture.start_driver(LONG_TTL)
    endings = {
        "a": problem(409, "timed_out", acquired=False, holders=[], queue_length=0),
        "b": problem(409, "request_finished", acquired=False, ended="timed_out"),
    }
    for name, ending in endings.items():
        proxy.request_faults["acquire"] = once(fail_entries(ending))
        await driver.acquire(name)
        ids = {attempt.entries[0]["request_id"] for attempt in proxy.received("acquire") if attempt.is_about(name)}
        assert len(ids) == 2, "the client has used a finished request again"


@rule(12, finds={"ignores_changed": NO_REPLY}, nodes=2, has_database=True)
async def two_servers_over_one_database(fixture: Fixture) -> None:
    await expect_news_from_any_node(fixture)


@rule(12, nodes=3)
async def balancer_sends_each_request_to_another_node(fixture: Fixture) -> None:
    await expect_news_from_any_node(fixture)


@rule(12, finds={"waits_while_idle": "has no wait"})
async def idle_client_has_no_wait_until_its_next_waiter(fixture: Fixture) -> None:
    refuse_comparisons(fixture)
    cluster, proxy, driver = fixture.cluster, fixture.proxy, await fixture.start_driver(SHORT_TTL)
    await driver.acquire("a")
    await wait_until("the session waits", lambda: proxy.received("wait"))
    await driver.ask("release", "a", "released")

    def count_keep_alives_since_wait() -> int:
        return sum(each.arrived > proxy.received("wait")[-1].arrived for each in proxy.answered("keepalive"))

    # Together they take longer than a wait.
    await wait_until("the client has no wait", lambda: count_keep_alives_since_wait() >= 3)
    blocker = await queue(fixture, driver)
    await wait_until_told_to_wait(fixture)
    await cluster.release(blocker)
    await driver.expect_grant("waiter")


@rule(12)
async def quick_cycles_share_a_wait_and_a_later_holder_has_one(fixture: Fixture) -> None:
    proxy, driver, cycles = fixture.proxy, await fixture.start_driver(LONG_TTL), 20
    for number in range(cycles):
        await driver.acquire(f"a{number}")
        await driver.ask("release", f"a{number}", "released")
    assert len(proxy.received("wait")) < cycles / 2, "too many waits"
    await wait_until("the last wait ends", lambda: all(it.is_answered.is_set() for it in proxy.received("wait")[-1:]))
    driver.send("acquire b b 0")
    await driver.expect_grant("b")
    await fixture.cluster.break_lock("b")
    assert await driver.expect_loss("b") == "broken"


async def expect_grant_despite(fixture: Fixture, fault: Fault) -> None:
    """The fault is for responses of the session's wait that report the grant."""
    driver = await fixture.start_driver(LONG_TTL)
    blocker = await queue(fixture, driver)
    await wait_until_told_to_wait(fixture)
    fixture.proxy.response_faults["wait"] = when(lambda wait: wait.has_news_for_waiters, fault)
    await fixture.cluster.release(blocker)
    assert [await driver.expect_grant("waiter")] == await fixture.cluster.tokens("busy")


async def expect_news_from_any_node(fixture: Fixture) -> None:
    cluster, proxy = fixture.cluster, fixture.proxy
    driver = await fixture.start_driver(LONG_TTL, await proxy.listen_round_robin(cluster.nodes))
    await driver.acquire("a")
    blocker = await cluster.acquire("busy")
    ids = await queue_several(fixture, driver, 4)
    fixture.start_task(cluster.acquire("busy"))
    # Real time: longer than a node keeps waiters present whose client it does not hear.
    await asyncio.sleep(OUTAGE)
    await cluster.release(blocker)
    await expect_served_in_order(driver, ids)
    await cluster.break_lock("a")
    assert await driver.expect_loss("a") == "broken"
