"""Follows the manual's page on Kubernetes."""

import base64
import json
import socket
import ssl
from pathlib import Path

import pytest
import yaml

from commands import attempt, run, wait_until
from harness.databases import Postgres
from node.contenders import OUTAGE_TTL, holder_and_waiter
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
    lose_volume,
    render,
    set_dns_ttl,
    upgrade,
    wait_for_service,
)
from node.manual import follow
from node.pods import at_least_ready, objects, ready_pods, wait_for_pods, wait_for_refusal, wait_for_update

pytestmark = pytest.mark.usefixtures("empty_namespace")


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
    install_five = f"helm install tenure '{CHART}' --set=replicas=5 --wait"
    follow(install_five)
    connect()
    assert cluster_status().count("follower") == 4
    with holder_and_waiter(OUTAGE_TTL):
        run("kubectl", "delete", "pods", "--all", "--now")
        wait_for_pods(5)
        run("helm", "uninstall", "tenure", "--cascade=foreground", "--wait")
        follow(install_five)
        wait_for_service()
    for value, reason in [("replicas=3", "has 5 nodes"), ("database.existingSecret=a", "grant held locks again")]:
        assert reason in attempt("helm", "upgrade", "tenure", CHART, f"--set={value}").stderr


def test_manifest_of_nodes_waits_for_a_pod_that_cannot_be_scheduled() -> None:
    _, cluster, _, policy = blocks("Without Helm")
    with limit_to_namespace():
        create_secrets()
        follow(cluster)
    follow(policy)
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
    with limit_to_namespace():
        create_secrets()
        follow(blocks("Without Helm")[2])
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
    values = {"config": "[log]\naccess = true", "formatVersion": 10, "redis": {"enabled": True}}
    Path("values.json").write_text(json.dumps({**values, "updateStrategy": "OnDelete"}))
    with limit_to_namespace():
        run("helm", "install", "tenure", CHART, "--values=values.json")
    wait_for_pods(3)
    connect()
    assert "format 10" in cluster_status()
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


def test_nodes_and_clients_connect_over_ipv6() -> None:
    create_secrets()
    manifests = list(filter(None, yaml.safe_load_all(render("--set=ipv6=true,redis.enabled=true"))))
    for service in (one for one in manifests if one["kind"] == "Service"):
        service["spec"]["ipFamilies"] = ["IPv6"]
    apply(yaml.safe_dump_all(manifests)).check_returncode()
    wait_for_pods(3)
    connect()
    for host in ["tenure", "tenure-1.tenure-peers"]:
        assert {family for family, *_ in socket.getaddrinfo(host, None)} == {socket.AF_INET6}
    assert request("tenure", 7479, "tenure", Path("ca.crt").read_text(), "PING\r\n").startswith("-NOAUTH")


@pytest.mark.parametrize("source", ["schedule", "file", "node"])
def test_cluster_is_restored(source: str) -> None:
    stop, from_volume, from_file, start = blocks("Restore")
    install(SHORT_DRAIN)
    take_token = ["tenure", "lock", "demo", "--", "printenv", "TENURE_TOKEN"]
    if source == "schedule":
        follow(blocks("Scheduled backup")[0])
        assert "ok" in run("tenure", "jobs").split()
        restore = from_volume
    elif source == "file":
        follow(blocks("Upgrade")[0].splitlines()[0])
        restore = from_file
    else:
        manifest = Path("packaging/kubernetes/restore.yaml")
        Path(manifest.name).write_text(manifest.read_text().replace("tenure-backup", "data-tenure-2"))
        restore = from_volume.replace(str(manifest), manifest.name).replace("tenure.backup", "log")
    token = int(run(*take_token))
    follow(f"{stop}{restore}{start}")
    wait_until("all nodes vote", lambda: cluster_status().count("follower") == 2, interval_seconds=2)
    # The client's key exists only in the restored data.
    assert int(run(*take_token)) > token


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
