"""Follows the manual's page on Kubernetes."""

import base64
import functools
import json
import socket
import ssl
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from commands import attempt, run, wait_until
from inputs import ROOT, examples, package
from network import create_certificate
from node.contenders import OUTAGE_TTL, holder_and_waiter
from node.manual import follow
from node.pods import at_least_ready, objects, ready_pods, wait_for_pods, wait_for_refusal, wait_for_update
from node.postgres import Postgres

blocks = functools.partial(examples, page="operate/kubernetes.md")
CHART = package("tenure-*[0-9].tgz")
# Saves half a minute for each pod that stops.
SHORT_DRAIN = "--set=extraEnv[0].name=TENURE_DRAIN,extraEnv[0].value=2s"


@pytest.fixture(autouse=True)
def _empty_namespace() -> Iterator[None]:
    # Saves half a minute for each pod that starts.
    set_dns_ttl(2)
    yield
    # Shown if the test has failed.
    print(run("kubectl", "get", "pods,events"))
    print(attempt("kubectl", "logs", "--selector=app.kubernetes.io/name", "--prefix", "--tail=30").stdout)
    run("helm", "uninstall", "tenure", "--ignore-not-found")
    run("kubectl", "delete", "--ignore-not-found", "--filename", ROOT / "packaging/kubernetes")
    run("kubectl", "delete", "pods,pvc,secrets,events", "--all", "--now")
    run("kubectl", "uncordon", "node")


def test_lock_outlasts_a_lost_volume_and_an_upgrade(image: str) -> None:
    set_dns_ttl(30)
    install()
    follow(f"docker tag {image} registry.example.org/tenure:next; docker push registry.example.org/tenure:next")
    with holder_and_waiter(), at_least_ready(2):
        lose_volume(2)
        add_node(2)
        wait_for_pods(3)
        follow(f"{blocks('Upgrade')[0].strip()} --set image.tag=next")
        assert {pod["spec"]["containers"][0]["image"] for pod in objects("pods")} == {
            "registry.example.org/tenure:next"
        }
    assert "1 grant, 1 waiter" in run("tenure", "cluster", "restore", "tenure.backup", "--data=restored")


@pytest.mark.parametrize("node", [1, 2, 3])
def test_update_waits_for_a_node_that_is_down(node: int) -> None:
    install(SHORT_DRAIN)
    with holder_and_waiter(), at_least_ready(2):
        lose_volume(node)
        others = ready_pods()
        upgrade("--set=podAnnotations.changed=once")
        # The update begins with the last pod, and waits for that by itself.
        if node != 3:
            wait_for_refusal()
        # For a moment, the pod does not even exist.
        run("kubectl", "delete", "pod", f"tenure-{node}")
        assert ready_pods() == others
        add_node(node)
        wait_for_update()
        assert not ready_pods() & others


def test_update_to_a_missing_image_is_rolled_back() -> None:
    install(SHORT_DRAIN)
    with holder_and_waiter(), at_least_ready(2):
        upgrade("--set=image.tag=missing")
        wait_until("a pod fails", lambda: "ImagePull" in run("kubectl", "get", "pods"), interval_seconds=2)
        run("helm", "rollback", "tenure")
        wait_for_pods(3)


def test_five_nodes_form_and_recover_after_all_have_stopped() -> None:
    install("--set=replicas=5")
    assert cluster_status().count("follower") == 4
    with holder_and_waiter(OUTAGE_TTL):
        run("kubectl", "delete", "pods", "--all", "--now")
        wait_for_pods(5)
        run("helm", "uninstall", "tenure", "--cascade=foreground", "--wait")
        follow(f"helm install tenure '{CHART}' --set=replicas=5 --wait")
        wait_for_service()
    for value, reason in [("replicas=3", "has 5 nodes"), ("database.existingSecret=a", "grant held locks again")]:
        assert reason in attempt("helm", "upgrade", "tenure", CHART, f"--set={value}").stderr


def test_three_nodes_grow_to_five() -> None:
    install(SHORT_DRAIN)
    with holder_and_waiter(), at_least_ready(3):
        upgrade("--set=replicas=5")
        add_node(4)
        add_node(5)
        wait_for_update()
    assert cluster_status().count("follower") == 4


def test_manifest_of_nodes_waits_for_a_pod_that_cannot_be_scheduled() -> None:
    secrets, cluster, _ = blocks("Without Helm")
    create_certificate()
    follow(f"{secrets}{cluster}")
    wait_for_pods(3)
    connect()
    with holder_and_waiter(), at_least_ready(2):
        run("kubectl", "cordon", "node")
        run("kubectl", "delete", "pod", "tenure-1", "--wait=false")
        run("kubectl", "rollout", "restart", "statefulset/tenure")
        wait_until("a pod has no node", lambda: "Pending" in run("kubectl", "get", "pods"), interval_seconds=2)
        wait_for_refusal()
        assert "the update waits" in run("kubectl", "events", "--for", "statefulset/tenure")
        run("kubectl", "uncordon", "node")
        wait_for_update()


