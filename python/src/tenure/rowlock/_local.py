"""What a `RowLocks` has in one process: connections, tables and an engine.

Rule 1: an engine and a connection belong to one process. However a child was forked, it never uses those of its parent,
not even in a finalizer or at its exit. `RowLocks` reaches them only through a `PerProcess`, a row compares the process
before each use, and `_sql` keeps inherited connections from being finalized.
"""

import threading
from collections.abc import Callable
from dataclasses import dataclass

from tenure import _exit
from tenure._sync import Latch
from tenure.errors import UnavailableError
from tenure.rowlock import _background
from tenure.rowlock._engine import Engine
from tenure.rowlock._sql import Connect, Database
from tenure.rowlock._table import RowTable


@dataclass(frozen=True)
class Settings:
    """The arguments of `RowLocks`."""

    connect: Connect
    ttl: float
    note: str | None
    retry: float


class Local:
    """The state of one process. It connects when it is first used."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.database = Database(settings.connect, settings.retry)
        self.is_closed = False
        self._engine: Engine | None = None
        self.tables: dict[tuple[str, str], RowTable] = {}
        self._registering = threading.Lock()

    def engine(self) -> Engine:
        """An engine that is alive. One that was declared dead is replaced. Only for background threads."""
        while not self.is_closed:
            engine = self._engine
            if engine and engine.confirm(self.database):
                return engine
            with self._registering:
                if self._engine is engine:
                    _exit.register(self)
                    self._engine = Engine(self.database, self.settings.connect, self.settings.ttl, self.settings.note)
                    if self.is_closed:
                        # It has registered after `close` looked for it.
                        self._engine.stop()
        raise UnavailableError("the row locks were closed: create a new RowLocks", is_final=True)

    def close(self) -> Latch[None]:
        """Begins to end the engine and to close the connections."""
        self._stop()
        return _background.start(self._finish)

    def close_at_exit(self) -> Callable[[float], object]:
        """Ends the engine, unless a thread may still work on one of its rows. Then its heartbeats end with the
        process."""
        # First, so that no thread gets a row after the look at the claims.
        self.is_closed = True
        if self._engine and self._engine.claims and _has_other_threads():
            return lambda _: None
        self._stop()
        return lambda seconds: self.close().wait(seconds)

    def _stop(self) -> None:
        self.is_closed = True
        if self._engine:
            self._engine.stop()

    def _finish(self) -> None:
        self.database.close()
        if self._engine:
            self._engine.join(_exit.CLOSE_MAX)


def _has_other_threads() -> bool:
    """Whether the program has another thread. Any of them may have been given a row."""
    others = set(threading.enumerate()) - {threading.current_thread(), threading.main_thread()}
    return any(not thread.name.startswith("tenure") for thread in others)
