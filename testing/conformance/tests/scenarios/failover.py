"""Nodes that fail, and proxies that break a WebSocket."""

import asyncio
from collections.abc import Callable

from driver import Driver
from exchange import Exchange
from faults import NOT_EXECUTED, Gate, delay, once, respond, when
from fixture import Fixture
from harness.waiting import wait_until
from scenarios.registry import LOST, NO_REPLY, rule
from scenarios.steps import (
    LONG_TTL,
    MOVE_MAX,
    NOTICE_MAX,
    OUTAGE,
    TTL,
    expect_held,
    expect_one_grant_and_release,
    expect_served_in_order,
    queue,
    queue_before_a_rival,
    queue_several,
    refuse_comparisons,
    wait_until_told_to_wait,
)


@rule(16, finds={"stays_at_first_address": LOST}, nodes=3)
async def holder_and_queue_stay_when_the_leader_is_killed(fixture: Fixture) -> None:
    leader_first = fixture.cluster.nodes[::-1]
    driver = await fixture.start_driver(TTL, await fixture.list_of_addresses(leader_first))
    token = await driver.acquire("a")
    blocker = await queue_before_a_rival(fixture, driver)
    leader_first[0].kill()
    await expect_held(fixture, driver, "a", token)
    await fixture.cluster.release(blocker)
    await driver.expect_grant("waiter")


@rule(17, finds={"keeps_connections": LOST})
async def one_address_with_a_node_that_responds_with_503(fixture: Fixture) -> None:
    driver, token = await hold_behind_one_address(fixture)
    # A client can keep a connection for its keep-alives, which the first one opens.
    await wait_until("a keep-alive succeeds", lambda: fixture.proxy.answered("keepalive"))
    last_bad = len(fixture.proxy.connections)
    fixture.proxy.request_faults["keepalive"] = when(lambda each: each.connection <= last_bad, respond(NOT_EXECUTED))
    await expect_held(fixture, driver, "a", token)


@rule(17, nodes=3, is_relayed=True)
async def one_address_with_a_cut_off_node(fixture: Fixture) -> None:
    driver, token = await hold_behind_one_address(fixture)
    fixture.cluster.nodes[0].cut_off()
    await expect_held(fixture, driver, "a", token)


@rule(17, finds={"keeps_connections": LOST}, nodes=3)
async def one_address_with_a_silent_node(fixture: Fixture) -> None:
    driver, token = await hold_behind_one_address(fixture)
    fixture.cluster.nodes[0].silence()
    await expect_held(fixture, driver, "a", token)


@rule(18, finds={"waits_for_each_keep_alive": LOST}, nodes=5)
async def two_silent_nodes_of_five(fixture: Fixture) -> None:
    driver = await fixture.start_driver(TTL)
    token = await driver.acquire("a")
    for node in fixture.cluster.nodes[:2]:
        node.silence()
    await expect_held(fixture, driver, "a", token)


@rule(18, finds={"abandons_late_keep_alive": LOST})
async def slow_keep_alives_count(fixture: Fixture) -> None:
    driver = await fixture.start_driver(TTL)
    token = await driver.acquire("a")
    # Longer than a client waits before it sends another keep-alive.
    fixture.proxy.response_faults["keepalive"] = delay(2)
    await expect_held(fixture, driver, "a", token)


@rule(18, finds={"move_ends_acquires": NO_REPLY, "move_ends_wait": NO_REPLY})
async def slow_server_grants_locks(fixture: Fixture) -> None:
    refuse_comparisons(fixture)
    proxy, driver = fixture.proxy, await fixture.start_driver(TTL)
    blocker = await queue(fixture, driver)
    await wait_until_told_to_wait(fixture)
    # Below the limit for a response, and longer than the time between two moves.
    proxy.response_faults = {verb: delay(3.5) for verb in ("keepalive", "acquire", "wait")}
    sent = len(proxy.received("keepalive"))
    await wait_until("a keep-alive is late", lambda: len(proxy.received("keepalive")) >= sent + 2)
    await fixture.cluster.release(blocker)
    await asyncio.gather(driver.acquire("a"), driver.expect_grant("waiter"))


@rule(19, nodes=3, is_relayed=True)
async def waiter_leaves_a_cut_off_node(fixture: Fixture) -> None:
    await expect_move(fixture, TTL, await fixture.list_of_addresses(), fixture.cluster.nodes[0].cut_off)


@rule(19, finds={"wait_ends_at_failure": NO_REPLY}, nodes=3)
async def waiter_leaves_a_silent_node(fixture: Fixture) -> None:
    await expect_move(fixture, TTL, await fixture.list_of_addresses(), fixture.cluster.nodes[0].silence)


@rule(19, finds={"long_hold": NO_REPLY}, nodes=3)
async def waiter_leaves_a_silent_node_behind_one_address(fixture: Fixture) -> None:
    await expect_move(fixture, LONG_TTL, await fixture.one_address(), fixture.cluster.nodes[0].silence)


