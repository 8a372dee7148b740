import asyncio
import inspect
from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest

from servers import Servers


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--all-libraries", action="store_true", help="test all lock libraries, not only three")


@pytest.fixture
def servers(tmp_path: Path) -> Servers:
    """For a test that is a coroutine. What it has started ends with it."""
    return Servers(AsyncExitStack(), tmp_path)


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    """Runs each test that is a coroutine in an event loop of its own."""
    if not inspect.iscoroutinefunction(pyfuncitem.obj):
        return None
    test: Callable[..., Coroutine[Any, Any, None]] = pyfuncitem.obj
    arguments = {name: pyfuncitem.funcargs[name] for name in inspect.signature(test).parameters}

    async def test_and_clean_up() -> None:
        started = pyfuncitem.funcargs.get("servers")
        async with started.cleanup if isinstance(started, Servers) else AsyncExitStack():
            await test(**arguments)

    asyncio.run(test_and_clean_up())
    return True
