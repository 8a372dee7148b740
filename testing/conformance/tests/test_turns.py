"""Which scenarios run with `--turn`."""

import subprocess
import sys
from pathlib import Path


def collect(*options: str) -> set[str]:
    tests = Path(__file__).with_name("test_clients.py")
    command = [sys.executable, "-m", "pytest", "--collect-only", "--quiet", "--numprocesses=0", str(tests), *options]
    listed = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout
    return {line for line in listed.splitlines() if "::" in line}


def test_changed_client_runs_all_scenarios_while_the_others_take_turns() -> None:
    chosen = collect("--turn=1", "--changed=go")
    of_go = collect("--client=go")
    assert of_go < chosen
    assert len(chosen - of_go) < 2 * len(of_go)
