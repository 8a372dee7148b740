"""`tenure lock` and `tenure once`, with their default settings, keep their commands running through faults."""

import asyncio
from collections.abc import Callable

import pytest

from driver import Program
from faults import SESSION_UNKNOWN, fail_entries
from fixture import Fixture, run
from harness.cluster import Node
from harness.servers import PROGRAM
from harness.waiting import LIMIT
from scenarios.one_fault import (
    SERVED_MAX,
    PassingFault,
    allow_for_busy_machine,
    inject_at_keep_alive,
    restart,
    silence,
    stall,
)
from scenarios.steps import MOVE_MAX, OUTAGE

DEFAULT_TTL = 15.0
# It shows that it has started, and ends with its input.
COMMAND = ["--", "sh", "-c", "echo started; exec cat"]

each_fault = pytest.mark.parametrize("fault", [Node.cut_off, Node.silence])


@each_fault
def test_commands_behind_one_address_outlast_a_bad_node(fault: Callable[[Node], None]) -> None:
    async def test(fixture: Fixture) -> None:
        holders = await start_holders(fixture, await fixture.one_address())
        fault(fixture.cluster.nodes[0])
        await expect_success(holders, after=DEFAULT_TTL)

    run(test, [PROGRAM], is_relayed=True)


@pytest.mark.parametrize("fault", [silence, stall, restart])
def test_command_outlasts_one_fault(fault: PassingFault) -> None:
    async def test(fixture: Fixture) -> None:
        url = await fixture.one_address()
        allow_for_busy_machine(fixture)
        holder = await start(fixture, url, "lock", "a")
        await expect_start(holder)
        await inject_at_keep_alive(fixture, fault)
        await expect_start(await start(fixture, url, "lock", "new"), SERVED_MAX)
        await expect_success([holder], after=DEFAULT_TTL)

    run(test, [PROGRAM], nodes=1)


def test_commands_outlast_two_silent_nodes_of_five() -> None:
    async def test(fixture: Fixture) -> None:
        holders = await start_holders(fixture, fixture.addresses_without_proxy())
        for node in fixture.cluster.nodes[:2]:
            node.silence()
        await expect_success(holders, after=DEFAULT_TTL)

    run(test, [PROGRAM], nodes=5)


@each_fault
def test_waiter_at_a_bad_node_starts_its_command_soon(fault: Callable[[Node], None]) -> None:
    async def test(fixture: Fixture) -> None:
        blocker = await fixture.cluster.acquire("busy")
        waiter = await start(fixture, fixture.addresses_without_proxy(), "lock", "busy")
        await fixture.cluster.wait_for_queue("busy", 1)
        fault(fixture.cluster.nodes[0])
        await fixture.cluster.release(blocker)
        await expect_start(waiter, MOVE_MAX)
        await expect_success([waiter], after=0)

    run(test, [PROGRAM], is_relayed=True)


@pytest.mark.parametrize("flags", [[], ["--ttl", "45s"]], ids=["default", "ttl"])
def test_once_outlasts_a_restart_of_a_single_node(flags: list[str]) -> None:
    async def test(fixture: Fixture) -> None:
        job = await start(fixture, fixture.addresses_without_proxy(), "once", "report", "--every", "1d", *flags)
        await expect_start(job)
        await fixture.cluster.restart(OUTAGE)
        await expect_success([job], after=DEFAULT_TTL - OUTAGE)

    run(test, [PROGRAM], nodes=1)


def test_once_records_a_failure_during_a_restart() -> None:
    async def test(fixture: Fixture) -> None:
        arguments = ["once", "report", "--every", "1d", "--", "sh", "-c", "echo started; cat; echo ending; exit 3"]
        job = await fixture.start_program(arguments, {"TENURE_URL": fixture.addresses_without_proxy()})
        await expect_start(job)
        [node] = fixture.cluster.nodes
        node.kill()
        job.input.close()
        await asyncio.wait_for(job.output.readline(), LIMIT)
        node.spawn()
        assert await asyncio.wait_for(job.process.wait(), LIMIT) == 3
        assert await fixture.cluster.outcomes("report") == ["failed"]

    run(test, [PROGRAM], nodes=1)


def test_command_runs_behind_a_proxy_that_passes_on_101_and_then_nothing() -> None:
    async def test(fixture: Fixture) -> None:
        fixture.proxy.after_upgrade = "discard"
        await expect_success(await start_holders(fixture, await fixture.one_address()), after=0)

    run(test, [PROGRAM])


def test_lock_pauses_and_names_the_cause_if_the_server_knows_no_session(capfd: pytest.CaptureFixture[str]) -> None:
    async def test(fixture: Fixture) -> None:
        fixture.proxy.request_faults["acquire"] = fail_entries(SESSION_UNKNOWN)
        waiter = await start(fixture, await fixture.one_address(), "lock", "a", "--wait", "3s")
        assert await asyncio.wait_for(waiter.process.wait(), LIMIT) != 0
        assert len(fixture.proxy.received("sessions")) <= 20

    run(test, [PROGRAM], nodes=1)
    assert capfd.readouterr().err.count("do not share their data") == 1


async def start(fixture: Fixture, url: str, *arguments: str) -> Program:
    return await fixture.start_program([*arguments, *COMMAND], {"TENURE_URL": url})


async def start_holders(fixture: Fixture, url: str) -> list[Program]:
    holders = [await start(fixture, url, "lock", f"job{number}") for number in range(4)]
    for holder in holders:
        await expect_start(holder)
    return holders


async def expect_start(program: Program, limit: float = LIMIT) -> None:
    assert await asyncio.wait_for(program.output.readline(), limit) == b"started\n"


async def expect_success(programs: list[Program], after: float) -> None:
    """Lets the commands end after so many seconds."""
    # Real time: the subject is that no command is stopped in this time.
    await asyncio.sleep(after)
    for program in programs:
        program.input.close()
    statuses = [await asyncio.wait_for(program.process.wait(), LIMIT) for program in programs]
    assert statuses == [0] * len(programs)
