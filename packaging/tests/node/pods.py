"""Observes the pods of the default namespace."""

import contextlib
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from commands import run, wait_until
from node.manual import follow


def objects(kind: str) -> list[dict[str, Any]]:
    return list(json.loads(run("kubectl", "get", kind, "--output=json"))["items"])


def ready_pods() -> set[str]:
    """Their unique IDs, which change when a pod is replaced."""
    return {pod["metadata"]["uid"] for pod in objects("pods") if _is_ready(pod)}


def wait_for_pods(count: int) -> None:
    wait_until(f"{count} pods are ready", lambda: len(ready_pods()) == count, interval_seconds=2)


def wait_for_update(kind: str = "statefulset") -> None:
    follow(f"kubectl rollout status {kind}/tenure --timeout=10m")


def wait_for_refusal() -> None:
    """Waits until the controller has tried to stop a pod, and was refused. Events would not do: they are throttled."""
    log = Path("/var/log/kube-controller-manager.log")
    start = log.stat().st_size

    def is_refused() -> bool:
        # Each change makes the controller try again.
        run("kubectl", "annotate", "--overwrite", "statefulset/tenure", f"attempt={log.stat().st_size}")
        return b"the update waits until all other nodes are ready" in log.read_bytes()[start:]

    wait_until("the update waits", is_refused, interval_seconds=2)


@contextlib.contextmanager
def at_least_ready(count: int) -> Iterator[None]:
    """Checks this after each change of a pod during the block."""
    ready, changes = ready_pods(), Path("changes")
    words = ["kubectl", "get", "--raw=/api/v1/namespaces/default/pods?watch=true&resourceVersion=0&timeoutSeconds=3600"]
    with changes.open("w") as output, subprocess.Popen(words, stdout=output) as watch:
        try:
            wait_until("the watch has begun", lambda: "ADDED" in changes.read_text())
            yield
            assert watch.poll() is None, changes.read_text()[-500:]
        finally:
            watch.kill()
    # The last line can be incomplete.
    for line in changes.read_text().split("\n")[:-1]:
        pod = json.loads(line)["object"]
        (ready.add if _is_ready(pod) else ready.discard)(pod["metadata"]["uid"])
        assert len(ready) >= count, f"too few pods are ready without {pod['metadata']['name']}"


def _is_ready(pod: dict[str, Any]) -> bool:
    conditions = {one["type"]: one["status"] for one in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]