def test_manifest_of_servers_survives_an_update_and_a_stopped_database(postgres: Postgres) -> None:
    secrets, _, database = blocks("Without Helm")
    create_certificate()
    follow(f"{secrets}{database}")
    wait_for_pods(2)
    connect()
    with holder_and_waiter(), at_least_ready(2):
        run("kubectl", "rollout", "restart", "deployment/tenure")
        wait_for_update("deployment")
        wait_until("the old pods have ended", lambda: len(objects("pods")) == 2, interval_seconds=2)
    with holder_and_waiter(OUTAGE_TTL):
        postgres.stop()
        wait_for_pods(0)
        run("kubectl", "exec", "deployment/tenure", "--", "tenure", "health", "--alive")
        postgres.start()
        wait_for_pods(2)


def test_settings_reach_the_servers_and_the_monitor_reads_them() -> None:
    values = {"config": "[log]\naccess = true", "formatVersion": 4, "redis": {"enabled": True}}
    Path("values.json").write_text(json.dumps({**values, "updateStrategy": "OnDelete"}))
    run("helm", "install", "tenure", CHART, "--values=values.json")
    wait_for_pods(3)
    connect()
    assert not objects("validatingadmissionpolicies")
    assert "format 4" in cluster_status()
    assert "/v1/cluster" in run("kubectl", "logs", "tenure-1")
    assert request("tenure", 7479, "tenure", Path("ca.crt").read_text(), "PING\r\n").startswith("-NOAUTH")

    follow(blocks("Settings")[0])
    flags = ["--set=serviceMonitor.enabled=true", "--show-only=templates/monitoring.yaml"]
    monitor = yaml.safe_load(run("helm", "template", "tenure", CHART, *flags))["spec"]
    [endpoint] = monitor["endpoints"]
    labels = monitor["selector"]["matchLabels"].items()
    [targets] = (one for one in objects("endpointslices") if labels <= one["metadata"]["labels"].items())
    [port] = (one["port"] for one in targets["ports"] if one["name"] == endpoint["port"])
    tls, key = endpoint["tlsConfig"], read_secret(**endpoint["authorization"]["credentials"])
    scrape = f"GET /metrics HTTP/1.1\r\nhost: tenure\r\nauthorization: Bearer {key}\r\n\r\n"
    for target in targets["endpoints"]:
        response = request(target["addresses"][0], port, tls["serverName"], read_secret(**tls["ca"]["secret"]), scrape)
        assert response.startswith("HTTP/1.1 200")


def set_dns_ttl(seconds: int) -> None:
    run("sed", "-i", f"s/ttl .*/ttl {seconds}/", Path.home() / "Corefile")


def install(flag: str = "") -> None:
    follow(blocks("Install")[1].replace("--wait", f"--wait {flag}"))
    connect()


def connect() -> None:
    wait_for_service()
    follow(blocks("Connect")[0])


def wait_for_service() -> None:
    """The name server can still have the address of an earlier installation."""
    address = run("kubectl", "get", "service/tenure", "--output=jsonpath={.spec.clusterIP}")
    wait_until("DNS knows the service", lambda: address in attempt("getent", "hosts", "tenure").stdout.split())


def upgrade(flag: str) -> None:
    run("helm", "upgrade", "tenure", CHART, "--reset-then-reuse-values", flag)


def lose_volume(node: int) -> None:
    follow(blocks("A lost volume")[0].replace("tenure-2", f"tenure-{node}"))


def add_node(node: int) -> None:
    command = blocks("A lost volume")[1].replace("tenure-1", f"tenure-{node % 3 + 1}")
    words = command.replace("2=tenure-2", f"{node}=tenure-{node}").split()
    wait_until(f"node {node} is added", lambda: attempt(*words).returncode == 0, interval_seconds=2)


def cluster_status() -> str:
    return run("kubectl", "exec", "tenure-1", "--", "tenure", "cluster", "status")


def read_secret(name: str, key: str) -> str:
    [secret] = (one for one in objects("secrets") if one["metadata"]["name"] == name)
    return base64.b64decode(secret["data"][key]).decode()


def request(host: str, port: int, server_name: str, authority: str, text: str) -> str:
    """The beginning of the response, over TLS."""
    context = ssl.create_default_context(cadata=authority)
    # The default of newer versions of Python.
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    with context.wrap_socket(socket.create_connection((host, port), 60), server_hostname=server_name) as connection:
        connection.sendall(text.encode())
        return connection.recv(100).decode()
