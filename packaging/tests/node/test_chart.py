"""What the chart renders."""

import base64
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


@pytest.mark.parametrize(
    "value", ["replicas=4", "replica=5", "updateStrategy=Recreate", "alerts.enabled=true", "redis.sentinel=locks"]
)
def test_invalid_value_is_named(value: str) -> None:
    done = attempt("helm", "template", CHART, f"--set={value}")
    assert done.returncode != 0
    assert value.partition("=")[0] in done.stderr


@pytest.mark.parametrize("longest", ["a" * 45, "tenure".ljust(52, "a")])
def test_release_name_must_fit_the_pods_of_nodes(longest: str) -> None:
    run("helm", "template", longest, CHART)
    assert f"at most {len(longest)} characters" in attempt("helm", "template", f"{longest}a", CHART).stderr
    run("helm", "template", f"{longest}a", CHART, "--set=database.existingSecret=url")


def test_numeric_tag_is_rendered_as_written_or_refused() -> None:
    assert "tenure:20270101\n" in run("helm", "template", CHART, "--set=image.tag=20270101")
    # As in a file of values, these numbers are floats.
    assert "tenure:999999\n" in run("helm", "template", CHART, "--set-json=image.tag=999999")
    assert "image.tag" in attempt("helm", "template", CHART, "--set-json=image.tag=1000000").stderr


@pytest.mark.parametrize(
    ("database", "variable", "host"),
    [("", "TENURE_NODE_ID", "tenure-$(TENURE_NODE_ID).tenure-peers.team.svc"), ("url", "POD_IP", "$(POD_IP)")],
)
def test_each_sentinel_advertises_its_pod(database: str, variable: str, host: str) -> None:
    flags = ["--namespace=team", f"--set=database.existingSecret={database},redis.enabled=true"]
    assert "sentinel" not in run("helm", "template", "tenure", CHART, *flags)
    text = run("helm", "template", "tenure", CHART, *flags, "--set=redis.sentinel=locks")
    [controller] = (one for one in yaml.safe_load_all(text) if one and "template" in one.get("spec", {}))
    [container] = controller["spec"]["template"]["spec"]["containers"]
    assert {"--redis-sentinel=locks", f"--redis-advertise={host}:7479"} <= set(container["args"])
    assert variable in [one["name"] for one in container["env"]]


def test_certificate_has_the_names_of_the_sentinels() -> None:
    text = run("helm", "template", "locks", CHART, "--dry-run=server", "--show-only=templates/secrets.yaml")
    _, secret = yaml.safe_load_all(text)
    Path("tls.crt").write_bytes(base64.b64decode(secret["data"]["tls.crt"]))
    host = "locks-tenure-5.locks-tenure-peers.default.svc"
    run("openssl", "verify", "-CAfile", "tls.crt", "-verify_hostname", host, "tls.crt")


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
