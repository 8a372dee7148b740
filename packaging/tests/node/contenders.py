"""Two clients of one lock, which must not notice what a test does to the servers."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

from commands import WAIT_SECONDS_MAX, run, running, wait_until

# The holder gives up after an outage of about 6 s.
DEFAULT_TTL = "15s"
OUTAGE_TTL = "10m"


@contextlib.contextmanager
def holder_and_waiter(ttl: str = DEFAULT_TTL) -> Iterator[None]:
    """The holder keeps the lock throughout the block. The waiter gets it only afterwards, with a higher token."""
    held, granted = Path("held"), Path("granted")
    lock = ["tenure", "lock", f"--ttl={ttl}", f"--connect-timeout={ttl}", "kept", "--", "sh", "-c"]
    with running(*lock, "echo $TENURE_TOKEN > held; while [ -e held ]; do sleep 1; done") as holder:
        wait_until("the lock is held", held.exists)
        with running(*lock, "echo $TENURE_TOKEN > granted") as waiter:
            wait_until("a client waits", _has_waiter)
            yield
            assert (holder.poll(), waiter.poll(), granted.exists()) == (None, None, False)
            assert _has_waiter()
            token = int(held.read_text())
            held.unlink()
            assert (holder.wait(WAIT_SECONDS_MAX), waiter.wait(WAIT_SECONDS_MAX)) == (0, 0)
            assert int(granted.read_text()) > token
            granted.unlink()


def _has_waiter() -> bool:
    return "kept" in run("tenure", "ls", "--waited")
