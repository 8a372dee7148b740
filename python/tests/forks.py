"""A fork that Python does not hear of, for the programs that tests start.

The child of such a fork can hang or crash if another thread was running, or was waiting for the GIL.
"""

import ctypes
import os
import signal
import sys
import time
from collections.abc import Callable
from pathlib import Path

from tenure import _session
from tenure.rowlock import _engine

# So that the other threads come to rest.
_session.CHECK_INTERVAL = _engine.CLOCK_CHECK_INTERVAL = 3600


def fork_from_c() -> int:
    """Forks as uWSGI does, without the hooks of `os.fork`, while all other threads wait."""
    return wait_until(_try_fork)


def wait_until(attempt: Callable[[], int | None]) -> int:
    """The test ends a program that takes too long."""
    while (result := attempt()) is None:
        time.sleep(0.01)
    return result


def _try_fork() -> int | None:
    """The child goes on only if no other thread has run from before the fork until after it. A thread that waits for
    the GIL would have, because reading a file releases it."""
    before = _sleeping_threads()
    if before is None or _sleeping_threads() != before:
        return None
    go, tell_go = os.pipe()
    try:
        if not (child := int(ctypes.PyDLL(None).fork())):
            _forget_waiting_threads()
            os.read(go, 1)
        elif _sleeping_threads() == before:
            os.write(tell_go, b"x")
        else:
            os.kill(child, signal.SIGKILL)
            os.waitpid(child, 0)
            return None
        return child
    finally:
        os.close(go)
        os.close(tell_go)


def _forget_waiting_threads() -> None:
    """From 3.13 on, the interpreter has a table that points into the stacks of waiting threads. New threads of the
    child reuse these stacks, and the release of a lock can then crash. uWSGI's fork hooks clear the table, too."""
    if sys.version_info >= (3, 13):
        ctypes.PyDLL(None)._PyParkingLot_AfterFork()


def _sleeping_threads() -> dict[str, list[str]] | None:
    """The numbers of context switches of each other thread. `None`: one of them does not sleep."""
    threads = [thread for thread in Path("/proc/self/task").iterdir() if thread.name != str(os.getpid())]
    try:
        statuses = {thread.name: (thread / "status").read_text() for thread in threads}
    except OSError:
        # It has just ended.
        return None
    if not all("(sleeping)" in status for status in statuses.values()):
        return None
    return {name: [line for line in text.splitlines() if "ctxt_switches" in line] for name, text in statuses.items()}
