import asyncio
import inspect
import os
import random
from collections.abc import Iterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

pytest.register_assert_rewrite("contention", "library_scenarios", "resp")

from lock_libraries import ONE_FOR_EACH_LANGUAGE, SUPPORTED, UNSUPPORTED  # noqa: E402
from resp import Client, connect  # noqa: E402
from servers import STORAGES, Servers, Storage, Tenure  # noqa: E402


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--all-libraries", action="store_true", help="test all lock libraries, not only four")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    choices = {"library": (SUPPORTED, ONE_FOR_EACH_LANGUAGE), "unsupported": (UNSUPPORTED, UNSUPPORTED[:1])}
    for argument, (every, few) in choices.items():
        if argument in metafunc.fixturenames:
            libraries = every if metafunc.config.getoption("all_libraries") else few
            if marker := metafunc.definition.get_closest_marker("libraries"):
                libraries = list(filter(marker.kwargs["where"], libraries))
            metafunc.parametrize(argument, libraries, ids=[library.name for library in libraries])


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if not config.getoption("all_libraries"):
        items[:] = [item for item in items if not item.get_closest_marker("all_libraries")]


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    """Runs a test that is a coroutine in the event loop of its fixtures."""
    if not inspect.iscoroutinefunction(pyfuncitem.obj):
        return None
    arguments = {name: pyfuncitem.funcargs[name] for name in inspect.signature(pyfuncitem.obj).parameters}
    runner = pyfuncitem.funcargs["runner"]
    assert isinstance(runner, asyncio.Runner)
    runner.run(pyfuncitem.obj(**arguments))
    return True


@pytest.fixture(autouse=True)
def runner() -> Iterator[asyncio.Runner]:
    with asyncio.Runner() as runner:
        yield runner


@pytest.fixture
def servers(runner: asyncio.Runner, tmp_path: Path) -> Iterator[Servers]:
    """What a test has started ends with it."""
    cleanup = AsyncExitStack()
    yield Servers(cleanup, tmp_path)
    runner.run(cleanup.aclose())


@pytest.fixture(params=STORAGES)
def storage(request: pytest.FixtureRequest) -> Storage:
    storage: Storage = request.param
    return storage


@pytest.fixture
def tenure(runner: asyncio.Runner, servers: Servers, storage: Storage) -> Tenure:
    """One node with the default settings."""
    return runner.run(servers.tenure(storage))


@pytest.fixture
def client(runner: asyncio.Runner, servers: Servers, tenure: Tenure) -> Client:
    """A connection to that node, with a key that has all roles."""
    return runner.run(connect(servers, tenure.port))


@pytest.fixture
def generator(request: pytest.FixtureRequest) -> random.Random:
    """Each test has its own numbers. They are the same in each run, unless the variable `SEED` chooses others."""
    seed = os.environ.get("SEED", "1")
    print(f"SEED={seed}")
    return random.Random(f"{seed} {request.node.name}")
