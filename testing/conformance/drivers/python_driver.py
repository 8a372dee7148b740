"""The driver of the Python package for the conformance suite. `docs/design/clients.md` defines its lines."""

import asyncio
import os
import sys

from tenure import LockHeldError, OutcomeUnknownError, RequestError, UnavailableError
from tenure.aio import Grant, Tenure


def say(*words: object) -> None:
    """Prints one reply."""
    print(*words, flush=True)


class Driver:
    """Executes commands with one client."""

    def __init__(self) -> None:
        self._locks = Tenure(session_ttl=float(os.environ["TENURE_TTL"]))
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._grants: dict[str, Grant] = {}

    async def execute(self, line: str) -> None:
        """Only `acquire` continues in the background."""
        match line.split():
            case ["acquire", id, name, wait]:
                self._tasks[id] = asyncio.create_task(self._hold(id, name, None if wait == "forever" else float(wait)))
            case ["cancel", id]:
                self._tasks[id].cancel()
                say("cancelled", id)
            case ["check", id]:
                say("valid" if self._grants[id].valid_for else "invalid", id)
            case ["release", id]:
                self._tasks[id].cancel()
                say(f"released {id}" if await self._grants.pop(id).release() else f"error {id} lost")
            case ["close", id]:
                await self._locks.close()
                say("closed", id)
            case _:
                raise ValueError(f"unknown command: {line}")

    async def _hold(self, id: str, name: str, wait: float | None) -> None:
        try:
            grant = self._grants[id] = await self._locks.lock(name, wait=wait).acquire()
        except LockHeldError:
            say("held", id)
        except RequestError as error:
            say("error", id, error.code)
        except UnavailableError:
            say("error", id, "unavailable")
        except OutcomeUnknownError:
            say("error", id, "unknown")
        else:
            say("granted", id, grant.token)
            if loss := await grant.wait_lost():
                say("lost", id, loss.reason)


async def main() -> None:
    """Executes the commands of standard input."""
    driver, lines = Driver(), asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    async for line in lines:
        await driver.execute(line.decode())


asyncio.run(main())
