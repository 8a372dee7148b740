"""Each alert fires in its fault, and none does without one.

Alerts wait for minutes. So the metrics of real servers go to Prometheus' `promtool` as if a minute had passed
between two scrapes.
"""

import json
import re
from collections.abc import Callable
from pathlib import Path

import pytest
import yaml

from commands import run, wait_until
from harness.certificates import create_certificate
from inputs import ROOT
from servers import Server, Servers

RULES = ROOT / "docs/alerts.yml"
SCRAPES = 8
WAIT_SCALE = 600
"""A second of waiting counts as ten minutes."""

Samples = dict[str, float]


def scrape(servers: Servers) -> Samples:
    samples = {}
    for server in servers.all:
        status, text = server.get("/metrics")
        target = f'job="tenure",instance="{server.address}"'
        samples[f"up{{{target}}}"] = float(status == 200)
        for name, labels, value in re.findall(r"^(tenure_\w+)(?:{(.*)})? (\S+)$", text, re.MULTILINE):
            scale = WAIT_SCALE if name == "tenure_oldest_waiter_seconds" else 1
            samples[f"{name}{{{target},{labels}}}"] = float(value) * scale
    return samples


def record(servers: Servers, step: Callable[[], object] = lambda: None) -> list[Samples]:
    """Scrapes, each after a step."""
    return [(step(), scrape(servers))[1] for _ in range(SCRAPES)]


def assert_firing(servers: Servers, scrapes: list[Samples], *alerts: str, names: str = ".*") -> None:
    """Exactly these alerts fire after the last scrape, of those whose label `name` matches."""
    series = [
        {"series": name, "values": " ".join(f"{one[name]:f}" if name in one else "stale" for one in scrapes)}
        for name in set().union(*scrapes)
    ]
    check = {
        "expr": f'group by (alertname) (ALERTS{{alertstate="firing",name=~"{names}"}})',
        "eval_time": f"{len(scrapes) - 1}m",
        "exp_samples": [{"labels": f'{{alertname="{alert}"}}', "value": 1} for alert in alerts],
    }
    test = {"interval": "1m", "input_series": series, "promql_expr_test": [check]}
    file = servers.directory / "alerts-test.yml"
    file.write_text(json.dumps({"rule_files": [str(RULES)], "tests": [test]}))
    run("promtool", "test", "rules", file)


def await_long_wait(server: Server, name: str) -> None:
    def has_waited() -> bool:
        return any(waiter["waited"] > 1.5 for waiter in server.call("GET", f"/v1/locks/{name}")["queue"])

    wait_until("a client has waited for long", has_waited)


def start_election(servers: Servers) -> None:
    for value in "abc":
        words = ["elect", "scheduler", f"--value={value}", "--", "sleep", "600"]
        servers.run_in_background(*words, log=servers.directory / "candidates")
    await_long_wait(servers.all[0], "scheduler")


def test_every_alert_has_a_test() -> None:
    [group] = yaml.safe_load(RULES.read_text())["groups"]
    assert [rule["alert"] for rule in group["rules"] if f'"{rule["alert"]}"' not in Path(__file__).read_text()] == []


def test_healthy_cluster_with_standbys_and_a_new_leader_is_silent(servers: Servers) -> None:
    leader, follower = servers.start_cluster()
    start_election(servers)
    before = record(servers, follower.use_lock)
    assert leader.call("POST", "/v1/cluster/transfer", {"to": follower.number})["leader"] == follower.number
    assert_firing(servers, before)
    assert_firing(servers, before + record(servers, follower.use_lock))


def test_standbys_over_a_database_are_silent(servers: Servers) -> None:
    server = servers.start_one(f"--store=sqlite:{servers.directory}/locks.db")
    start_election(servers)
    assert_firing(servers, record(servers, server.use_lock))


def test_database_that_may_not_be_compacted(servers: Servers) -> None:
    servers.start_one(f"--store=sqlite:{servers.directory}/locks.db")
    # A real refusal takes five minutes, and a newer etcd than Debian's.
    samples = {name: value + ("compaction_refused" in name) for name, value in scrape(servers).items()}
    assert_firing(servers, [samples] * SCRAPES, "TenureCompactionRefused")


