"""With the default TTL, one passing fault costs no lock and no position, and new locks are served soon after it."""

import asyncio
from collections.abc import Awaitable, Callable

from exchange import Exchange
from faults import once
from fixture import Fixture
from harness.waiting import LIMIT
from scenarios.failover import hold_behind_one_address
from scenarios.registry import LOST, NO_REPLY, rule
from scenarios.steps import NOTICE_MAX, expect_held, queue_before_a_rival

# Returns at the end of the fault.
PassingFault = Callable[[Fixture], Awaitable[None]]

FAULT_SECONDS = 4.0
# From the end of a fault to the grant of a new lock.
SERVED_MAX = 7.0 + NOTICE_MAX


@rule(17, finds={"keeps_connections": f"{NO_REPLY}|{LOST}"})
async def all_connections_fall_silent(fixture: Fixture) -> None:
    await expect_no_harm(fixture, silence)


@rule(18, finds={"keep_alives_give_up": LOST})
async def network_stands_still(fixture: Fixture) -> None:
    await expect_no_harm(fixture, stall)


@rule(20, finds={"keep_alives_give_up": LOST})
async def server_restarts_quickly(fixture: Fixture) -> None:
    await expect_no_harm(fixture, restart)


@rule(1, finds={"ignores_expires_in": "no earlier keep-alive"})
async def keep_alive_shares_an_earlier_write(fixture: Fixture) -> None:
    is_shortened = asyncio.Event()

    async def shorten(exchange: Exchange) -> None:
        exchange.change_response(**{field: exchange.response[field] / 2 for field in ("valid_for", "expires_in")})
        is_shortened.set()

    await hold_behind_one_address(fixture)
    fixture.proxy.response_faults["keepalive"] = once(shorten)
    await asyncio.wait_for(is_shortened.wait(), LIMIT)
    before = len(fixture.proxy.received("keepalive"))
    # Real time: the next keep-alive is due at once, and not after a third of the TTL.
    await asyncio.sleep(NOTICE_MAX)
    assert len(fixture.proxy.received("keepalive")) > before, "no earlier keep-alive"


async def silence(fixture: Fixture) -> None:
    fixture.proxy.silence_connections()


async def stall(fixture: Fixture) -> None:
    fixture.proxy.stop_traffic()
    # Real time: the length of the stall is the subject.
    await asyncio.sleep(FAULT_SECONDS)
    fixture.proxy.is_forwarding.set()


async def restart(fixture: Fixture) -> None:
    await fixture.cluster.restart(FAULT_SECONDS)


async def expect_no_harm(fixture: Fixture, fault: PassingFault) -> None:
    allow_for_busy_machine(fixture)
    driver, token = await hold_behind_one_address(fixture)
    blocker = await queue_before_a_rival(fixture, driver)
    await inject_at_keep_alive(fixture, fault)
    driver.send("acquire new new forever")
    await driver.expect_grant("new", SERVED_MAX)
    await expect_held(fixture, driver, "a", token)
    await fixture.cluster.release(blocker)
    await driver.expect_grant("waiter")


def allow_for_busy_machine(fixture: Fixture) -> None:
    """Makes sessions valid for longer, by less than their grace. A correct client may have only 1 s left otherwise."""

    async def extend(exchange: Exchange) -> None:
        if "valid_for" in exchange.response:
            exchange.change_response(valid_for=exchange.response["valid_for"] + NOTICE_MAX)

    fixture.proxy.response_faults |= {"sessions": extend, "keepalive": extend}


async def inject_at_keep_alive(fixture: Fixture, fault: PassingFault) -> None:
    """The worst moment: the fault begins before the next keep-alive reaches the node."""
    is_due = asyncio.Event()
    has_begun = asyncio.Event()

    async def hold_back(_: Exchange) -> None:
        is_due.set()
        await has_begun.wait()

    fixture.proxy.request_faults["keepalive"] = once(hold_back)
    await asyncio.wait_for(is_due.wait(), LIMIT)
    # The keep-alive goes on only when this task is suspended.
    has_begun.set()
    await fault(fixture)
