"""Rule 32: a storage that loses writes, and comparisons that must find nothing."""

import itertools
import time

import storage
from exchange import Exchange
from faults import NOT_EXECUTED, Gate, respond, when
from fixture import Fixture
from harness.waiting import wait_until
from scenarios.registry import NO_NOTICE, NO_REPLY, NOT_FREE, rule
from scenarios.steps import LONG_TTL, TTL, assert_not_freed, queue, wait_until_told_to_wait

# Seconds of service within which a client and its storage agree again.
AGREEMENT_MAX = 2 * TTL
PAGE_LOCKS_MAX = 256
FALSE_ALARM = "the metric has counted a write that was not lost"


@rule(
    32,
    finds={"never_compares": NO_NOTICE, "keeps_differences_to_itself": NO_NOTICE, "lists_released_requests": NOT_FREE},
)
async def restored_copy_loses_a_grant_and_a_release(fixture: Fixture) -> None:
    [node], driver = fixture.cluster.nodes, await fixture.start_driver(TTL)
    token = await driver.acquire("kept")
    await driver.acquire("released")
    copy = storage.copy_data(node)
    await driver.ask("release", "released", "released")
    await driver.acquire("gone")
    await storage.restore_data(node, copy)
    deadline = time.monotonic() + AGREEMENT_MAX
    await fixture.cluster.acquire("gone")
    assert await driver.expect_loss("gone", deadline - time.monotonic()) == "unknown"
    assert await driver.expect_stop("gone") == "unknown"
    await driver.ask("check", "gone", "invalid")
    await fixture.cluster.wait_until_free("released", deadline - time.monotonic())
    await driver.ask("check", "kept", "valid")
    assert await fixture.cluster.tokens("kept") == [token]
    await expect_counted(fixture, "grant", "release")


@rule(
    32,
    finds={"ignores_repeat": NO_REPLY, "runs_never_compare": "the run has lost its grant"},
    has_database=True,
)
async def deleted_records_lose_a_waiter_and_a_run(fixture: Fixture) -> None:
    async def shorten_ttl(plan: Exchange) -> None:
        plan.change_response(ttl=int(TTL))

    def has_run_lost_its_grant() -> bool:
        """A driver prints no notices of runs. Either the notice ends the work, or the request loses its `holds`."""
        session = fixture.proxy.received("start")[-1].body["session"]
        comparisons = [each for each in fixture.proxy.received("compare") if each.body["session"] == session]
        return driver.has_reply("run") or any(
            earlier.response.get("lost") and later.body["requests"] == [{"number": earlier.response["lost"][0]}]
            for earlier, later in itertools.pairwise(comparisons)
        )

    fixture.proxy.response_faults["plan"] = shorten_ttl
    [node], driver = fixture.cluster.nodes, await fixture.start_driver(TTL)
    driver.send("once run job 3600")
    await driver.expect("run", "running")
    await queue(fixture, driver)
    await wait_until_told_to_wait(fixture)
    for name in ("busy", "job"):
        storage.delete_record(node, name)
    deadline = time.monotonic() + AGREEMENT_MAX
    assert [await driver.expect_grant("waiter", AGREEMENT_MAX)] == await fixture.cluster.tokens("busy")
    await wait_until("the run has lost its grant", has_run_lost_its_grant, deadline - time.monotonic())
    await expect_counted(fixture, "grant", "waiter")


@rule(32, finds={"no_last_comparison": "the metric counts"})
async def restored_copy_loses_the_session(fixture: Fixture) -> None:
    [node], driver = fixture.cluster.nodes, await fixture.start_driver(LONG_TTL)
    copy = storage.copy_data(node)
    await driver.acquire("a")
    await storage.restore_data(node, copy)
    await driver.expect_loss("a")
    await expect_counted(fixture, "session")


@rule(32, finds={"compares_only_first_page": NO_NOTICE, "omits_differing_requests": NO_NOTICE})
async def loss_is_found_on_the_second_page(fixture: Fixture) -> None:
    [node], driver = fixture.cluster.nodes, await fixture.start_driver(TTL)
    blocker = await queue(fixture, driver)
    names = [f"lock{number}" for number in range(PAGE_LOCKS_MAX)]
    for name in names:
        driver.send(f"acquire {name} {name} forever")
    for name in names:
        await driver.expect_grant(name)
    copy = storage.copy_data(node)
    await fixture.cluster.release(blocker)
    await driver.expect_grant("waiter")
    await storage.restore_data(node, copy)
    assert await driver.expect_loss("waiter", AGREEMENT_MAX) == "unknown"
    assert list(driver.losses) == ["waiter"], f"the client has lost locks: {driver.losses}"
    await expect_counted(fixture, "grant")


