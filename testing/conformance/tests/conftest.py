import os
import resource
import shlex
import sys
from pathlib import Path

import pytest

from harness.servers import PROGRAM, ROOT

pytest.register_assert_rewrite("scenarios")


DRIVERS = ROOT / "testing/conformance/drivers"
REFERENCE = [sys.executable, str(DRIVERS / "reference_driver.py")]
CLIENTS = {
    "python": ["env", f"PYTHONPATH={ROOT / 'python/src'}", sys.executable, str(DRIVERS / "python_driver.py")],
    "rust": [os.environ.get("TENURE_RUST_DRIVER", str(Path(PROGRAM).parent / "examples/conformance_driver"))],
    **{language: [str(ROOT / "clients" / language / "driver")] for language in ("go", "typescript", "java")},
    "reference": REFERENCE,
}
# With `--turn`, one in so many scenarios is left out. It has no common divisor with the number of clients, so that each
# client still meets each scenario.
TURNS = 3


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--client", choices=CLIENTS, help="test only this client of the repository")
    parser.addoption("--changed", choices=CLIENTS, action="append", default=[], help="this client takes no turns")
    parser.addoption("--driver", help="command line of a driver, to test in place of the clients of this repository")


def pytest_configure() -> None:
    # Hundreds of waiters can have a connection each. Nodes and drivers inherit the limit.
    _, highest = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (highest, highest))


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "command" in metafunc.fixturenames:
        given = metafunc.config.getoption("driver")
        clients = {"driver": shlex.split(given)} if given else CLIENTS
        has_turn = metafunc.config.getoption("turn") is not None
        commands = [
            pytest.param(command, id=name, marks=pytest.mark.self_test if command is REFERENCE else ())
            for name, command in clients.items()
            if metafunc.config.getoption("client") in (None, name) and not (command is REFERENCE and has_turn)
        ]
        metafunc.parametrize("command", commands)


def pytest_itemcollected(item: pytest.Item) -> None:
    changed = [CLIENTS[name] for name in item.config.getoption("changed")]
    if (
        isinstance(item, pytest.Function)
        and item.get_closest_marker("turns")
        and item.callspec.params["command"] in changed
    ):
        item.own_markers = [marker for marker in item.own_markers if marker.name != "turns"]


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Runs after `harness.turns` has chosen one client for each scenario."""
    if (turn := config.getoption("turn")) is not None:
        taking_turns = [item for item in items if item.get_closest_marker("turns")]
        # By scenario, whose name follows that of the client.
        left_out = sorted(taking_turns, key=lambda item: item.name.partition("-")[2])[turn % TURNS :: TURNS]
        config.hook.pytest_deselected(items=left_out)
        items[:] = [item for item in items if item not in left_out]
