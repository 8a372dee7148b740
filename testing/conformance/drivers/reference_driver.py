"""The driver of the reference client. Its argument, if any, is the bug that the client has."""

import asyncio
import os
import sys

from reference_client import BUGS, Client, Grant, RequestError


def say(*words: object) -> None:
    """Prints one reply."""
    print(*words, flush=True)


class Driver:
    """Executes commands with one client."""

    def __init__(self) -> None:
        settings = os.environ
        self._client = Client(settings["TENURE_URL"], settings["TENURE_API_KEY"], float(settings["TENURE_TTL"]))
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._grants: dict[str, Grant] = {}

    async def execute(self, line: str) -> None:
        """Only `acquire` continues in the background."""
        match line.split():
            case ["acquire", id, name, wait]:
                self._tasks[id] = asyncio.create_task(self._hold(id, name, float(wait.replace("forever", "inf"))))
            case ["cancel", id]:
                self._tasks[id].cancel()
                say("cancelled", id)
            case ["check", id]:
                say("valid" if self._grants[id].is_valid() else "invalid", id)
            case ["release", id]:
                say(f"released {id}" if await self._grants.pop(id).release() else f"error {id} lost")
            case ["close", id]:
                await self._client.close()
                say("closed", id)
            case _:
                raise ValueError(f"unknown command: {line}")

    async def _hold(self, id: str, name: str, wait: float) -> None:
        try:
            grant = self._grants[id] = await self._client.acquire(name, wait)
        except RequestError as error:
            say(f"held {id}" if error.code in ("held", "timed_out") else f"error {id} {error.code}")
        else:
            say("granted", id, grant.token)
            await grant.is_lost.wait()
            say("lost", id, grant.reason)


async def main() -> None:
    """Executes the commands of standard input."""
    BUGS.update(sys.argv[1:])
    driver, lines = Driver(), asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    async for line in lines:
        await driver.execute(line.decode())


asyncio.run(main())