@rule(
    32,
    finds={
        "omits_lost_grants": FALSE_ALARM,
        "omits_calls_in_flight": FALSE_ALARM,
        "released_is_a_loss": "was told to stop",
        "idle_session_never_compares": "lists no request",
        "lists_released_requests": "lists no request",
    },
)
async def nothing_is_found_without_a_lost_write(fixture: Fixture) -> None:
    cluster, proxy, driver = fixture.cluster, fixture.proxy, await fixture.start_driver(TTL)
    await driver.acquire("unreachable")
    # The requests pass, so the session lives on at the server.
    proxy.response_faults["keepalive"] = renewals = Gate()
    assert await driver.expect_loss("unreachable") == "unreachable"
    renewals.open()
    await driver.acquire("given")
    await cluster.release({"lease": lease_of(fixture, "given")})
    await queue(fixture, driver)
    driver.send("acquire refused busy 0")
    await driver.expect("refused", "held")
    grants = Gate()
    proxy.response_faults["acquire"] = when(lambda each: each.is_about("late"), grants)
    driver.send("acquire late late forever")
    await grants.first()

    await wait_for_two_comparisons(fixture)
    # The server counts a cancellation before its response, and executes it afterwards.
    await expect_counted(fixture)
    for name in ("unreachable", "late"):
        await assert_not_freed(fixture, name)
    assert not driver.stops["given"], "the work of a released grant was told to stop"
    grants.open()
    await driver.expect_grant("late")
    await driver.ask("cancel", "waiter", "cancelled")
    for name in ("unreachable", "given", "late"):
        driver.send(f"release {name}")
    await wait_until("a comparison lists no request", lambda: not proxy.received("compare")[-1].body.get("requests"))
    await expect_counted(fixture)


@rule(
    32,
    finds={"moves_after_failed_comparison": "stays at its server", "failure_drops_differences": NO_NOTICE},
    nodes=2,
    has_database=True,
)
async def failed_comparisons_change_nothing(fixture: Fixture) -> None:
    proxy, driver = fixture.proxy, await fixture.start_driver(TTL)

    def has_stayed() -> bool:
        """A late keep-alive can cause a move, so one pair is enough."""
        pairs = itertools.pairwise(proxy.received("compare"))
        return any(earlier.replacement and earlier.node is later.node for earlier, later in pairs)

    proxy.request_faults["compare"] = when(lambda _: len(proxy.received("compare")) % 2 == 0, respond(NOT_EXECUTED))
    await driver.acquire("kept")
    await driver.acquire("gone")
    storage.delete_record(fixture.cluster.nodes[0], "gone")
    assert await driver.expect_loss("gone") == "unknown"
    await wait_until("the client stays at its server after a failed comparison", has_stayed)
    await driver.ask("check", "kept", "valid")


async def wait_for_two_comparisons(fixture: Fixture) -> None:
    """The server needs so many to cancel a request that is not listed."""
    earlier = len(fixture.proxy.received("compare"))

    def have_succeeded() -> bool:
        return sum(each.status == 200 for each in fixture.proxy.received("compare")[earlier:]) >= 2

    await wait_until("two comparisons succeed", have_succeeded)


async def expect_counted(fixture: Fixture, *kinds: str) -> None:
    [node] = fixture.cluster.nodes

    async def has_counted() -> bool:
        return await storage.counted_kinds(node) >= set(kinds)

    await wait_until(f"the metric counts {kinds}", has_counted)
    assert await storage.counted_kinds(node) == set(kinds), FALSE_ALARM


def lease_of(fixture: Fixture, name: str) -> str:
    """That of a lock which was free, and which the client has acquired alone."""
    answers = (each.response for each in fixture.proxy.answered("acquire") if each.is_about(name))
    grants = (answer.get("results", [{"grant": answer}])[0].get("grant", {}) for answer in answers)
    return str(next(grant["lease"] for grant in grants if "lease" in grant))
