"""Each client passes each scenario."""

import pytest

from scenarios import SCENARIOS, Scenario


@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda scenario: scenario.name)
def test_client(command: list[str], scenario: Scenario) -> None:
    scenario.run(command)
