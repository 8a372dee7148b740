"""The examples of the manual run as printed."""

import itertools
import re
import signal
import sys
import textwrap
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from conftest import KEY, SOON, Server
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from projects import Project, project_fixture, stop_signals  # noqa: F401

import tenure

PAGES = Path(__file__).parents[2] / "docs"

# The output of each example, by its heading.
PRINTED = {
    "Do work under a lock": ["settling with token TOKEN"],
    "Reject a late write": ["True", "True", "False"],
    "Other ways to take a lock": [
        "sending 42 with token TOKEN",
        "syncing acme",
        "writing the report: True",
        "deploying with token TOKEN",
    ],
    "Elect a leader": ["this program is the leader: http://10.0.0.5:8000"],
    "Tables": ["['p1'] 1"],
    "Follow changes": [
        "create p1 {'ip': '10.0.0.1'}",
        "set p1 {'ip': '10.0.0.2'}",
        "set p1 {'ip': '10.0.0.2', 'up': True}",
        "p1 is up",
    ],
}


def examples(page: str) -> dict[str, str]:
    """The code under each heading."""
    _, *sections = re.split(r"^## ", (PAGES / page).read_text(), flags=re.MULTILINE)
    found = {section.partition("\n")[0]: re.findall(r"```python\n(.*?)```", section, re.DOTALL) for section in sections}
    return {heading: "\n".join(blocks) for heading, blocks in found.items() if blocks}


def test_examples_work_as_printed(
    start: Callable[..., Server], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    monkeypatch.setenv("TENURE_URL", start("--durability", "memory").url)
    monkeypatch.setenv("TENURE_API_KEY", KEY)
    # The example reads changes for ever.
    monkeypatch.setattr(tenure.Events, "__iter__", lambda events: itertools.islice(iter(events.__next__, None), 3))
    created: list[Any] = []
    controller = SimpleNamespace(create_network=lambda value, token: created.append((value, token)))
    names: dict[str, Any] = {"controller": controller, "jobs": [SimpleNamespace(run=list)]}
    names.update(batches=[SimpleNamespace(store=dict)], settle=int)
    # The handlers would outlast this test.
    monkeypatch.setattr("signal.signal", lambda *_: None)
    for heading, code in examples("program/python.md").items():
        exec(compile(code.replace("/var/lib/app", str(tmp_path)), heading, "exec"), names)
        printed = re.sub(r"\d{16}", "TOKEN", capsys.readouterr().out)
        assert printed.splitlines() == PRINTED.get(heading, []), heading
    assert names["db"].execute("SELECT total, token > 1e15 FROM invoice").fetchall() == [(995, True)]
    names["db"].close()
    assert names["report"]() is None
    assert names["jobs"] == []
    assert [value for value, _ in created] == [{"color": "blue"}]


@pytest.fixture
def spans(monkeypatch: pytest.MonkeyPatch) -> InMemorySpanExporter:
    provider, exporter = TracerProvider(), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    monkeypatch.setattr("opentelemetry.trace.get_tracer_provider", lambda: provider)
    return exporter


def test_wait_is_a_span_in_the_trace_of_its_caller(locks: tenure.Tenure, spans: InMemorySpanExporter) -> None:
    names: dict[str, Any] = {"locks": locks, "settle": int}
    with trace.get_tracer("test").start_as_current_span("request"):
        exec(examples("program/python.md")["Trace the wait"], names)
    wait, request = spans.get_finished_spans()
    assert (wait.name, wait.attributes, wait.parent) == ("tenure.wait", {"tenure.lock": "payments/42"}, request.context)
    assert (wait.end_time or 0) - (wait.start_time or 0) >= int(names["grant"].waited * 1e9) > 0
    assert not locks.lock("payments/42").locked()


def test_wait_that_fails_is_a_span(locks: tenure.Tenure, url: str, spans: InMemorySpanExporter) -> None:
    code = re.sub(r'(lock\("payments/42").*?\)', r"\1, wait=0)", examples("program/python.md")["Trace the wait"])
    with tenure.Tenure(url, api_key=KEY) as other, other.lock("payments/42"), pytest.raises(tenure.LockHeldError):
        exec(code, {"locks": locks})
    [wait] = spans.get_finished_spans()
    assert (wait.name, wait.status.status_code) == ("tenure.wait", trace.StatusCode.ERROR)


@stop_signals
@pytest.mark.parametrize(
    ("heading", "name", "status"), [("When work must stop", "import", 1), ("Elect a leader", "scheduler", 0)]
)
def test_work_ends_after_its_step_at_a_signal(
    project: Project, locks: tenure.Tenure, number: signal.Signals, heading: str, name: str, status: int
) -> None:
    work = """
        import steps

        class Work:
            def run(self, token=None):
                steps.pause()
                steps.pause(is_whole=True)

            store = run

        batches = jobs = [Work(), Work()]
    """
    code = examples("program/python.md")
    project.write("main.py", "\n".join([textwrap.dedent(work), code["Connect"], code["Shut down"], code[heading]]))
    project.start(sys.executable, "main.py")
    first_half = project.steps.next()
    project.process.send_signal(number)
    first_half.resume()
    second_half = project.steps.next()
    assert second_half.facts["is_whole"]
    assert locks.lock(name).locked()
    second_half.resume()
    assert project.process.wait(SOON) == status
    assert not locks.lock(name).locked()


def test_readme_works_as_printed(
    server: Server, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("TENURE_URL", f"{server.url}?prefix=readme.")
    monkeypatch.setenv("TENURE_API_KEY", KEY)
    [code] = examples("../README.md").values()
    exec(compile(code, "README.md", "exec"), {})
    assert re.fullmatch(r"fencing token \d+\n", capsys.readouterr().out)
