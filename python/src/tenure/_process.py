"""Rule 1: a session belongs to one process.

However a process was forked, it never uses a session, a connection or a request ID of its parent. uWSGI forks from C
and calls no hook of `os.register_at_fork`, so nothing here depends on one. An object with such state either gets it
from a `PerProcess`, or records `current()` when it is made and compares that before each use.
"""

import os
from collections.abc import Callable
from typing import Generic, TypeVar

T = TypeVar("T")


class Process:
    """The identity of a process. Unlike its ID, it is never that of an ancestor."""


_by_id: dict[int, Process] = {}


def current() -> Process:
    """This process."""
    pid = os.getpid()
    return _by_id.get(pid) or _by_id.setdefault(pid, Process())


class PerProcess(Generic[T]):
    """A value of which each process has its own.

    Threads may call `create` at the same time and all but one result is dropped, so it must not start anything. A child
    keeps the values of its ancestors and never touches them: their finalizers would close what the parent still uses.
    """

    def __init__(self, create: Callable[[], T]) -> None:
        self._create = create
        self._values: dict[Process, T] = {}

    def get(self) -> T:
        """The value of this process, which is created if there is none."""
        process = current()
        value = self._values.get(process)
        return self._values.setdefault(process, self._create()) if value is None else value

    def existing(self) -> T | None:
        """The value of this process, if it has one."""
        return self._values.get(current())


if hasattr(os, "register_at_fork"):
    # In a new PID namespace a child can have the ID of its parent.
    os.register_at_fork(after_in_child=_by_id.clear)
