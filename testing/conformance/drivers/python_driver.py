"""The driver of the Python package for the conformance suite. `docs/design/clients.md` defines its lines."""

import asyncio
import gc
import logging
import os
import sys
import time
import warnings
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial

from tenure import LockHeldError, LockLostError, RequestError, Stop, UnavailableError
from tenure.aio import Grant, Tenure

Steps = asyncio.Queue[Callable[[], Awaitable[None]]]


def say(*words: object) -> None:
    """Prints one reply."""
    print(*words, flush=True)


class BrokenHandler(logging.Handler):
    """Fails for each line of the log."""

    def emit(self, record: logging.LogRecord) -> None:
        """Always raises."""
        raise MemoryError(record.name)


class Driver:
    """Executes commands with one client."""

    def __init__(self) -> None:
        self._locks = Tenure(session_ttl=float(os.environ["TENURE_TTL"]))
        self._tasks: list[asyncio.Task[None]] = []
        self._workers: dict[str, tuple[asyncio.Task[None], Steps]] = {}
        self._grants: dict[str, Grant] = {}
        self._outcomes: dict[str, asyncio.Future[str]] = {}

    async def execute(self, line: str) -> None:
        """`acquire`, `release`, `once` and `close` continue in the background."""
        match line.split():
            case ["acquire", id, name, wait, *words]:
                options = dict(word.partition("=")[::2] for word in words)
                _, steps = self._workers[id] = self._workers.get(options.get("under", "")) or self._start_worker()
                steps.put_nowait(partial(self._acquire, id, name, wait, options))
            case ["once", id, name, every]:
                self._start(self._once(id, name, float(every)))
            case ["finish", id, outcome]:
                self._outcomes[id].set_result(outcome)
            case ["cancel", id]:
                self._workers[id][0].cancel()
                say("cancelled", id)
            case ["check", id]:
                say("valid" if self._grants[id].valid_for else "invalid", id)
            case ["release", id]:
                self._start(self._release(id))
            case ["close", id, *limit]:
                self._start(self._close(id, limit))
            case ["forget", id]:
                self._forget(id)
            case ["disturb", id, seconds]:
                logging.getLogger("tenure").addHandler(BrokenHandler())
                # Real time: the blocked event loop is the disturbance.
                time.sleep(float(seconds))
                say("disturbed", id)
            case _:
                raise ValueError(f"unknown command: {line}")

    def _start(self, work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        self._tasks.append(asyncio.create_task(work))
        return self._tasks[-1]

    def _start_worker(self) -> tuple[asyncio.Task[None], Steps]:
        """A task for a grant and those under it."""
        steps = Steps()

        async def work() -> None:
            while True:
                step = await steps.get()
                await step()

        return self._start(work()), steps

    async def _acquire(self, id: str, name: str, wait: str, options: dict[str, str]) -> None:
        limit, permits = None if wait == "forever" else wait, int(options["permits"]) if "permits" in options else None
        # A reentrant grant encloses later ones as a block does, and can be released before them.
        lock = self._locks.lock(name, wait=limit, permits=permits, at_most=options.get("at_most"), reentrant=True)
        try:
            grant = self._grants[id] = await lock.acquire()
        except LockHeldError:
            say("held", id)
        except (RequestError, UnavailableError) as error:
            say("error", id, code_of(error), *str(error).split())
        else:
            say("granted", id, grant.token)
            grant.on_stop(partial(report, id, name))

    async def _release(self, id: str) -> None:
        say(f"released {id}" if await self._grants[id].release() else f"error {id} lost")

    async def _once(self, id: str, name: str, every: float) -> None:
        @self._locks.once(name, every=every)
        async def job() -> bool:
            self._outcomes[id] = asyncio.Future()
            say("running", id)
            if await self._outcomes[id] == "failed":
                raise RuntimeError("the job has failed")
            return True

        try:
            say("ended" if await job() else "skipped", id)
        except (RuntimeError, LockLostError):
            say("ended", id)
        except (RequestError, UnavailableError) as error:
            say("error", id, code_of(error), *str(error).split())

    async def _close(self, id: str, limit: list[str]) -> None:
        await self._locks.close(*limit)
        say("closed", id)

    def _forget(self, id: str) -> None:
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            del self._grants[id]
            gc.collect()
        if any("stays held" in str(warning.message) for warning in caught):
            say("leaked", id)


def code_of(error: RequestError | UnavailableError) -> str:
    """The `CODE` of a reply."""
    if isinstance(error, RequestError):
        return error.code
    return "closed" if str(error) == "the client was closed" else "unavailable"


async def report(id: str, name: str, stop: Stop) -> None:
    """Prints the stop notice of a grant."""
    reason = "at_most" if stop.reason == "held_too_long" else stop.reason
    say("stop", id, reason)
    if stop.loss and stop.name == name:
        say("lost", id, reason, stop.loss)


async def main() -> None:
    """Executes the commands of standard input."""
    driver, lines = Driver(), asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    async for line in lines:
        await driver.execute(line.decode())


asyncio.run(main())
