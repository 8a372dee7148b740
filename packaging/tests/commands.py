"""Runs commands, and waits for conditions."""

import contextlib
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

WAIT_SECONDS_MAX = 120


def attempt(*words: str | Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        words, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX, check=False
    )


def run(*words: str | Path) -> str:
    """The output of a command that must succeed."""
    done = attempt(*words)
    assert done.returncode == 0, f"{words}: status {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout.strip()


@contextlib.contextmanager
def running(*words: str | Path) -> Iterator[subprocess.Popen[bytes]]:
    """A process that gets SIGTERM at the end. Its output is shown if the test fails."""
    process = subprocess.Popen(words, stdin=subprocess.DEVNULL)
    try:
        yield process
    finally:
        process.terminate()
        process.wait(WAIT_SECONDS_MAX)


def wait_until(what: str, condition: Callable[[], object], interval_seconds: float = 0.1) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not condition():
        assert time.monotonic() < deadline, f"not within {WAIT_SECONDS_MAX} s: {what}"
        time.sleep(interval_seconds)


def find_child(parent: subprocess.Popen[bytes], names: set[str]) -> int | None:
    """The process ID of a child, once it runs one of these programs."""
    with contextlib.suppress(OSError):
        for child in Path(f"/proc/{parent.pid}/task/{parent.pid}/children").read_text().split():
            if Path(f"/proc/{child}/comm").read_text().strip() in names:
                return int(child)
    return None
