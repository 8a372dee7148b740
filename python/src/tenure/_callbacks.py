"""Calls the program's functions for losses and recalls, so that none of them can affect other locks."""

import asyncio
import contextlib
import inspect
import logging
from collections.abc import Awaitable, Callable, Sequence
from typing import Generic, TypeVar

from tenure._io import call_soon
from tenure._reporter import Reporter
from tenure._sync import Latch, start_thread

T = TypeVar("T")

log = logging.getLogger("tenure")

# An event loop has only weak references to its tasks.
_tasks: "set[asyncio.Task[None]]" = set()


class Callback(Generic[T]):
    """A function of the program. A coroutine function runs in the event loop in which it was registered."""

    def __init__(self, act: Callable[[T], object], method: str) -> None:
        self._act, self._loop = act, asyncio._get_running_loop()
        if not callable(act) or inspect.isgeneratorfunction(act) or inspect.isasyncgenfunction(act):
            raise TypeError(f"the callback of {method} must be a function without `yield`, not {act!r}")
        if inspect.iscoroutinefunction(act) and self._loop is None:
            raise TypeError(f"{method} accepts `async def` only while an event loop runs: pass a plain function")

    def __call__(self, about: T) -> None:
        """Never raises."""
        try:
            result = self._act(about)
            if inspect.isawaitable(result):
                self._schedule(result)
        except SystemExit:
            log.error(
                "sys.exit() in a callback of a lock does not end the program, because it runs on another thread: "
                "call os._exit(), or signal the main thread"
            )
        except BaseException:
            log.exception("a callback of a lock has failed")

    def _schedule(self, result: Awaitable[object]) -> None:
        loop = self._loop
        if loop is None or loop.is_closed():
            if inspect.iscoroutine(result):
                result.close()
            raise RuntimeError(
                "the callback has returned a coroutine, but no event loop runs it: pass a plain function"
            )

        def start() -> None:
            task = loop.create_task(_await(result))
            _tasks.add(task)
            task.add_done_callback(_tasks.discard)

        call_soon(loop, start)


async def _await(result: Awaitable[object]) -> None:
    try:
        await result
    except Exception:
        log.exception("a callback of a lock has failed")


def call_in_background(callbacks: Sequence[Callback[T]], about: T, reporter: Reporter) -> Latch[None]:
    """Calls the callbacks of one grant in order, on a thread of their own, because they may block."""

    def call_each() -> None:
        for callback in callbacks:
            # The log's handler can fail, too.
            with contextlib.suppress(Exception):
                callback(about)

    try:
        return start_thread("tenure-callback", call_each)
    except (RuntimeError, MemoryError):
        # The program must learn of a loss, also if it can start no more threads.
        called: Latch[None] = Latch()
        reporter.call(lambda: called.set_from(call_each))
        return called
