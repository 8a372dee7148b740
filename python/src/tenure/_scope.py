"""Decides which blocks a request for a lock is nested in.

Nested requests have one owner, by which the server finds deadlocks, and a reentrant one shares the outer grant. The
thread alone does not tell: a pool runs the first half of a generator for one web request, and then for the next one,
which has to wait.
"""

import asyncio
import threading
import weakref
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, TypeAlias

from tenure._with import Frame

if TYPE_CHECKING:
    from tenure._ticket import Entry

Runner: TypeAlias = "tuple[int, weakref.ref[asyncio.Task[Any]] | None]"
"""A thread, and the task that it runs."""

# How many of the scopes that a scope descends from it remembers.
ANCESTORS_MAX = 8


class _ThreadLife:
    """Exists as long as its thread, whose ID a later thread can get."""


_of_thread = threading.local()


class Scope:
    """The requests of one thread or task in one context of `contextvars`."""

    __slots__ = ("_thread", "entries", "id", "lineage", "prefixed", "refused_by", "runner")

    def __init__(self, runner: Runner, parent: "Scope | None") -> None:
        self.runner = runner
        self._thread = weakref.ref(_of_thread.__dict__.setdefault("life", _ThreadLife()))
        self.id = object()
        self.lineage: tuple[object, ...] = (self.id, *(parent.lineage[:ANCESTORS_MAX] if parent else ()))
        """Its ID and those of the tasks that have started it, which may be waiting for it."""
        self.entries: dict[Entry, Frame | None] = {}
        """What later requests can be nested in, each with the frame that has to be running for that."""
        self.prefixed: dict[Entry, None] = {}
        """Those of jobs and elections, so that a request need not search thousands of others."""
        self.refused_by: int | None = None
        """The `id` of the mutex whose `acquire` has failed last."""

    def has_ended(self) -> bool:
        """Whether its thread or task has."""
        if reference := self.runner[1]:
            return (task := reference()) is None or task.done()
        return self._thread() is None

    def add(self, entry: "Entry") -> None:
        """Records a block, or a reentrant `acquire()`."""
        self.entries[entry] = entry.block.user if entry.block else None
        if entry.ticket.wanted and entry.ticket.wanted.owner_prefix:
            self.prefixed[entry] = None

    def remove(self, entry: "Entry") -> None:
        """Forgets an entry, if it is recorded."""
        self.prefixed.pop(entry, None)
        self.entries.pop(entry, None)

    def encloses(self, entry: "Entry") -> bool:
        """Whether the caller is nested in one of its entries."""
        frame = self.entries.get(entry)
        return entry.is_open() and (frame is None or frame.is_running())

    def innermost(self) -> "Entry | None":
        """The last entry that the caller is nested in."""
        try:
            return next(filter(self.encloses, reversed(self.entries)), None)
        except RuntimeError:
            # One has ended on another thread.
            return self.innermost()


_scope: ContextVar[Scope | None] = ContextVar("tenure", default=None)


def current() -> Scope:
    """The scope of the caller."""
    scope, now_running = _scope.get(), runner()
    if scope is None or scope.runner != now_running:
        scope = Scope(now_running, scope)
        _scope.set(scope)
    return scope


def runner() -> Runner:
    """The thread and the task of the caller."""
    loop = asyncio._get_running_loop()
    task = asyncio.current_task(loop) if loop else None
    return threading.get_ident(), weakref.ref(task) if task else None
