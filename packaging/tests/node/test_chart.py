"""What the chart renders."""

import json
import re
from pathlib import Path

import pytest
import yaml

from commands import attempt, run
from inputs import ROOT, package

CHART = package("tenure-*[0-9].tgz")


def test_manifests_are_generated_from_the_chart() -> None:
    Path("generated").mkdir()
    run("packaging/manifests.sh", "generated")
    run("diff", "--unified", "--exclude=backup.yaml", "--exclude=restore.yaml", "packaging/kubernetes", "generated")


@pytest.mark.parametrize("value", ["replicas=4", "replica=5", "updateStrategy=Recreate", "alerts.enabled=true"])
def test_invalid_value_is_named(value: str) -> None:
    done = attempt("helm", "template", CHART, f"--set={value}")
    assert done.returncode != 0
    assert value.partition("=")[0] in done.stderr


def test_api_server_accepts_the_values_for_pods() -> None:
    values = ["podLabels.a", "podAnnotations.a", "nodeSelector.a", "tolerations[0].key", "imagePullSecrets[0].name"]
    values += ["priorityClassName", "storage.className", "tls.serverName", "tls.caKey", "extraVolumes[0].name"]
    values += ["serviceAccountName", "service.annotations.a", "commonLabels.b"]
    term = "affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0]"
    values += [f"{term}.topologyKey", f"{term}.labelSelector.matchLabels.a"]
    flags = [f"--set={value}=value{index}" for index, value in enumerate(values)]
    flags += ["--set=extraVolumeMounts[0].name=value9,extraVolumeMounts[0].mountPath=/extra,service.type=NodePort"]
    Path("all.yaml").write_text(run("helm", "template", "locks", CHART, *flags))
    accepted = run("kubectl", "create", "--dry-run=server", "--warnings-as-errors", "-f", "all.yaml", "--output=yaml")
    assert len(set(re.findall(r"value\d+", accepted))) == len(values)
    assert "type: NodePort" in accepted
    assert "topologyKey: kubernetes.io/os" in accepted
    assert "3=locks-tenure-3.locks-tenure-peers:7521" in accepted


@pytest.mark.parametrize("database", ["", "url"])
def test_each_object_has_the_namespace_and_the_common_labels(database: str) -> None:
    values = f"database.existingSecret={database},config=#,serviceMonitor.enabled=true,alerts.enabled=true"
    # YAML would take this name for a number.
    text = run("helm", "template", CHART, "--namespace=123", f"--set={values},commonLabels.team=a")
    for one in filter(None, yaml.safe_load_all(text)):
        assert one["metadata"].get("namespace") == (None if "Admission" in one["kind"] else "123")
        assert one["metadata"]["labels"]["team"] == "a"
        assert "team" not in str([one.get("spec", {}).get(key) for key in ["selector", "volumeClaimTemplates"]])


def test_renderings_are_equal() -> None:
    assert run("helm", "template", CHART) == run("helm", "template", CHART)


def test_policies_are_kept_where_new_ones_would_have_no_effect() -> None:
    text = run("helm", "template", CHART, "--kube-version=1.32.0", "--show-only=templates/update-policy.yaml")
    assert {one["metadata"]["annotations"]["helm.sh/resource-policy"] for one in yaml.safe_load_all(text)} == {"keep"}


def test_each_alert_is_valid_and_limited_to_its_release() -> None:
    flags = ["--set=serviceMonitor.enabled=true,alerts.enabled=true", "--show-only=templates/monitoring.yaml"]
    alerts, _ = yaml.safe_load_all(run("helm", "template", "locks", CHART, "--namespace=team", *flags))
    Path("rules.json").write_text(json.dumps(alerts["spec"]))
    count = (ROOT / "docs/alerts.yml").read_text().count("- alert:")
    assert f"{count} rules found" in run("promtool", "check", "rules", "rules.json")
    for rule in alerts["spec"]["groups"][0]["rules"]:
        metrics = re.findall(r"\b(?:tenure_\w+|up)\b", rule["expr"])
        assert rule["expr"].count('{job="locks-tenure",namespace="team"') == len(metrics)
