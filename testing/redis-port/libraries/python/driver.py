"""The settings and commands of the drivers that use the lock of redis-py."""

import os
import sys
from collections.abc import Callable

from redis.exceptions import LockNotOwnedError
from redis.lock import Lock

ADDRESSES = [(host, int(port)) for host, port in (text.split(":") for text in os.environ["REDIS_ADDRESSES"].split(","))]
HOST, PORT = ADDRESSES[0]
MASTER = os.environ["REDIS_MASTER"]
PASSWORD = os.environ["REDIS_PASSWORD"]


def work() -> None:
    print("working", flush=True)
    sys.stdin.readline()


class Driver:
    def __init__(self, create_lock: Callable[..., Lock], example: Callable[[], None]) -> None:
        self._create_lock, self._example = create_lock, example

    def serve(self) -> None:
        for line in sys.stdin:
            command, *arguments = line.split()
            try:
                reply = getattr(self, command)(*arguments)
            except LockNotOwnedError:
                reply = "lost"
            except Exception as error:
                reply = f"error {error!r}"
            print(reply, flush=True)

    def acquire(self, milliseconds: str, name: str) -> str:
        lock = self._create_lock(name, timeout=int(milliseconds) / 1000)
        if not lock.acquire(blocking=False):
            return "held"
        self._lock = lock
        return "granted"

    def extend(self, milliseconds: str) -> str:
        self._lock.extend(int(milliseconds) / 1000, replace_ttl=True)
        return "extended"

    def release(self) -> str:
        self._lock.release()
        return "released"

    def example(self) -> str:
        self._example()
        return "done"
