"""The lock libraries under test, and the commands of their drivers, which `libraries/README.md` defines."""

import asyncio
from collections.abc import Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass

from driver import Program
from installation import install
from servers import HOST, PASSWORD
from waiting import LIMIT, log

PYTHON = "environment/bin/python"
# The options shorten the start.
JAVA = "java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC --class-path .:jars/*"
# Seconds. No test waits for this TTL to end.
LONG_TTL = 600


@dataclass(frozen=True)
class Library:
    name: str
    language: str
    command: str
    prefix: str = ""
    """What it puts before the name of a lock."""
    has_extension: bool = True
    has_several_keys: bool = False
    reports_late_release: bool = True
    forgets_failed_sentinels: bool = False
    example_ttl: float = LIMIT
    """Seconds, if the lock of its example expires before the tests' limit."""

    def install(self) -> list[str]:
        """Returns the command line."""
        return ["env", f"--chdir={install(self.language)}", *self.command.split()]


REDIS_PY = Library("redis-py", "python", f"{PYTHON} redis_py.py")
REDLOCK_4 = Library("redlock-4", "node", "node redlock4.js", has_several_keys=True, example_ttl=5)
REDLOCK_5 = Library("redlock-5", "node", "node redlock5.js", has_several_keys=True, example_ttl=5)
REDSYNC = Library("redsync", "go", "programs/redsync", example_ttl=8)
ONE_FOR_EACH_LANGUAGE = [REDIS_PY, REDLOCK_5, REDSYNC]
SUPPORTED = [
    *ONE_FOR_EACH_LANGUAGE,
    Library("django-redis", "python", f"{PYTHON} django_lock.py", prefix=":1:"),
    REDLOCK_4,
    Library("redis-semaphore", "node", "node mutex.js", prefix="mutex:", reports_late_release=False, example_ttl=10),
    Library("redislock", "go", "programs/redislock", has_several_keys=True, example_ttl=30),
    Library("spring", "java", f"{JAVA} SpringDriver", prefix="locks:"),
    Library("laravel", "php", "php laravel.php", has_extension=False, forgets_failed_sentinels=True, example_ttl=10),
    Library("redis-rb", "ruby", "ruby redis_rb.rb", example_ttl=30),
]
UNSUPPORTED = [
    Library("python-redis-lock", "python", f"{PYTHON} unsupported_lock.py"),
    Library("django-cache", "python", f"{PYTHON} unsupported_cache.py"),
    Library("semaphore", "node", "node unsupported.js"),
    Library("spring-pub-sub", "java", f"{JAVA} Unsupported pub-sub"),
    Library("redisson", "java", f"{JAVA} Unsupported redisson"),
]


def settings(ports: Sequence[int], master: str = "") -> dict[str, str]:
    addresses = ",".join(f"{HOST}:{port}" for port in ports)
    return {"REDIS_ADDRESSES": addresses, "REDIS_MASTER": master, "REDIS_PASSWORD": PASSWORD}


class LibraryClient:
    """One process of a driver."""

    def __init__(self, program: Program) -> None:
        self._program = program

    @classmethod
    async def start(
        cls, cleanup: AsyncExitStack, library: Library, ports: Sequence[int], master: str = ""
    ) -> "LibraryClient":
        """With `master`, the ports are those of Sentinels."""
        return cls(await Program.start(cleanup, library.install(), settings(ports, master)))

    async def acquire(self, *names: str, ttl: int = LONG_TTL) -> bool:
        return await self._decide(f"acquire {ttl * 1000} {' '.join(names)}", "granted", "held")

    async def extend(self, ttl: int = LONG_TTL) -> bool:
        return await self._decide(f"extend {ttl * 1000}", "extended", "lost")

    async def release(self) -> bool:
        return await self._decide("release", "released", "lost")

    async def ask(self, line: str) -> str:
        source = str(self._program.process.pid)
        log(source, f"< {line}")
        self._program.input.write(f"{line}\n".encode())
        reply = (await asyncio.wait_for(self._program.output.readline(), LIMIT)).decode().strip()
        log(source, f"> {reply}")
        return reply

    async def _decide(self, line: str, success: str, refusal: str) -> bool:
        reply = await self.ask(line)
        assert reply in (success, refusal), f"{line}: {reply or 'the driver has ended'}"
        return reply == success
