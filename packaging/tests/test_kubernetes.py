import sys
from pathlib import Path

import pytest

from commands import run, wait_until
from containers import Engine
from postgres import Postgres
from workload import MANIFESTS, Workload


@pytest.mark.parametrize("manifest", ["cluster.yaml", "database.yaml"])
def test_manifest_matches_the_schema(manifest: str) -> None:
    output = run(Path(sys.executable).with_name("kubernetes-validate"), "--strict", MANIFESTS / manifest)
    # An unknown kind is only a warning.
    assert output.count(" passed for ") == (MANIFESTS / manifest).read_text().count("\nkind:"), output


def test_three_nodes_survive_an_update_and_a_lost_majority(engine: Engine, secrets: Path) -> None:
    workload = Workload("cluster.yaml", engine, secrets)
    wait_until("three nodes vote", lambda: workload.run_client("cluster", "status").count("follower") == 2)
    replace_each_pod(workload)
    workload.kill_pods()
    workload.start_pod(3)
    wait_until("a node alone is alive", lambda: all(workload.probe("livenessProbe")))
    assert workload.probe("readinessProbe") == [False]
    workload.start_pod(2)
    workload.wait_until_ready()
    workload.run_client("who", "-q", "kept")


def test_servers_survive_an_update_and_a_stopped_database(engine: Engine, secrets: Path, postgres: Postgres) -> None:
    workload = Workload("database.yaml", engine, secrets)
    replace_each_pod(workload)
    postgres.stop()
    wait_until("no pod is ready", lambda: not any(workload.probe("readinessProbe")))
    assert all(workload.probe("livenessProbe"))
    postgres.start()
    workload.wait_until_ready()
    workload.run_client("who", "-q", "kept")


def replace_each_pod(workload: Workload) -> None:
    """A rolling update, in which a lock stays held and others are granted."""
    workload.run_client("acquire", "kept", "--ttl=1h")
    for index in sorted(workload.pods, reverse=True):
        workload.stop_pod(index)
        workload.run_client("lock", "other", "--", "tenure", "version")
        workload.start_pod(index)
        workload.wait_until_ready()
    workload.run_client("who", "-q", "kept")
