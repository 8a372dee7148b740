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


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--client", choices=CLIENTS, help="test only this client of the repository")
    parser.addoption("--driver", help="command line of a driver, to test in place of the clients of this repository")


def pytest_configure() -> None:
    # Hundreds of waiters can have a connection each. Nodes and drivers inherit the limit.
    _, highest = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (highest, highest))


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "command" in metafunc.fixturenames:
        given = metafunc.config.getoption("driver")
        clients = {"driver": shlex.split(given)} if given else CLIENTS
        commands = [
            pytest.param(command, id=name, marks=pytest.mark.self_test if command is REFERENCE else ())
            for name, command in clients.items()
            if metafunc.config.getoption("client") in (None, name)
        ]
        metafunc.parametrize("command", commands)
