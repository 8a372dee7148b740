"""When a failed call is repeated. Calculations only: the clock and the calls are the caller's."""

import math
import random
from collections.abc import Mapping
from typing import Any

# Without state, which a program could seed and a forked process would share with its parent.
jitter = random.SystemRandom().random

# Shortest delay, after the first failure, and the longest one unless the server asks for more.
DELAY_MIN = 0.05
DELAY_MAX = 2.0
# Longest delay that a server can ask for.
RETRY_AFTER_MAX = 30.0
# An attempt that takes less long was not held back by the server.
HELD_MIN = 0.5
# The longest wait that a server accepts. The library waits longer by asking again.
WAIT_MAX = 86400.0
# How much longer than its wait an acquire may take, for requests that are on their way.
ALLOWANCE = 1.0


def delay(failures: int, retry_after: float, jitter: float) -> float:
    """The delay after so many failures in a row, from 1 on. It doubles up to a limit."""
    doubled: float = DELAY_MIN * 2 ** min(failures - 1, 10)
    return spread(max(min(doubled, DELAY_MAX), min(retry_after, RETRY_AFTER_MAX)), jitter)


def spread(seconds: float, jitter: float) -> float:
    """Between a half and the whole for a `jitter` of 0 to 1, so that many clients do not come back at once."""
    return seconds / 2 + seconds * jitter / 2


class Waiting:
    """How a call that may wait in a queue is repeated until its answer comes."""

    def __init__(self, began: float, wait: float | None, retry: float) -> None:
        self.began = began
        self._wait, self._retry = wait, retry
        self._failures = 0
        self.was_queued = False
        """Whether it may have had a place in the queue. Without a limit it then waits through any outage."""
        self.last_answer: Mapping[str, Any] | None = None
        """The last `waiting`, with the holders."""
        self.deadline = math.inf
        """When the call ends, whatever the server does."""
        self.overdue_at = math.inf
        """When the server should have reported the end of the wait."""

    @classmethod
    def with_deadline(cls, began: float, wait: float | None, retry: float) -> "Waiting":
        """For a request that can be cancelled: a wait above 0 bounds the whole call."""
        waiting = cls(began, wait, retry)
        if wait:
            waiting.overdue_at, waiting.deadline = began + wait + ALLOWANCE / 4, began + wait + ALLOWANCE
        return waiting

    def for_server(self, now: float) -> float:
        """The `wait` of a request that is sent now, rounded up."""
        left = self.left(now)
        return WAIT_MAX if left is None else math.ceil(min(left, WAIT_MAX) * 1000) / 1000

    def left(self, now: float) -> float | None:
        """What is left of the wait."""
        return None if self._wait is None else max(self._wait - (now - self.began), 0.0)

    def is_in_time(self, at: float) -> bool:
        """Whether another attempt can be made then. After the wait there is time to get the answer that it is over."""
        end = min(self.began + (self._wait or 0.0) + self._retry, self.deadline)
        return at < end or (self._wait is None and self.was_queued)

    def queued(self) -> None:
        """Records the answer that the request is in the queue."""
        self.was_queued = True
        self._failures = 0

    def next_delay(self, now: float, may_be_queued: bool, retry_after: float, jitter: float) -> float | None:
        """The delay after an attempt that failed. `None`: it is too late for another one."""
        self.was_queued |= may_be_queued
        self._failures += 1
        pause = delay(self._failures, retry_after, jitter)
        return pause if self.is_in_time(now + pause) else None
