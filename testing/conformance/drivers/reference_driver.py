"""The driver of the reference client. Its argument, if any, is the bug that the client has."""

import asyncio
import gc
import logging
import os
import sys

from reference.bugs import BUGS
from reference.client import Client
from reference.grant import Grant
from reference.responses import RequestError
from reference.runtime import spawn
from reference.session import LOGGER


def say(*words: object) -> None:
    """Prints one reply."""
    print(*words, flush=True)


class Driver(logging.Handler):
    """Executes commands with one client, and receives its log."""

    def __init__(self) -> None:
        super().__init__()
        self._client = Client(os.environ)
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._grants: dict[str, Grant] = {}
        self._outcomes: dict[str, asyncio.Future[str]] = {}
        self._forgotten: list[str] = []
        self._is_disturbed = False

    def execute(self, line: str) -> None:
        """Whatever takes time continues in the background."""
        match line.split():
            case ["acquire", id, name, wait, *words]:
                options = {key: value for key, _, value in (word.partition("=") for word in words)}
                self._tasks[id] = spawn(self._acquire(id, name, float(wait.replace("forever", "inf")), options))
            case ["once", id, name, every]:
                spawn(self._once(id, name, float(every)))
            case ["finish", id, outcome]:
                self._outcomes[id].set_result(outcome)
            case ["cancel", id]:
                self._tasks[id].cancel()
                say("cancelled", id)
            case ["check", id]:
                say("valid" if self._grants[id].is_valid() else "invalid", id)
            case ["release", id]:
                spawn(self._release(id))
            case ["close", id, *limit]:
                spawn(self._close(id, *map(float, limit)))
            case ["forget", id]:
                self._forgotten.append(id)
                del self._grants[id]
                gc.collect()
            case ["disturb", id, seconds]:
                spawn(self._disturb(id, float(seconds)))
            case _:
                raise ValueError(f"unknown command: {line}")

    def emit(self, record: logging.LogRecord) -> None:
        """The only warning of the client is that of a forgotten grant."""
        if self._is_disturbed:
            raise MemoryError
        if record.levelno == logging.WARNING and self._forgotten:
            say("leaked", self._forgotten.pop())

    async def _acquire(self, id: str, name: str, wait: float, options: dict[str, str]) -> None:
        under = self._grants[options["under"]] if "under" in options else None
        at_most = float(options["at_most"]) if "at_most" in options else None
        permits = int(options["permits"]) if "permits" in options else None
        try:
            grant = self._grants[id] = await self._client.acquire(name, wait, permits, under, at_most)
        except RequestError as error:
            say(f"held {id}" if error.code == "held" else f"error {id} {error.code} {error}")
        else:
            say("granted", id, grant.work.token)
            grant.work.listen(lambda notice: say(notice[0], id, notice[1]))

    async def _once(self, id: str, name: str, every: float) -> None:
        async def job() -> str:
            self._outcomes[id] = asyncio.Future()
            say("running", id)
            return await self._outcomes[id]

        try:
            say("ended" if await self._client.once(name, every, job) else "skipped", id)
        except RequestError as error:
            say("error", id, error.code, error)

    async def _release(self, id: str) -> None:
        say(f"released {id}" if await self._grants.pop(id).release() else f"error {id} lost")

    async def _close(self, id: str, *limit: float) -> None:
        await self._client.close(*limit)
        say("closed", id)

    async def _disturb(self, id: str, seconds: float) -> None:
        self._is_disturbed = True
        await asyncio.sleep(seconds)
        self._is_disturbed = False
        say("disturbed", id)


async def main() -> None:
    """Executes the commands of standard input."""
    BUGS.update(sys.argv[1:])
    driver, lines = Driver(), asyncio.StreamReader()
    LOGGER.setLevel(logging.DEBUG)
    LOGGER.addHandler(driver)
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    async for line in lines:
        driver.execute(line.decode())


asyncio.run(main())
