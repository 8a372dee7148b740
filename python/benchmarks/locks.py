"""Measures the processor time of `with lock: pass` in this process, beside that of redis-py, and how soon a thousand
`asyncio` tasks get one lock, one after the other. It also times a busy lock, alone and beside idle waiters.

    pip install redis
    TENURE_BIN=$HOME/.cargo/bin/tenure python python/benchmarks/locks.py

Both servers are started here, on free loopback ports and in a temporary directory. The rounds alternate, so that other
work on the machine meets both clients. Use a release build of the server: each wait of more than some 0.1 ms costs the
client processor time to wake up, whatever it does.
"""

import argparse
import asyncio
import os
import re
import shutil
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

import redis

import tenure
from tenure import aio

KEY = "a-key-for-benchmarks-only"
START_MAX = 60.0
WAITERS = 1000
BUSY_TASKS, TURNS = 4, 250


def main() -> None:
    """Prints the medians and their ratio."""
    parser = argparse.ArgumentParser(description="Processor time of one acquire and release")
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--cycles", type=int, default=1000, help="acquires in each round")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory, run_redis(directory) as port, run_tenure(directory) as url:
        of_redis = redis.Redis(port=port).lock("benchmark", timeout=30)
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


@contextmanager
def run_redis(directory: str) -> Iterator[int]:
    """A Redis server that stores nothing. Returns its port."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port: int = free.getsockname()[1]
    command = ["redis-server", "--port", str(port), "--bind", "127.0.0.1", "--save", "", "--dir", directory]
    with running(command, Path(directory, "redis.log"), r"Ready to accept connections"):
        yield port


@contextmanager
def run_tenure(directory: str) -> Iterator[str]:
    """A Tenure server that stores nothing. Returns its URL."""
    program = os.environ.get("TENURE_BIN") or shutil.which("tenure") or "tenure"
    command = [program, "serve", "--config", "/dev/null", "--listen", "127.0.0.1:0", "--durability", "memory"]
    command += ["--data", str(Path(directory, "data"))]
    with running(command, Path(directory, "tenure.log"), r"serving at (http\S+)", TENURE_API_KEY=KEY) as match:
        yield match[1]


@contextmanager
def running(command: list[str], output: Path, is_ready: str, **variables: str) -> Iterator[re.Match[str]]:
    """Runs a server. Returns when its output matches."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("TENURE_")}
    with output.open("w") as file:
        server = subprocess.Popen(command, env=environment | variables, stdout=file, stderr=file)
    try:
        yield wait_for(lambda: re.search(is_ready, output.read_text()), server, output)
    finally:
        server.kill()
        server.wait()


def wait_for(find: Callable[[], re.Match[str] | None], server: subprocess.Popen[bytes], output: Path) -> re.Match[str]:
    """Waits for the output of a server that starts."""
    give_up = time.monotonic() + START_MAX
    while not (found := find()):
        if server.poll() is not None or time.monotonic() > give_up:
            raise SystemExit(f"{server.args!r} did not start:\n{output.read_text()}")
        time.sleep(0.02)
    return found


if __name__ == "__main__":
    main()
