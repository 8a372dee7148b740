"""The two programs. Each is a file called `tenure`."""

import os
from pathlib import Path

import pytest

pytest.register_assert_rewrite("output", "shell")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--old-program", help="the program of the last release, which all but test_frozen.py need")


@pytest.fixture(scope="session")
def old(pytestconfig: pytest.Config) -> Path:
    return Path(pytestconfig.getoption("--old-program")).absolute()


@pytest.fixture(scope="session")
def new() -> Path:
    return Path(os.environ["TENURE_BIN"]).absolute()
