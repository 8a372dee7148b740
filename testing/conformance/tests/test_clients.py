"""Each client passes each scenario."""

import pytest

from scenarios import SCENARIOS, Scenario

CASES = [
    pytest.param(scenario, id=scenario.name, marks=pytest.mark.turns("command") if scenario.takes_turns else ())
    for scenario in SCENARIOS
]


@pytest.mark.parametrize("scenario", CASES)
def test_client(command: list[str], scenario: Scenario) -> None:
    scenario.run(command)
