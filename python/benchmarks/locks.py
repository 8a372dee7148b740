"""Measures the processor time of `with lock: pass` in this process, beside that of redis-py, and how soon a thousand
`asyncio` tasks get one lock, one after the other. It also times a busy lock, alone and beside idle waiters.

    pip install redis
    TENURE_BIN=$HOME/.cargo/bin/tenure PYTHONPATH=testing/harness python python/benchmarks/locks.py

Both servers are started here, on free loopback ports and in a temporary directory. The rounds alternate, so that other
work on the machine meets both clients. Use a release build of the server: each wait of more than some 0.1 ms costs the
client processor time to wake up, whatever it does.
"""

import argparse
import asyncio
import statistics
import tempfile
import time
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path

import redis
from harness.databases import Redis
from harness.servers import KEY, Server

import tenure
from tenure import aio

WAITERS = 1000
BUSY_TASKS, TURNS = 4, 250


def main() -> None:
    """Prints the medians and their ratio."""
    parser = argparse.ArgumentParser(description="Processor time of one acquire and release")
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--cycles", type=int, default=1000, help="acquires in each round")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory, ExitStack() as cleanup:
        server = Server(cleanup, Path(directory), "--durability", "memory")
        server.start()
        url = server.url
        of_redis = redis.Redis(port=Redis(cleanup).port).lock("benchmark", timeout=30)
        with tenure.Tenure(url, api_key=KEY) as locks:
            clients = {"redis-py": of_redis, "tenure": locks.lock("benchmark")}
            figures: dict[str, list[float]] = {name: [] for name in clients}
            for lock in clients.values():
                measure(lock, 100)
            for _ in range(arguments.rounds):
                for name, lock in clients.items():
                    figures[name].append(measure(lock, arguments.cycles))
        hand_overs = asyncio.run(serve_waiters(url))
        alone, beside = (asyncio.run(use_busy_lock(url, idle)) for idle in (0, WAITERS))
    medians = {name: statistics.median(of_one) for name, of_one in figures.items()}
    for name, median in medians.items():
        print(f"{name:10}{median * 1e6:8.1f} µs")  # noqa: T201
    print(f"{'ratio':10}{medians['tenure'] / medians['redis-py']:8.2f}")  # noqa: T201
    print(f"{WAITERS} tasks had one lock in order within {hand_overs:.2f} s")  # noqa: T201
    print(f"busy lock: {alone:.0f} grants/s alone, {beside:.0f} beside {WAITERS} idle waiters")  # noqa: T201


def measure(lock: AbstractContextManager[object], cycles: int) -> float:
    """The processor time of one cycle, in seconds. All threads of this process count."""
    began = time.process_time()
    for _ in range(cycles):
        with lock:
            pass
    return (time.process_time() - began) / cycles


async def serve_waiters(url: str) -> float:
    """Queues tasks for one lock, releases it, and returns the time in seconds until all of them have had it."""
    served: list[str] = []

    async def wait(number: str) -> None:
        async with locks.lock("queue", note=number):
            served.append(number)

    async with aio.Tenure(url, api_key=KEY) as locks:
        async with locks.lock("queue"):
            waiters = [asyncio.create_task(wait(str(number))) for number in range(WAITERS)]
            while len(queue := (await locks.why("queue"))["queue"]) < WAITERS:
                await asyncio.sleep(0.1)
        began = time.monotonic()
        await asyncio.gather(*waiters)
        took = time.monotonic() - began
    assert served == [waiter["note"] for waiter in queue], "they were served in another order"
    return took


async def use_busy_lock(url: str, idle: int) -> float:
    """The grants in a second for tasks that share a lock, while so many others wait for another one."""

    async def take_turns() -> None:
        for _ in range(TURNS):
            async with locks.lock("busy"):
                await asyncio.sleep(0)

    async with aio.Tenure(url, api_key=KEY) as locks, locks.lock("idle"):
        waiters = [asyncio.create_task(locks.lock("idle").acquire()) for _ in range(idle)]
        while (await locks.why("idle"))["queue_length"] < idle:
            await asyncio.sleep(0.1)
        began = time.monotonic()
        await asyncio.gather(*(take_turns() for _ in range(BUSY_TASKS)))
        took = time.monotonic() - began
        for waiter in waiters:
            waiter.cancel()
    return BUSY_TASKS * TURNS / took


if __name__ == "__main__":
    main()
