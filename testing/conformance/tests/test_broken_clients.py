"""Tests of the suite itself: a client that breaks a rule fails a scenario of that rule, for the expected reason."""

import re

import pytest

from conftest import DRIVERS, REFERENCE
from harness.servers import ROOT
from scenarios import SCENARIOS, Scenario

BUGS = [(bug, scenario, message) for scenario in SCENARIOS for bug, message in scenario.finds.items()]


@pytest.mark.self_test
@pytest.mark.parametrize(
    ("bug", "scenario", "message"), BUGS, ids=[f"{scenario.name}-{bug}" for bug, scenario, _ in BUGS]
)
def test_bug_is_found(bug: str, scenario: Scenario, message: str) -> None:
    with pytest.raises(AssertionError, match=message):
        scenario.run([*REFERENCE, bug])


def test_each_rule_has_a_scenario_and_a_bug() -> None:
    page = (ROOT / "docs/design/clients.md").read_text()
    rules = {int(number) for number in re.findall(r"^(\d+)\. \*\*", page, re.MULTILINE)}
    assert rules == {scenario.rule for scenario in SCENARIOS} == {scenario.rule for _, scenario, _ in BUGS}


def test_each_bug_of_the_reference_client_is_tried() -> None:
    source = "".join(file.read_text() for file in DRIVERS.rglob("*.py"))
    assert set(re.findall(r"has_bug\(.(\w+).\)", source)) == {bug for bug, _, _ in BUGS}
