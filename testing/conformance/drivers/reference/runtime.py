"""The clock, tasks and pauses."""

import asyncio
import random
import time
from collections.abc import Coroutine
from typing import Any, TypeVar

T = TypeVar("T")

TIMER_INTERVAL = 0.05
RETRY_DELAY_MIN, RETRY_DELAY_MAX = 0.05, 1.0

_tasks: set["asyncio.Task[Any]"] = set()


def now() -> float:
    """Rule 7: this clock counts suspension."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


async def back_off(failures: int) -> None:
    """Pauses after so many earlier failures in a row."""
    await asyncio.sleep(min(RETRY_DELAY_MIN * 2 ** min(failures, 10), RETRY_DELAY_MAX) * random.uniform(0.5, 1))


def spawn(work: Coroutine[Any, Any, T]) -> "asyncio.Task[T]":
    """The event loop alone does not keep a task alive."""
    task = asyncio.create_task(work)
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
    return task


async def run_until(event: asyncio.Event, work: Coroutine[Any, Any, T], error: Exception) -> T:
    """Cancels the work and raises the error if the event comes first."""
    task, interruption = spawn(work), spawn(event.wait())
    try:
        await asyncio.wait([task, interruption], return_when=asyncio.FIRST_COMPLETED)
        if task.done():
            return task.result()
        raise error
    finally:
        task.cancel()
        interruption.cancel()
