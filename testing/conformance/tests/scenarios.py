"""The scenarios for the rules of `docs/design/clients.md`. They hold for clients in any language."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from cluster import Fields
from driver import Driver
from fixture import Fixture, run
from proxy import NOT_EXECUTED, OUTCOME_UNKNOWN, Exchange, Gate, disconnect, once
from waiting import LIMIT, wait_until

# TTLs of the session, in seconds. A correct client that must keep its lock has at least half of `TTL` to spare.
TTL = 15.0
# For scenarios that wait for an expiry or a keep-alive.
SHORT_TTL = 9.0
# For scenarios in which no expiry may do the work of the client.
LONG_TTL = 600.0
# How late a loss may be reported on a busy machine. `check` has no such allowance.
NOTICE_MAX = 3.0
# How long a waiter at a bad node may take to get a free lock. One that stays there needs more than 25 s.
MOVE_MAX = 18.0
# Longer than the 10 s after which clients give up a request that is not in a queue.
OUTAGE = 12.0

Test = Callable[[Fixture], Awaitable[None]]


@dataclass(frozen=True)
class Scenario:
    rule: int
    test: Test
    nodes: int
    is_relayed: bool

    @property
    def name(self) -> str:
        return f"rule{self.rule:02}-{self.test.__name__}"

    def run(self, command: list[str]) -> None:
        run(self.test, command, self.nodes, self.is_relayed)


SCENARIOS: list[Scenario] = []


def rule(number: int, nodes: int = 3, is_relayed: bool = False) -> Callable[[Test], Scenario]:
    def register(test: Test) -> Scenario:
        SCENARIOS.append(Scenario(number, test, nodes, is_relayed))
        return SCENARIOS[-1]

    return register


@rule(1)
async def locks_share_one_session_that_is_kept_alive(fixture: Fixture) -> None:
    driver = await fixture.start_driver(TTL)
    for name in "ab":
        driver.send(f"acquire {name} {name} forever")
    tokens = {name: await driver.expect_grant(name) for name in "ab"}
    sessions = {(await fixture.cluster.view(name))["holders"][0]["session"] for name in "ab"}
    assert len(sessions) == 1, "the locks have different sessions"
    await expect_held(fixture, driver, "a", tokens["a"])
    assert len(fixture.proxy.answered("keepalive")) >= 2, "too few keep-alives"


@rule(2)
async def break_is_reported(fixture: Fixture) -> None:
    driver = await fixture.start_driver(TTL)
    await driver.acquire("a")
    await driver.acquire("b")
    await fixture.cluster.break_lock("a")
    assert await driver.expect_loss("a") == "broken"
    await driver.ask("check", "a", "invalid")
    await driver.ask("check", "b", "valid")


@rule(3)
async def ended_session_is_replaced(fixture: Fixture) -> None:
    driver = await fixture.start_driver(SHORT_TTL)
    await driver.acquire("a")
    session = (await fixture.cluster.view("a"))["holders"][0]["session"]
    await fixture.cluster.call("POST", f"/v1/sessions/{session}/end", {"reason": "test"})
    assert await driver.expect_loss("a") != "unreachable", "the client has ignored the end of its session"
    await driver.acquire("b")


@rule(4)
async def close_frees_all_locks(fixture: Fixture) -> None:
    driver = await fixture.start_driver(LONG_TTL)
    await driver.acquire("a")
    await driver.ask("close", "client", "closed")
    assert not await fixture.cluster.tokens("a"), "the lock is still held"


@rule(5)
async def slow_response_does_not_extend_validity(fixture: Fixture) -> None:
    proxy, driver = fixture.proxy, await fixture.start_driver(SHORT_TTL)
    await driver.acquire("a")
    proxy.response_faults["keepalive"] = responses = Gate()
    last = await responses.first()
    proxy.request_faults["keepalive"] = Gate()
    # Real time: a client that counts from the response is wrong by this delay.
    await asyncio.sleep(SHORT_TTL / 3)
    responses.open()
    await wait_until("the response is sent", lambda: last.is_answered.is_set() or last.connection.is_closed)
    proxy.stop_traffic()
    await fixture.cluster.acquire("a")
    await driver.ask("check", "a", "invalid")


@rule(6)
async def loss_is_reported_when_all_traffic_stops(fixture: Fixture) -> None:
    driver = await fixture.start_driver(SHORT_TTL)
    await driver.acquire("a")
    fixture.proxy.stop_traffic()
    await fixture.cluster.acquire("a")
    await driver.expect_loss("a", NOTICE_MAX)
    await driver.ask("check", "a", "invalid")


@rule(7)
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


@rule(8)
async def late_keep_alive_does_not_undo_a_loss(fixture: Fixture) -> None:
    driver = await fixture.start_driver(SHORT_TTL)
    await driver.acquire("a")
    # The requests pass, so the session lives on at the server.
    fixture.proxy.response_faults["keepalive"] = responses = Gate()
    await driver.expect_loss("a")
    responses.open()
    await driver.acquire("b")
    await driver.ask("check", "a", "invalid")
    await driver.ask("release", "a", "error lost")
    await fixture.cluster.wait_until_free("a")


@rule(9)
async def break_overtakes_the_grant(fixture: Fixture) -> None:
    cluster, proxy, driver = fixture.cluster, fixture.proxy, await fixture.start_driver(SHORT_TTL)
    proxy.response_faults["acquire"] = grants = Gate()
    driver.send("acquire a a forever")
    await grants.first()
    [token] = await cluster.tokens("a")
    await cluster.break_lock("a")
    # Of three responses, the first can be older than the break, and the last shows that the client has read one.
    enough = len(proxy.answered("keepalive")) + 3
    await wait_until("keep-alives report the loss", lambda: len(proxy.answered("keepalive")) >= enough)
    # Further ones would report it again.
    proxy.response_faults["keepalive"] = Gate()
    grants.open()
    # The client may also fail the call, or acquire the lock again.
    if await driver.reply("a") == f"granted {token}":
        assert await driver.expect_loss("a") == "broken", "the client has forgotten the break"


@rule(10)
async def callers_of_one_client_exclude_each_other(fixture: Fixture) -> None:
    driver = await fixture.start_driver(LONG_TTL)
    first = await driver.acquire("a")
    driver.send("acquire attempt a 0")
    await driver.expect("attempt", "held")
    driver.send("acquire waiter a forever")
    await fixture.cluster.wait_for_queue("a", 1)
    await driver.ask("release", "a", "released")
    assert await driver.expect_grant("waiter") > first


@rule(11)
async def dropped_responses_cause_one_grant_and_one_release(fixture: Fixture) -> None:
    fixture.proxy.response_faults = {"acquire": once(disconnect), "release": once(disconnect)}
    await expect_one_grant_and_release(fixture)


@rule(11)
async def unknown_outcomes_cause_one_grant_and_one_release(fixture: Fixture) -> None:
    async def hide_outcome(exchange: Exchange) -> None:
        exchange.problem = OUTCOME_UNKNOWN

    fixture.proxy.response_faults = {"acquire": once(hide_outcome), "release": once(hide_outcome)}
    await expect_one_grant_and_release(fixture)


@rule(12)
async def waiter_keeps_its_position_after_waiting(fixture: Fixture) -> None:
    driver = await fixture.start_driver(LONG_TTL)
    blocker = await queue_before_a_rival(fixture, driver)
    request = next(exchange for exchange in fixture.proxy.exchanges if exchange.verb == "acquire")
    # The node responds to the client with `waiting`, and to the copy when the client has sent the request again.
    await request.replay()
    await fixture.cluster.release(blocker)
    await driver.expect_grant("waiter")


@rule(13)
async def dropped_release_is_repeated(fixture: Fixture) -> None:
    driver = await fixture.start_driver(LONG_TTL)
    await driver.acquire("a")
    fixture.proxy.request_faults["release"] = once(disconnect)
    await driver.ask("release", "a", "released")
    await fixture.cluster.wait_until_free("a")


@rule(13)
async def cancelled_waiter_leaves_the_queue(fixture: Fixture) -> None:
    driver = await fixture.start_driver(LONG_TTL)
    await queue(fixture, driver)
    await driver.ask("cancel", "waiter", "cancelled")
    await fixture.cluster.wait_for_queue("busy", 0)


@rule(13)
async def grant_that_crosses_its_cancellation_is_released(fixture: Fixture) -> None:
    driver = await fixture.start_driver(LONG_TTL)
    fixture.proxy.response_faults["acquire"] = grants = Gate()
    driver.send("acquire a a forever")
    await grants.first()
    await driver.ask("cancel", "a", "cancelled")
    await fixture.cluster.wait_until_free("a")


@rule(13)
async def request_that_arrives_after_its_cancellation_has_no_effect(fixture: Fixture) -> None:
    driver = await fixture.start_driver(LONG_TTL)
    fixture.proxy.request_faults["acquire"] = requests = Gate()
    driver.send("acquire a a forever")
    delayed = await requests.first()
    await driver.ask("cancel", "a", "cancelled")
    await wait_until("the client cancels the request", lambda: fixture.proxy.answered("release"))
    await delayed.replay()
    assert not await fixture.cluster.tokens("a"), "the lock is held"


@rule(13, nodes=1)
async def request_that_arrives_after_its_refused_repetition_has_no_effect(fixture: Fixture) -> None:
    cluster, driver = fixture.cluster, await fixture.start_driver(LONG_TTL)
    grant = await cluster.acquire("a")
    fixture.proxy.request_faults["acquire"] = once(disconnect)
    driver.send("acquire a a 0")
    await driver.expect("a", "held")
    await wait_until("the client cancels the request", lambda: fixture.proxy.answered("release"))
    await cluster.release(grant)
    await next(exchange for exchange in fixture.proxy.exchanges if exchange.verb == "acquire").replay()
    assert not await cluster.tokens("a"), "the lock is held"


@rule(14)
async def thousand_waiters_do_not_delay_keep_alives(fixture: Fixture) -> None:
    cluster, driver = fixture.cluster, await fixture.start_driver(TTL, fixture.addresses_without_proxy())
    await cluster.acquire("busy")
    token = await driver.acquire("a")
    for number in range(1000):
        driver.send(f"acquire waiter{number} busy forever")
    await expect_held(fixture, driver, "a", token)
    # Clients that poll keep three unoptimised nodes busy for half a minute, on processors that all scenarios share.
    await cluster.wait_for_queue("busy", 1000, limit=10 * LIMIT)


@rule(15)
async def wrong_key_is_an_error_without_retries(fixture: Fixture) -> None:
    driver = await fixture.start_driver(LONG_TTL, key="not-a-key-of-this-cluster")
    driver.send("acquire a a 0")
    reply = await driver.reply("a")
    # A client may try a WebSocket, plain HTTP, and the key that it has read again.
    assert len(fixture.proxy.exchanges) <= 4, "the client has repeated a rejected request"
    assert reply == "error unauthenticated"


@rule(15)
async def wait_ends_at_its_limit(fixture: Fixture) -> None:
    driver = await fixture.start_driver(LONG_TTL)
    await fixture.cluster.acquire("busy")
    driver.send("acquire waiter busy 1")
    await driver.expect("waiter", "held")
    await fixture.cluster.wait_for_queue("busy", 0)


@rule(16)
async def holder_and_queue_stay_when_the_leader_is_killed(fixture: Fixture) -> None:
    leader_first = fixture.cluster.nodes[::-1]
    driver = await fixture.start_driver(TTL, await fixture.list_of_addresses(leader_first))
    token = await driver.acquire("a")
    blocker = await queue_before_a_rival(fixture, driver)
    leader_first[0].kill()
    await expect_held(fixture, driver, "a", token)
    await fixture.cluster.release(blocker)
    await driver.expect_grant("waiter")


@rule(17)
async def one_address_with_a_node_that_responds_with_503(fixture: Fixture) -> None:
    driver, token = await hold_behind_one_address(fixture)
    bad = set(fixture.proxy.connections)

    async def reject(exchange: Exchange) -> None:
        if exchange.connection in bad:
            exchange.problem = NOT_EXECUTED

    fixture.proxy.request_faults["keepalive"] = reject
    await expect_held(fixture, driver, "a", token)


@rule(17, is_relayed=True)
async def one_address_with_a_cut_off_node(fixture: Fixture) -> None:
    driver, token = await hold_behind_one_address(fixture)
    fixture.cluster.nodes[0].cut_off()
    await expect_held(fixture, driver, "a", token)


@rule(17)
async def one_address_with_a_silent_node(fixture: Fixture) -> None:
    driver, token = await hold_behind_one_address(fixture)
    fixture.cluster.nodes[0].silence()
    await expect_held(fixture, driver, "a", token)


@rule(18, nodes=5)
async def two_silent_nodes_of_five(fixture: Fixture) -> None:
    driver = await fixture.start_driver(TTL)
    token = await driver.acquire("a")
    for node in fixture.cluster.nodes[:2]:
        node.silence()
    await expect_held(fixture, driver, "a", token)


@rule(18)
async def slow_keep_alives_count(fixture: Fixture) -> None:
    async def delay(_: Exchange) -> None:
        # Real time: longer than a client waits before it sends another keep-alive.
        await asyncio.sleep(2)

    driver = await fixture.start_driver(TTL)
    token = await driver.acquire("a")
    fixture.proxy.response_faults["keepalive"] = delay
    await expect_held(fixture, driver, "a", token)


@rule(19, is_relayed=True)
async def waiter_leaves_a_cut_off_node(fixture: Fixture) -> None:
    await expect_move(fixture, await fixture.list_of_addresses(), fixture.cluster.nodes[0].cut_off)


@rule(19)
async def waiter_leaves_a_silent_node(fixture: Fixture) -> None:
    await expect_move(fixture, await fixture.list_of_addresses(), fixture.cluster.nodes[0].silence)


@rule(19)
async def waiter_leaves_a_silent_node_behind_one_address(fixture: Fixture) -> None:
    await expect_move(fixture, await fixture.one_address(), fixture.cluster.nodes[0].silence)


@rule(20)
async def holder_and_queue_stay_when_all_nodes_restart(fixture: Fixture) -> None:
    ttl = 2.5 * OUTAGE
    driver = await fixture.start_driver(ttl, fixture.addresses_without_proxy())
    token = await driver.acquire("a")
    blocker = await queue_before_a_rival(fixture, driver)
    await fixture.cluster.restart(OUTAGE)
    await expect_held(fixture, driver, "a", token, ttl - OUTAGE)
    await fixture.cluster.release(blocker)
    await driver.expect_grant("waiter")


@rule(21)
async def proxy_passes_on_101_and_then_nothing(fixture: Fixture) -> None:
    fixture.proxy.after_upgrade = "discard"
    await expect_one_grant_and_release(fixture, await fixture.one_address())


@rule(21)
async def proxy_passes_on_101_and_closes(fixture: Fixture) -> None:
    fixture.proxy.after_upgrade = "close"
    await expect_one_grant_and_release(fixture, await fixture.one_address())


async def expect_held(fixture: Fixture, driver: Driver, name: str, token: int, seconds: float = TTL) -> None:
    """Client and server must agree on the grant after it would have expired without keep-alives."""
    await driver.expect_no_loss(seconds + 1)
    await driver.ask("check", name, "valid")
    assert await fixture.cluster.tokens(name) == [token]


async def expect_one_grant_and_release(fixture: Fixture, url: str | None = None) -> None:
    driver = await fixture.start_driver(LONG_TTL, url)
    driver.send("acquire a a 0")
    token = await driver.expect_grant("a")
    assert await fixture.cluster.tokens("a") == [token]
    await driver.ask("release", "a", "released")
    await fixture.cluster.wait_until_free("a")
    assert len((await fixture.cluster.view("a"))["history"]) == 1, "the lock was granted twice"


async def expect_move(fixture: Fixture, url: str, fault: Callable[[], None]) -> None:
    driver = await fixture.start_driver(TTL, url)
    blocker = await queue(fixture, driver)
    fault()
    await fixture.cluster.release(blocker)
    await driver.expect_grant("waiter", MOVE_MAX)
    await driver.ask("check", "waiter", "valid")


async def hold_behind_one_address(fixture: Fixture) -> tuple[Driver, int]:
    """Acquires the lock `a`, and others at the same time, so that a pool has many connections to the first node."""
    driver = await fixture.start_driver(TTL, await fixture.one_address())
    others = [f"other{number}" for number in range(20)]
    token, *_ = await asyncio.gather(*(driver.acquire(name) for name in ["a", *others]))
    return driver, token


async def queue(fixture: Fixture, driver: Driver) -> Fields:
    """Lets the client wait for the lock `busy`, with the ID `waiter`. Returns the grant that blocks it."""
    blocker = await fixture.cluster.acquire("busy")
    driver.send("acquire waiter busy forever")
    await fixture.cluster.wait_for_queue("busy", 1)
    return blocker


async def queue_before_a_rival(fixture: Fixture, driver: Driver) -> Fields:
    """Like `queue`. If the client loses its position, a second waiter gets the lock and keeps it."""
    blocker = await queue(fixture, driver)
    fixture.start_task(fixture.cluster.acquire("busy"))
    await fixture.cluster.wait_for_queue("busy", 2)
    return blocker
