"""Rule 29: the runs of scheduled jobs."""

from driver import Driver
from faults import NOT_EXECUTED, disconnect, once, respond
from fixture import Fixture
from harness.waiting import wait_until
from scenarios.registry import NOT_REPEATED, rule
from scenarios.steps import LONG_TTL


@rule(29, finds={"finishes_once": NOT_REPEATED})
async def failure_during_a_restart_is_recorded(fixture: Fixture) -> None:
    proxy, [node] = fixture.proxy, fixture.cluster.nodes
    driver = await start_job(fixture)
    await driver.expect("run", "running")
    # The proxy sees no request while the node is down, so the outage begins with a status.
    proxy.request_faults["finish"] = respond(NOT_EXECUTED)
    driver.send("finish run failed")
    await wait_until("the client repeats its finish", lambda: len(proxy.received("finish")) > 1)
    node.kill()
    del proxy.request_faults["finish"]
    node.spawn()
    await driver.expect("run", "ended")
    await expect_outcomes(fixture, ["failed"])


@rule(29, finds={"new_id_for_each_start": "expected `running`", "keeps_session_of_run": "has ended"})
async def lost_response_to_a_start_gives_one_run(fixture: Fixture) -> None:
    fixture.proxy.response_faults = {verb: once(disconnect) for verb in ("start", "finish")}
    driver = await start_job(fixture)
    await driver.expect("run", "running")
    driver.send("finish run finished")
    await driver.expect("run", "ended")
    driver.send("once second job 3600")
    await driver.expect("second", "skipped")
    await expect_outcomes(fixture, ["finished"])

    def have_ended() -> bool:
        starts, ends = (
            {each.body.get("session") for each in fixture.proxy.received(verb)} for verb in ("start", "end")
        )
        return starts <= ends

    await wait_until("the session of each start has ended", have_ended)


@rule(29, finds={"keeps_abandoned_start": "the job has the runs"})
async def abandoned_start_leaves_the_job_due(fixture: Fixture) -> None:
    fixture.proxy.response_faults["start"] = disconnect
    driver = await start_job(fixture)
    await wait_until("a start is executed", lambda: any(each.status == 200 for each in fixture.proxy.received("start")))
    await driver.ask("close", "client", "closed")
    assert await driver.reply("run") in ("error closed", "error unavailable")
    await expect_outcomes(fixture, [])
    assert (await fixture.cluster.call("GET", "/v1/jobs/job"))["due_in"] == 0


async def start_job(fixture: Fixture) -> Driver:
    driver = await fixture.start_driver(LONG_TTL)
    driver.send("once run job 3600")
    return driver


async def expect_outcomes(fixture: Fixture, expected: list[str]) -> None:
    await fixture.cluster.wait_until_free("job")
    outcomes = await fixture.cluster.outcomes("job")
    assert outcomes == expected, f"the job has the runs {outcomes}"
