"""Installs and changes Tenure in the default namespace."""

import contextlib
import functools
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

from commands import attempt, run, wait_until
from harness.certificates import LEAF, create_certificate
from inputs import examples, package
from node.manual import follow

blocks = functools.partial(examples, page="operate/kubernetes.md")
CHART = package("tenure-*[0-9].tgz")
# Saves half a minute for each pod that stops.
SHORT_DRAIN = "--set=extraEnv[0].name=TENURE_DRAIN,extraEnv[0].value=2s"


def set_dns_ttl(seconds: int) -> None:
    run("sed", "-i", f"s/ttl .*/ttl {seconds}/", Path.home() / "Corefile")


def install(time_flag: str = "") -> None:
    follow(blocks("Install")[1].replace("--wait", f"--wait {time_flag}"))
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


def create_secrets() -> None:
    create_certificate(Path("server.crt"), *LEAF)
    follow(blocks("Without Helm")[0])


def render(*flags: str) -> str:
    return run("helm", "template", "tenure", CHART, SHORT_DRAIN, *flags)


def apply(manifests: str) -> subprocess.CompletedProcess[str]:
    Path("applied.yaml").write_text(manifests)
    done = attempt("kubectl", "apply", "--filename=applied.yaml")
    print(done.stdout, done.stderr)
    return done


@contextlib.contextmanager
def limit_to_namespace() -> Iterator[None]:
    """In the block, kubectl and Helm have only the role `edit` in the default namespace."""
    run("kubectl", "create", "rolebinding", "team", "--clusterrole=edit", "--user=team")
    settings = Path("kubeconfig").absolute()
    settings.write_text(run("kubectl", "config", "view", "--raw").replace("    token:", "    as: team\n    token:"))
    with mock.patch.dict(os.environ, KUBECONFIG=str(settings)):
        assert "Forbidden" in attempt("kubectl", "get", "validatingadmissionpolicies").stderr
        yield
