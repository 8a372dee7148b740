"""Tells a failure of Tenure from a stall of the machine that runs the tests."""

import asyncio
import time
from collections.abc import Awaitable, Callable

from harness.waiting import log

# Seconds. A timer of this process that is late by so much is a stall.
STALL_MIN = 0.5
TIMER_INTERVAL = 0.05
REPETITIONS_MAX = 3


async def repeat_after_stall(trial: Callable[[], Awaitable[None]]) -> None:
    """Runs a trial with a short TTL. Its failure is final, unless a stall was measured during it."""
    for _ in range(REPETITIONS_MAX):
        timer = asyncio.create_task(wait_for_stall())
        try:
            return await trial()
        except AssertionError as failure:
            await asyncio.wait([timer], timeout=TIMER_INTERVAL)
            if not timer.done():
                raise
            log("suite", f"repeating after a stall of {timer.result():.2f} s: {failure}")
        finally:
            timer.cancel()
    return await trial()


async def wait_for_stall() -> float:
    """Returns its length in seconds."""
    while True:
        due = time.monotonic() + TIMER_INTERVAL
        # Real time: the delay of this timer is the subject.
        await asyncio.sleep(TIMER_INTERVAL)
        if (delay := time.monotonic() - due) >= STALL_MIN:
            return delay