def test_pause_after_lost_writes(servers: Servers) -> None:
    servers.start_one(f"--store=sqlite:{servers.directory}/locks.db")
    # SQLite loses no writes, so the samples are raised here.
    calm = scrape(servers)
    paused, restored = (
        {name: value + name.startswith(metric) for name, value in calm.items()}
        for metric in ("tenure_store_paused{", "tenure_store_restored_total{")
    )
    assert_firing(servers, [calm, paused] + [calm] * SCRAPES, "TenureGrantsPaused")
    assert_firing(servers, [calm] + [restored] * SCRAPES, "TenureGrantsPaused")
    assert_firing(servers, [restored] * SCRAPES)


def test_node_that_is_down_and_then_a_lost_majority(servers: Servers) -> None:
    leader, follower = servers.start_cluster()
    follower.process.kill()
    for _ in range(60):
        leader.use_lock()
    lag = f'tenure_raft_follower_lag{{job="tenure",instance="{leader.address}",peer="{follower.number}"}}'
    wait_until("the lag is measured", lambda: scrape(servers).get(lag, 0) > 100)
    assert_firing(servers, record(servers), "TenureNotReady", "TenureFollowerBehind")
    for server in servers.all:
        if server is not leader:
            server.process.kill()
    servers.all = [leader]
    wait_until("it has noticed", lambda: "1 of 3 nodes" in leader.get("/readyz")[1])
    assert_firing(servers, record(servers), "TenureNotReady")


def test_no_target_remains(servers: Servers) -> None:
    servers.start_one()
    before = record(servers)
    assert_firing(servers, before + [{}] * SCRAPES, "TenureAbsent")


def test_server_under_another_job_name_is_not_absent(servers: Servers) -> None:
    servers.start_one()
    samples = {name.replace('job="tenure"', 'job="locks"'): value for name, value in scrape(servers).items()}
    assert_firing(servers, [samples] * SCRAPES)


def test_stuck_waiter(servers: Servers) -> None:
    server = servers.start_one()
    start_election(servers)
    server.call("POST", "/v1/locks/job/acquire", {"ttl": 3600})
    servers.run_in_background("lock", "job", "--", "true", log=servers.directory / "waiter")
    await_long_wait(server, "job")
    assert_firing(servers, record(servers), "TenureWaiterStuck")


def test_jobs_that_fail_are_not_started_or_hang(servers: Servers) -> None:
    server = servers.start_one()

    def enter(state: str, outcome: str | None, **options: float) -> None:
        run_job(server, state, outcome, **options)
        wait_until(f"the job is {state}", lambda: server.call("GET", f"/v1/jobs/{state}")["state"] == state)

    enter("ok", "finished", every=3600)
    enter("running", None, every=3600)
    assert_firing(servers, record(servers))
    enter("failed", "failed", every=3600)
    assert_firing(servers, record(servers), "TenureJobFailed")
    enter("overdue", "finished", every=0.1)
    assert_firing(servers, record(servers), "TenureJobFailed", "TenureJobOverdue")
    enter("hung", None, every=3600, hung_after=0.1)
    assert_firing(servers, record(servers), "TenureJobFailed", "TenureJobOverdue", "TenureJobHung")


def run_job(server: Server, name: str, outcome: str | None, **options: float) -> None:
    start = {"session": server.call("POST", "/v1/sessions", {"ttl": 3600})["session"], "request_id": "the-only-run"}
    assert server.call("POST", f"/v1/jobs/{name}/start", start | options)["started"]
    if outcome:
        server.call("POST", f"/v1/jobs/{name}/finish", start | {"outcome": outcome})


def test_failed_job_that_runs_again(servers: Servers) -> None:
    server = servers.start_one()
    run_job(server, "report", "failed", every=3600)
    run_job(server, "report", None, every=3600, rerun=True)
    assert_firing(servers, record(servers), "TenureJobFailed")


