"""A fork that Python does not hear of, for the programs that tests start."""

import contextlib
import ctypes
import os
import time
from pathlib import Path

from tenure import _session
from tenure.rowlock import _engine

# After such a fork Python itself can hang or crash if another thread was running, so the timers of the package are off.
_session.CHECK_INTERVAL = _engine.CLOCK_CHECK_INTERVAL = 3600


def fork_from_c() -> int:
    """Forks as uWSGI does, without the hooks of `os.fork`, once all other threads wait."""
    before = None
    while True:
        with contextlib.suppress(OSError):
            threads = [thread for thread in Path("/proc/self/task").iterdir() if thread.name != str(os.getpid())]
            statuses = [(thread / "status").read_text() for thread in threads]
            # The numbers of context switches are part of the status.
            if statuses == before and all("(sleeping)" in status for status in statuses):
                return int(ctypes.PyDLL(None).fork())
            before = statuses
        # Longer than a thread waits for the GIL at a time.
        time.sleep(0.02)
