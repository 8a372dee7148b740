"""Rollbacks, renderings that cannot see the cluster, and the upgrade from the last release."""

import pytest

from commands import attempt, run, wait_until
from inputs import ROOT
from node.contenders import holder_and_waiter
from node.installation import (
    CHART,
    SHORT_DRAIN,
    add_node,
    apply,
    blocks,
    cluster_status,
    connect,
    create_secrets,
    install,
    limit_to_namespace,
    render,
    upgrade,
)
from node.manual import follow
from node.pods import at_least_ready, objects, ready_pods, wait_for_pods, wait_for_update

pytestmark = pytest.mark.usefixtures("empty_namespace")
LAST_RELEASE, LAST_VERSION = "7137d38f", "0.7.0"
DATABASE = "--set=database.existingSecret=tenure-database"
NODES = "--set=database.existingSecret="


def test_three_nodes_grow_to_five_and_do_not_shrink() -> None:
    install(SHORT_DRAIN)
    with holder_and_waiter(), at_least_ready(3):
        grow()
        wait_for_update()
        pods = ready_pods()
        # The first attempt changes the other objects.
        for _ in range(2):
            assert "endanger the majority" in attempt("helm", "rollback", "tenure", "1").stderr
        upgrade("--set=replicas=5")
        assert "endanger the majority" in apply(render()).stderr
        assert ready_pods() == pods
    assert cluster_status().count("follower") == 4


def test_growth_is_undone_before_nodes_are_added() -> None:
    install(SHORT_DRAIN)
    with at_least_ready(2):
        upgrade("--set=replicas=5")
        run("kubectl", "scale", "statefulset/tenure", "--replicas=3")
        run("helm", "rollback", "tenure")
        wait_for_update()
        wait_until("two pods have ended", lambda: len(objects("pods")) == 3, interval_seconds=2)


def test_rollback_without_a_policy_keeps_the_majority() -> None:
    with limit_to_namespace():
        run("helm", "install", "tenure", CHART, SHORT_DRAIN, "--set=updateStrategy=OnDelete")
        wait_for_pods(3)
        connect()
        with holder_and_waiter(), at_least_ready(3):
            grow()
            run("helm", "rollback", "tenure")
            wait_until("two pods have ended", lambda: len(objects("pods")) == 3, interval_seconds=2)
            upgrade("--set=replicas=5")
            wait_for_pods(5)


def test_second_rendering_changes_nothing() -> None:
    create_secrets()
    secrets = objects("secrets")
    [command] = blocks("Argo CD and helm template")
    follow(command)
    wait_for_pods(3)
    connect()
    follow(f"helm template tenure '{CHART}' --set image.repository=registry.example.org/tenure | kubectl diff -f -")
    follow(command)
    assert objects("secrets") == secrets


@pytest.mark.usefixtures("postgres")
@pytest.mark.parametrize(("old", "new"), [(NODES, DATABASE), (DATABASE, NODES)], ids=["nodes", "database"])
def test_other_storage_does_not_start_even_after_pruning(old: str, new: str) -> None:
    create_secrets()
    create_database_secret()
    apply(render(old)).check_returncode()
    wait_for_pods(3)
    pods = ready_pods()
    assert "tenure-storage-kind" in apply(render(new)).stderr
    wait_for_blocked_pods("anti-affinity")
    assert ready_pods() == pods
    run("kubectl", "delete", controller(old), "tenure")
    wait_for_blocked_pods("CreateContainerConfigError")
    assert not ready_pods()


def test_chart_of_the_last_release_is_upgraded_and_rolled_back(image: str) -> None:
    follow(f"git -c safe.directory='{ROOT}' -C '{ROOT}' archive --prefix=last/ {LAST_RELEASE} packaging docs | tar -x")
    # The present image stands in for that of the release.
    copy = f"registry.example.org/tenure:{LAST_VERSION}"
    follow(f"docker tag {image} {copy}; docker push {copy}")
    follow(f"helm install tenure last/packaging/chart {SHORT_DRAIN} --wait")
    connect()
    with holder_and_waiter(), at_least_ready(2):
        # With this flag, newer values lack even their defaults.
        run("helm", "upgrade", "tenure", CHART, "--reuse-values")
        wait_for_update()
        run("helm", "rollback", "tenure")
        wait_for_update()


def grow() -> None:
    upgrade("--set=replicas=5")
    add_node(4)
    add_node(5)


def controller(storage: str) -> str:
    return "deployment" if storage == DATABASE else "statefulset"


def create_database_secret() -> None:
    follow(blocks("Without Helm")[2].splitlines()[0])


def wait_for_blocked_pods(reason: str) -> None:
    wait_until(reason, lambda: sum(reason in str(pod["status"]) for pod in objects("pods")) == 3, interval_seconds=2)