@rule(19, finds={"wait_stays": "the wait moves"})
async def wait_moves_with_the_keep_alives(fixture: Fixture) -> None:
    # So short that the limit below ends before the wait is late.
    ttl = 3.0
    proxy, driver = fixture.proxy, await fixture.start_driver(ttl)
    proxy.response_faults["wait"] = Gate()
    await queue(fixture, driver)
    await wait_until("the session waits", lambda: proxy.received("wait"))
    proxy.request_faults["keepalive"] = once(respond(NOT_EXECUTED))
    failed = await wait_until("a keep-alive fails", lambda: [each for each in proxy.exchanges if each.replacement])
    await wait_until("the wait moves", lambda: proxy.received("wait")[-1].arrived > failed[0].arrived, 1 + NOTICE_MAX)


@rule(19, finds={"waits_for_late_wait": "the next wait came after"})
async def late_wait_is_followed_by_another(fixture: Fixture) -> None:
    async def silence(wait: Exchange) -> None:
        proxy.connections[wait.connection - 1].silence()

    proxy, driver = fixture.proxy, await fixture.start_driver(LONG_TTL)
    proxy.request_faults["wait"] = once(silence)
    blocker = await queue(fixture, driver)
    await wait_until("the client sends another wait", lambda: len(proxy.received("wait")) > 1)
    first, second, *_ = proxy.received("wait")
    seconds = second.arrived - first.arrived
    assert seconds < first.body["hold"] + 1 + NOTICE_MAX, f"the next wait came after {seconds:.1f} s"
    await fixture.cluster.release(blocker)
    await driver.expect_grant("waiter")


@rule(20, finds={"keep_alives_give_up": LOST, "wait_ends_at_failure": NO_REPLY}, nodes=3)
async def holder_and_queue_stay_when_all_nodes_restart(fixture: Fixture) -> None:
    # The longest for which the first keep-alive falls into the outage.
    ttl = 3 * (OUTAGE - 0.5)
    driver = await fixture.start_driver(ttl, fixture.addresses_without_proxy())
    token = await driver.acquire("a")
    blocker = await queue_before_a_rival(fixture, driver)
    await fixture.cluster.restart(OUTAGE)
    await expect_held(fixture, driver, "a", token, ttl - OUTAGE)
    await fixture.cluster.release(blocker)
    await driver.expect_grant("waiter")


@rule(20, finds={"acquires_give_up": "has 4 waiters"})
async def waiters_keep_their_order_across_a_restart(fixture: Fixture) -> None:
    cluster, driver = fixture.cluster, await fixture.start_driver(LONG_TTL)
    blocker = await cluster.acquire("busy")
    ids = await queue_several(fixture, driver, 3)
    cluster.nodes[0].kill()
    driver.send("acquire late busy forever")
    await driver.expect_no_loss(OUTAGE)
    cluster.nodes[0].spawn()
    await cluster.wait_for_queue("busy", 4)
    fixture.start_task(cluster.acquire("busy"))
    # Real time: after a restart, waiters are present for 10 s without their client.
    await asyncio.sleep(OUTAGE)
    await cluster.release(blocker)
    await expect_served_in_order(driver, [*ids, "late"])


@rule(21, finds={"trusts_101": "got `error unavailable`"})
async def proxy_passes_on_101_and_then_nothing(fixture: Fixture) -> None:
    fixture.proxy.after_upgrade = "discard"
    await expect_one_grant_and_release(fixture, await fixture.one_address())


@rule(21, finds={"trusts_101": "got `error unavailable`"})
async def proxy_passes_on_101_and_closes(fixture: Fixture) -> None:
    fixture.proxy.after_upgrade = "close"
    await expect_one_grant_and_release(fixture, await fixture.one_address())


async def expect_move(fixture: Fixture, ttl: float, url: str, fault: Callable[[], None]) -> None:
    refuse_comparisons(fixture)
    driver = await fixture.start_driver(ttl, url)
    blocker = await queue(fixture, driver)
    fault()
    await fixture.cluster.release(blocker)
    await driver.expect_grant("waiter", MOVE_MAX)
    await driver.ask("check", "waiter", "valid")


async def hold_behind_one_address(fixture: Fixture) -> tuple[Driver, int]:
    """Acquires the lock `a`, and others in overlapping requests, so that a pool has many connections to one node."""
    driver = await fixture.start_driver(TTL, await fixture.one_address())
    token = await driver.acquire("a")
    fixture.proxy.response_faults["acquire"] = delay(1)
    others = []
    for number in range(20):
        others.append(asyncio.create_task(driver.acquire(f"other{number}")))
        # Real time: acquires that are ready together would share a request.
        await asyncio.sleep(0.03)
    await asyncio.gather(*others)
    del fixture.proxy.response_faults["acquire"]
    return driver, token
