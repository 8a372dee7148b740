"""Writes the log lines of a session on a thread of its own, because a handler can block or raise an exception."""

import contextlib
import logging
from collections import deque
from collections.abc import Callable
from functools import partial

from tenure import _process
from tenure._sync import Wakeup

log = logging.getLogger("tenure")

# Further lines are dropped while a handler blocks.
BACKLOG_MAX = 10_000


class Reporter:
    """Calls code of the program for threads that must not wait for it."""

    def __init__(self) -> None:
        self._calls: deque[Callable[[], object] | None] = deque()
        self._wakeup, self._process = Wakeup(), _process.current()

    def log(self, level: int, text: str, *arguments: object, error: Exception | None = None) -> None:
        """Never blocks."""
        if len(self._calls) < BACKLOG_MAX:
            self.call(partial(log.log, level, text, *arguments, exc_info=error))

    def call(self, function: Callable[[], object]) -> None:
        """Calls a function after all earlier ones."""
        self._calls.append(function)
        self._wakeup.set()

    def close(self) -> None:
        """Lets `run` return after the calls up to now."""
        self._calls.append(None)
        self._wakeup.set()

    def run(self) -> None:
        """The work of the thread."""
        while self._process is _process.current():
            if not self._calls:
                self._wakeup.wait()
            elif function := self._calls.popleft():
                with contextlib.suppress(Exception, SystemExit):
                    function()
            else:
                return
