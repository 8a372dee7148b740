"""Runs the pods of a manifest with their arguments, variables, volumes, probes and DNS names."""

import os
from pathlib import Path
from typing import Any

import yaml

from commands import run, wait_until
from containers import Container, Engine
from inputs import ROOT
from network import get

MANIFESTS = ROOT / "packaging/kubernetes"


class Workload:
    def __init__(self, manifest: str, engine: Engine, secrets: Path) -> None:
        self._engine, self._secrets = engine, secrets
        workload, *others = yaml.safe_load_all((MANIFESTS / manifest).read_text())
        self._name, self._spec = workload["metadata"]["name"], workload["spec"]
        self._pod = self._spec["template"]["spec"]
        [self._container] = self._pod["containers"]
        self._ports = {port["name"]: port["containerPort"] for port in self._container["ports"]}
        labels = self._spec["template"]["metadata"]["labels"]
        self._services = {
            other["metadata"]["name"]: other["spec"]
            for other in others
            if other["kind"] == "Service" and other["spec"]["selector"].items() <= labels.items()
        }
        assert self._container["image"].endswith(f"/{engine.image.tag}")
        assert "{runAsUser}:{runAsGroup}".format(**self._pod["securityContext"]) == engine.image.config["User"]
        self.pods: dict[int, Container] = {}
        first = self._spec.get("ordinals", {}).get("start", 0)
        for index in range(first, first + self._spec["replicas"]):
            self.start_pod(index)
            if workload["kind"] == "StatefulSet" and self._spec.get("podManagementPolicy") != "Parallel":
                self.wait_until_ready()
        self.wait_until_ready()

    def start_pod(self, index: int) -> None:
        """Starts it with a new address, and with its old volume."""
        mounts = {one["mountPath"]: self._volume(one["name"], index) for one in self._container["volumeMounts"]}
        variables = [f"{one['name']}={self._value(one['valueFrom'], index)}" for one in self._container["env"]]
        pod = self.pods[index] = self._engine.start(self._container["args"], mounts=mounts, variables=variables)
        headless = self._spec.get("serviceName")
        if headless and self._services[headless].get("publishNotReadyAddresses"):
            self._engine.network.publish(f"{self._name}-{index}.{headless}", [pod.address])

    def stop_pod(self, index: int) -> None:
        pod = self.pods.pop(index)
        self._publish_service()
        pod.stop()
        # The address of a deleted pod does not even refuse connections.
        run("ip", "-n", pod.address, "link", "delete", "eth0")

    def kill_pods(self) -> None:
        for pod in self.pods.values():
            pod.kill()
        self.pods.clear()

    def wait_until_ready(self) -> None:
        wait_until("all pods are ready", lambda: all(self.probe("readinessProbe")))
        self._publish_service()

    def probe(self, name: str) -> list[bool]:
        """Whether each pod passes."""
        assert all(pod.process.poll() is None for pod in self.pods.values()), "a pod has ended"
        request = self._container[name]["httpGet"]
        scheme, port = request.get("scheme", "HTTP").lower(), self._ports[request["port"]]
        return [get(f"{scheme}://{pod.address}:{port}{request['path']}")[0] == 200 for pod in self.pods.values()]

    def start_client(self, *arguments: str) -> Container:
        """Runs a command of the image in another pod, which uses the service."""
        [port] = self._services["tenure"]["ports"]
        variables = [f"TENURE_URL=https://tenure:{self._ports[port['targetPort']]}", "TENURE_CONNECT_TIMEOUT=60"]
        variables += ["TENURE_CA=/secrets/tenure-tls/tls.crt", "TENURE_API_KEY_FILE=/secrets/tenure/api-key"]
        return self._engine.start(arguments, mounts={"/secrets": self._secrets}, variables=variables)

    def run_client(self, *arguments: str) -> str:
        client = self.start_client(*arguments)
        assert client.wait() == 0, client.log.read_text()
        return client.log.read_text()

    def _publish_service(self) -> None:
        self._engine.network.publish("tenure", [pod.address for pod in self.pods.values()])

    def _value(self, source: dict[str, Any], index: int) -> str:
        if secret := source.get("secretKeyRef"):
            return Path(self._secrets, secret["name"], secret["key"]).read_text()
        assert source["fieldRef"]["fieldPath"] == "metadata.labels['apps.kubernetes.io/pod-index']"
        return str(index)

    def _volume(self, name: str, index: int) -> Path:
        for volume in self._pod["volumes"]:
            if volume["name"] == name:
                return Path(self._secrets, volume["secret"]["secretName"])
        assert name in [claim["metadata"]["name"] for claim in self._spec["volumeClaimTemplates"]]
        path = self._engine.directory / f"{name}-{index}"
        (path / "lost+found").mkdir(parents=True, exist_ok=True)
        # The kubelet does this at each start.
        os.chown(path, 0, self._pod["securityContext"]["fsGroup"])
        run("chmod", "-R", "g+rwX", path)
        return path
