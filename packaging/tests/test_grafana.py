"""Sends each query of the board to a Prometheus that reads `/metrics` of real servers."""

import contextlib
import functools
import json
import math
import re
from collections.abc import Iterator
from typing import Any
from urllib.parse import urlencode

import pytest

from commands import WAIT_SECONDS_MAX, running, wait_until
from harness.certificates import LEAF, create_certificate
from inputs import ROOT
from network import get
from servers import Servers

BOARD = json.loads((ROOT / "docs/grafana.json").read_text())
PANELS = {panel["title"]: panel for panel in BOARD["panels"]}
TLS_PANEL = PANELS.pop("Certificate expiry")
PROMETHEUS = "127.0.0.1:9090"


@pytest.mark.parametrize(("backend", "exception"), [("cluster", "Only for"), ("database", "Empty for")])
def test_each_query_has_results(servers: Servers, backend: str, exception: str) -> None:
    if backend == "cluster":
        servers.start_cluster()
    else:
        for _ in range(2):
            servers.start_one(f"--store=sqlite:{servers.directory}/locks.db")
    client = functools.partial(servers.run_in_background, log=servers.directory / "clients")
    assert client("once", "report", "--every=1d", "--", "false").wait(WAIT_SECONDS_MAX) == 1
    with prometheus(servers):
        expected = {title for title, panel in PANELS.items() if exception not in panel["description"]}

        def has_expected_panels() -> bool:
            assert client("lock", "short", "--", "true").wait(WAIT_SECONDS_MAX) == 0
            filled = {title for title, panel in PANELS.items() if all(map(has_results, panel["targets"]))}
            print("panels that differ:", filled ^ expected)
            return filled == expected

        wait_until("each panel has results, unless its description says otherwise", has_expected_panels)

        [variable] = (one for one in BOARD["templating"]["list"] if one["type"] == "query")
        [(metric, label)] = re.findall(r"label_values\((\w+), (\w+)\)", variable["query"])
        assert {series["metric"][label] for series in query(metric)} == {"tenure"}

        assert client("acquire", "a", "b", "--ttl=1h").wait(WAIT_SECONDS_MAX) == 0
        client("acquire", "a", "--wait=1h")
        wait_until("each server reports the waiter", lambda: query("min(tenure_waiters) == 1"))
        # Each server reports all locks, so a sum would be too high.
        assert shown("Waiting requests") == 1
        assert shown("Jobs that need attention") == 1
        wait_until("two locks are held", lambda: shown("Held locks") == 2)
        wait_until("all servers are counted", lambda: shown("Ready servers") == len(servers.all))
        servers.close()
        wait_until("no server is counted", lambda: shown("Ready servers") == 0)


def test_certificate_expiry_has_results_with_tls(servers: Servers) -> None:
    certificate, key = create_certificate(servers.directory / "server.crt", *LEAF)
    servers.start_one(f"--tls-cert={certificate}", f"--tls-key={key}")
    with prometheus(servers, scheme="https", tls_config={"ca_file": str(certificate)}):
        wait_until("the panel has results", lambda: all(map(has_results, TLS_PANEL["targets"])))


def has_results(target: dict[str, str]) -> bool:
    """Whether a series has a number, and the labels that the legend names."""
    labels = set(re.findall(r"{{(\w+)}}", target["legendFormat"]))
    return any(math.isfinite(float(one["value"][1])) and labels <= set(one["metric"]) for one in query(target["expr"]))


def shown(title: str) -> float:
    [series] = query(PANELS[title]["targets"][0]["expr"])
    return float(series["value"][1])


def query(expression: str) -> list[dict[str, Any]]:
    expression = expression.replace("$job", "tenure").replace("$__rate_interval", "5m")
    status, body = get(f"http://{PROMETHEUS}/api/v1/query?{urlencode({'query': expression})}")
    assert status == 200, f"{expression}: {body}"
    return list(json.loads(body)["data"]["result"])


@contextlib.contextmanager
def prometheus(servers: Servers, **job_settings: object) -> Iterator[None]:
    directory = servers.directory
    job = {
        "job_name": "tenure",
        "scrape_interval": "2s",
        "static_configs": [{"targets": [server.admin_address for server in servers.all]}],
        **job_settings,
    }
    settings = directory / "prometheus.yml"
    settings.write_text(json.dumps({"scrape_configs": [job], "rule_files": [f"{ROOT}/docs/alerts.yml"]}))
    options = [f"--config.file={settings}", f"--storage.tsdb.path={directory}/series", "--log.level=warn"]
    with running("prometheus", f"--web.listen-address={PROMETHEUS}", *options):
        wait_until("Prometheus is ready", lambda: get(f"http://{PROMETHEUS}/-/ready")[0] == 200)
        wait_until("it has read the metrics", lambda: query("tenure_ready"))
        yield
