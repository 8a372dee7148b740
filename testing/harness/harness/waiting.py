"""Waiting for events: `eventually` on a thread, `wait_until` in an event loop."""

import asyncio
import inspect
import time
from collections.abc import Awaitable, Callable
from datetime import datetime, timezone
from typing import Any, TypeVar, overload

T = TypeVar("T")

# Seconds that any event may take. Only a test that fails waits for so long.
LIMIT = 40.0
POLL_INTERVAL = 0.1
# Seconds. Longer than any step or the start of a server takes, also on a busy machine.
SOON = 60.0


def eventually(probe: Callable[[], T | None]) -> T:
    """Returns the first result of `probe` that is true. The longer it waits, the less often it asks."""
    began = time.monotonic()
    while not (found := probe()):
        waited = time.monotonic() - began
        assert waited < SOON, "it does not happen"
        time.sleep(min(0.01 + waited / 20, POLL_INTERVAL))
    return found


@overload
async def wait_until(event: str, probe: Callable[[], Awaitable[T | None]], limit: float = LIMIT) -> T: ...
@overload
async def wait_until(event: str, probe: Callable[[], T | None], limit: float = LIMIT) -> T: ...
async def wait_until(event: str, probe: Callable[[], Any], limit: float = LIMIT) -> Any:
    """Returns the first result of `probe` that is true."""
    deadline = time.monotonic() + limit
    while True:
        is_last = time.monotonic() > deadline
        outcome = probe()
        found = await outcome if inspect.isawaitable(outcome) else outcome
        if found:
            return found
        if is_last:
            raise AssertionError(f"not within {limit:g} s: {event}")
        await asyncio.sleep(POLL_INTERVAL)


def log(source: str, text: str) -> None:
    """Adds a line to the output that pytest shows for a failed test."""
    print(f"{datetime.now(timezone.utc).time().isoformat('milliseconds')} {source:8} {text}")
