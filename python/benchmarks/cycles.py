"""Takes locks with this package or with redis-py, on a thread for each worker. The script `bench` starts it."""

import json
import os
import random
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import partial

import redis

import tenure

REDIS_TTL = 15.0
# More than any turn has workers.
REDIS_CONNECTIONS_MAX = 4096

Locker = Callable[[str], AbstractContextManager[object]]


@dataclass
class Turn:
    """One line of the input."""

    clients: int
    workers: int
    locks: int
    work_ms: int
    seconds: float
    prefix: str
    end: float = 0.0

    def measure(self, lockers: list[Locker]) -> dict[str, float]:
        """The figures of the reply."""
        start, cpu_before = threading.Barrier(self.workers, self._begin), time.process_time()
        with ThreadPoolExecutor(self.workers) as threads:
            of_workers = list(threads.map(partial(self._work, lockers, start), range(self.workers)))
        cpu_seconds = time.process_time() - cpu_before
        waits = sorted(wait for own in of_workers for wait in own)
        return {
            # The last cycle of a worker ends after the turn.
            "cycles_per_second": sum(len(own[1:]) for own in of_workers) / self.seconds,
            "wait_p99_ms": waits[len(waits) * 99 // 100] * 1e3,
            "cpu_us": cpu_seconds / len(waits) * 1e6,
        }

    def _begin(self) -> None:
        self.end = time.monotonic() + self.seconds

    def _work(self, lockers: list[Locker], start: threading.Barrier, worker: int) -> list[float]:
        lock = lockers[worker % self.clients]
        waits: list[float] = []
        start.wait()
        while (began := time.monotonic()) < self.end:
            name = random.randrange(self.locks) if self.locks else f"{worker}-{len(waits)}"
            with lock(f"{self.prefix}{name}"):
                waits.append(time.monotonic() - began)
                if self.work_ms:
                    # Real time: it stands for the work.
                    time.sleep(self.work_ms / 1e3)
        return waits


def connect() -> Locker:
    """A new client of the library that is measured."""
    url = os.environ["BENCH_URL"]
    if os.environ["BENCH_LIBRARY"] == "redis":
        return partial(redis.Redis.from_url(url, max_connections=REDIS_CONNECTIONS_MAX).lock, timeout=REDIS_TTL)
    return tenure.Tenure(url).lock


def main() -> None:
    """Replies to each line of standard input."""
    lockers: list[Locker] = []
    for line in sys.stdin:
        turn = Turn(**json.loads(line))
        lockers += [connect() for _ in range(len(lockers), turn.clients)]
        print(json.dumps(turn.measure(lockers)), flush=True)  # noqa: T201


if __name__ == "__main__":
    main()