@pytest.mark.parametrize(("state", "every"), [("overdue", 0.1), ("failed", 3600)])
def test_abandoned_jobs_hide_no_new_problem(servers: Servers, state: str, every: float) -> None:
    server = servers.start_one()
    for number in range(1_150):
        run_job(server, f"abandoned/{number}", "failed", every=every)
    run_job(server, "new/failed", "failed", every=3600)
    run_job(server, "new/overdue", "finished", every=0.1)
    wait_until("it is overdue", lambda: server.call("GET", "/v1/jobs/new/overdue")["state"] == "overdue")
    assert_firing(servers, record(servers), "TenureJobFailed", "TenureJobOverdue", names="new/.*")
    status = servers.directory / "status"
    assert servers.run_in_background("status", log=status).wait() == 0
    assert f"over 1100 {state}" in status.read_text()
    assert " new/" in status.read_text()


def test_release_after_a_loss(servers: Servers) -> None:
    server = servers.start_one()
    before = record(servers)
    grant = server.call("POST", "/v1/locks/job/acquire", {"ttl": 0.1})
    wait_until("it expires", lambda: not server.call("GET", "/v1/locks/job")["holders"])
    server.call("POST", "/v1/locks/job/release", {"lease": grant["lease"]})
    assert_firing(servers, before + record(servers), "TenureReleaseAfterLoss")


def test_grant_that_the_storage_lacks(servers: Servers) -> None:
    server = servers.start_one()
    before = record(servers)
    session = server.call("POST", "/v1/sessions", {"ttl": 3600})
    path = f"/v1/sessions/{session['id']}/compare"
    comparison = {"session": session["session"], "requests": [{"number": 1, "holds": [{"name": "job", "token": 1}]}]}
    differences = server.call("POST", path, comparison)["differences"]
    assert_firing(servers, before + record(servers))
    assert server.call("POST", path, comparison | {"differences": differences})["lost"] == [1]
    after = record(servers)
    assert_firing(servers, after, "TenureWritesLost")
    uptime = f'tenure_uptime_seconds{{job="tenure",instance="{server.address}",}}'
    before, after = ([samples | {uptime: 86_400} for samples in scrapes] for scrapes in (before, after))
    assert_firing(servers, before + after, "TenureWritesLost")
    assert_firing(servers, after)


def test_slow_disk(servers: Servers) -> None:
    server = servers.start_one()
    with server.disk_fault("delay_enter=150ms"):
        assert_firing(servers, record(servers, server.use_lock), "TenureSlowDisk")


def test_failing_disk(servers: Servers) -> None:
    server = servers.start_one()
    before = record(servers)
    with server.disk_fault("error=EIO"):
        server.use_lock()
        assert_firing(servers, before + record(servers)[:3], "TenureDiskErrors", "TenureNotReady")


def test_nearly_full_disk(servers: Servers) -> None:
    server = servers.start_one(disk="900M")
    assert_firing(servers, record(servers, server.use_lock), "TenureDiskFull")


def test_keep_alive_shortly_before_the_end_of_a_session(servers: Servers) -> None:
    server = servers.start_one(f"--store=sqlite:{servers.directory}/locks.db")
    session = server.call("POST", "/v1/sessions", {"ttl": 15})
    path = f"/v1/sessions/{session['id']}"
    wait_until("little time is left", lambda: server.call("GET", path)["expires_in"] < 4.5)
    server.call("POST", f"{path}/keepalive", {"session": session["session"]})
    assert_firing(servers, record(servers), "TenureBeatsLate")


def test_key_that_expires_until_the_advice_is_followed(servers: Servers) -> None:
    server = servers.start_one()
    server.call("POST", "/v1/keys", {"name": "ci", "roles": ["read"], "expires": 86_400})
    assert_firing(servers, record(servers), "TenureKeyExpires")
    [command] = re.findall(r"tenure (keys rotate .*)\"", RULES.read_text())
    words = command.replace("{{ $labels.key }}", "ci").split()
    rotation = servers.run_in_background(*words, f"--url=http://{server.admin_address}", log=servers.directory / "key")
    assert rotation.wait() == 0
    assert_firing(servers, record(servers))


def test_certificate_that_expires(servers: Servers, tmp_path: Path) -> None:
    certificate, key = create_certificate(tmp_path / "server.crt", "-days", "7", algorithm="ed25519")
    servers.start_one(f"--tls-cert={certificate}", f"--tls-key={key}")
    assert_firing(servers, record(servers), "TenureCertificateExpires")
