"""Calls drivers on threads of their own, which run no signal handlers.

So the exception of a handler is never taken for a failure of the database and never interrupts a statement, and a
handler never waits for a mutex of a driver that its own thread holds. Only code on these threads may use a mutex.
"""

import sys
from collections.abc import Callable
from functools import partial
from typing import TypeVar

from tenure._sync import Latch, start_bare_thread

T = TypeVar("T")


def call(work: Callable[[], T]) -> T:
    """Returns the outcome of a function. If the caller is interrupted, the function goes on."""
    outcome = start(work)
    outcome.wait()
    return outcome.result()


def start(work: Callable[[], T]) -> Latch[T]:
    """Starts a function. At the end of the process it may run on this thread."""
    outcome = try_start(work)
    if outcome is None:
        outcome = Latch()
        outcome.set(work())
    return outcome


def try_start(work: Callable[[], T]) -> Latch[T] | None:
    """Starts a function. `None`: the process ends, and new threads do not run any more."""
    if sys.is_finalizing():
        return None
    outcome: Latch[T] = Latch()
    try:
        # Not `start_thread`, which costs a second thread.
        start_bare_thread(partial(outcome.set_from, work))
    except RuntimeError as error:
        # Python 3.12 starts none in handlers of `atexit`.
        if "interpreter shutdown" in str(error):
            return None
        raise
    return outcome
