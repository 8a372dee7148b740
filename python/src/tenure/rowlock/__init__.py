"""Locks on the rows of your own table, in PostgreSQL, MariaDB, MySQL or SQLite. They need no server.

    from tenure.rowlock import RowLocks

    resources = RowLocks(lambda: psycopg.connect("dbname=heat")).table("resource")
    with resources.lock(42, {"status": "IN_PROGRESS"}, wait=30) as row:
        ...
        row.release({"status": "COMPLETE"})

`tenure rowlock migrate` prepares the table. The `UPDATE` that locks a row also writes its columns. Programs in Rust and
in Python exclude each other.
"""

import atexit
import contextlib
import math
import os
import random
import threading
import time
import weakref
from collections.abc import Iterator, Mapping
from typing import Any, Self

from tenure import _retry
from tenure._clock import now
from tenure._ticket import log
from tenure._problems import lost
from tenure.errors import ConflictError, LockHeldError, LockLostError, OutcomeUnknownError, UnavailableError
from tenure.rowlock import _engine
from tenure.rowlock._engine import Engine
from tenure.rowlock._sql import Connect, Database, Part
from tenure.rowlock._table import RowState, RowTable, RowUpdate, unfit

__all__ = ["LockedRow", "RowLocks", "Rows"]

# Attempts on a row that other programs keep writing.
ATTEMPTS_MAX = 8
# Delay between two attempts to lock a row that others have. It grows from the first to the second.
POLL_DELAY_MIN = 0.01
POLL_DELAY_MAX = 1.0
# How long a program waits at its end for the database.
CLOSE_MAX = 2.0

_open_locks: "weakref.WeakSet[RowLocks]" = weakref.WeakSet()


class RowLocks:
    """The rows of one database. Make one for a program: it connects when it is first used.

    `connect`: a function that returns a new connection of any driver with the DB-API 2.0, such as `raw_connection` of
    SQLAlchemy's engines. `ttl`: when this process dies, others can take over its rows after so many seconds. `note`:
    what others see. While the database cannot be reached, statements are repeated for `retry` seconds.
    """

    def __init__(self, connect: Connect, *, ttl: float = 15.0, note: str | None = None, retry: float = 10.0) -> None:
        if not ttl >= 0.1:
            raise ValueError("ttl is a number of seconds, at least 0.1")
        self._connect, self._ttl, self._note, self._retry = connect, ttl, note, retry
        self._database = Database(connect, retry)
        self._engine: Engine | None = None
        self._tables: dict[tuple[str, str], RowTable] = {}
        self._is_closed = False
        self._lock = threading.Lock()
        _open_locks.add(self)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def engine_id(self) -> str:
        """What the column `engine_id` has while this process holds a row."""
        return self._running().id

    def table(self, name: str, id: str = "id") -> "Rows":
        """A table, whose rows are identified by the column `id`."""
        return Rows(self, name, id)

    def close(self) -> None:
        """Ends the heartbeats. Others can take over what is still locked. Happens at the end of the program, too."""
        self._stop(CLOSE_MAX)
        self._database.close()

    def _stop(self, timeout: float) -> None:
        self._is_closed = True
        if self._engine:
            self._engine.close(timeout)

    def _running(self) -> Engine:
        """The engine of this process. One that was declared dead is replaced."""
        engine = self._engine
        if engine is None or engine.end:
            with self._lock:
                if self._is_closed:
                    raise UnavailableError("the row locks were closed", is_final=True)
                if self._engine is None or self._engine.end:
                    self._engine = Engine(self._database, self._connect, self._ttl, self._note)
                    # If nothing refers to this object any more, its heartbeats end.
                    weakref.finalize(self, self._engine.close, 0.0).atexit = False
                engine = self._engine
        return engine

    def _forked(self) -> None:
        self._lock = threading.Lock()
        self._database.forget()
        if self._engine:
            self._engine.forget()


class Rows:
    """The rows of a table; see `RowLocks.table`."""

    def __init__(self, locks: RowLocks, name: str, id: str) -> None:
        self._locks, self.name, self._id = locks, name, id

    @property
    def _table(self) -> RowTable:
        tables, key = self._locks._tables, (self.name, self._id)
        if key not in tables:
            tables[key] = RowTable.find(self._locks._database, self.name, self._id)
        return tables[key]

    def lock(
        self,
        id: object,
        values: Mapping[str, Any] | None = None,
        *,
        wait: float | None = 0.0,
        token: int | None = None,
        take_over: bool = False,
    ) -> "LockedRow":
        """Locks a row, and writes these columns in the same statement.

        Raises `LockHeldError` if another process still has it after `wait` seconds; `None` waits without limit.
        `token`: only if the column `atomic_key` still has this value; otherwise, or if there is no such row, raises
        `ConflictError`. `take_over`: also if a dead process has it; its work is as it was left.
        """
        until = math.inf if wait is None else now() + wait
        delay = POLL_DELAY_MIN
        while True:
            try:
                return self._try_lock(self._table.id_value(id), values or {}, token, take_over)
            except LockHeldError as error:
                left = until - now()
                if left <= 0 or error.code != "held":
                    raise
            time.sleep(min(delay * random.uniform(0.75, 1.25), left))
            delay = min(delay * 1.5, POLL_DELAY_MAX)

    def claim(self) -> "Iterator[LockedRow]":
        """Takes over the rows of dead processes, one after the other. Enter each with `with`."""
        after: int | str | None = None
        while page := [self._table.state(row) for row in self._read(self._table.select_held(after))]:
            # Read after the rows: a dead engine never comes back, so they are not its own any more.
            dead = _engine.dead(self._locks._database)
            for row in page:
                if row.holder not in dead:
                    continue
                with contextlib.suppress(LockHeldError, ConflictError):
                    taken = self._try_lock(row.id, {}, None, True)
                    if taken.taken_from:
                        yield taken
                    else:
                        taken.release()
            after = page[-1].id

    def _read(self, parts: list[Part]) -> list[tuple[Any, ...]]:
        return self._locks._database.read(*parts)

    def _state(self, id: int | str) -> RowState | None:
        """The row as it is now; `None` if there is none."""
        found = self._read(self._table.select_row(id))
        return self._table.state(found[0]) if found else None

    def _try_lock(self, id: int | str, values: Mapping[str, Any], token: int | None, take_over: bool) -> "LockedRow":
        self._table.check(values)
        engine = self._locks._running()
        if engine.id_columns.setdefault(self._table.whole_name, self._id) != self._id:
            raise unfit(f"{self.name} is locked by another column than {self._id} in this process")
        row = LockedRow(self, engine, id)
        if not engine.claim(row._claim):
            raise self._held(id, engine.id)
        try:
            # What the caller has read is true until the statement finds otherwise.
            known = None if token is None else RowState(id, None, token)
            for _ in range(ATTEMPTS_MAX):
                found = known or self._state(id)
                known = None
                if found is None:
                    raise ConflictError(f"{self.name} has no row {id}", code="absent")
                if found.holder and not (take_over and _engine.state(self._locks._database, found.holder)[0] == "dead"):
                    raise self._held(id, found.holder)
                if token not in (None, found.key):
                    fields = {"revision": found.key}
                    raise ConflictError(f"{self.name}/{id} was written by others", code="conflict", fields=fields)
                if row._take(found, values):
                    return row
            raise UnavailableError(f"other programs write {self.name}/{id} too often")
        except BaseException:
            if row._is_ours or row._unsettled:
                row._give_back()
            else:
                engine.unclaim(row._claim)
            raise

    def _held(self, id: int | str, holder: str) -> LockHeldError:
        state, note = _engine.state(self._locks._database, holder)
        fields = {"holders": [{"owner": holder, "note": note, "state": state}]}
        about = "" if state == "live" else f", which is {state}"
        # It makes sense to wait for a live process only.
        code = {"live": "held", "dead": "orphaned"}.get(state, state)
        return LockHeldError(f"{self.name}/{id} is held by {note or holder}{about}", code=code, fields=fields)


class LockedRow:
    """A row that this process has locked. `with` releases it. After an exception its columns stay as they are."""

    def __init__(self, rows: Rows, engine: Engine, id: int | str) -> None:
        self._rows, self._engine, self._row_id = rows, engine, id
        self._key = 0
        self._is_ours = False
        # An update that was sent and whose outcome is unknown.
        self._unsettled: RowUpdate | None = None
        self._taken_from: str | None = None

    def __repr__(self) -> str:
        return f"<LockedRow {self._name} token={self.token}>"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: object) -> None:
        try:
            if self._is_ours and not self._unsettled:
                self.release()
        except LockLostError:
            if error is None:
                raise
        except (OutcomeUnknownError, UnavailableError):
            # A thread tries on.
            pass
        finally:
            if self._is_ours or self._unsettled:
                self._give_back()

    @property
    def id(self) -> int | str:
        """The row."""
        return self._row_id

    @property
    def token(self) -> int:
        """The fencing token: the column `atomic_key`, which rises with every write."""
        return self._key

    @property
    def taken_from(self) -> str | None:
        """The `engine_id` of the dead process that had the row. Finish its work, or undo it."""
        return self._taken_from

    @property
    def valid_for(self) -> float:
        """How many seconds no other process can take over the row. Writes to the row need no check: they fail if it is
        lost."""
        return self._engine.alive_for() if self._is_ours else 0.0

    def check(self) -> None:
        """Raises `LockLostError` if the row may be lost. Call it before work outside of the database."""
        if not self.valid_for:
            raise self._loss()

    def write(self, values: Mapping[str, Any]) -> None:
        """Writes columns. Raises `LockLostError` if nothing was written. After `OutcomeUnknownError` call it again: the
        columns are written once."""
        self._change(self._engine.id, values)

    def release(self, values: Mapping[str, Any] | None = None) -> None:
        """Writes columns and unlocks the row, in one statement. Raises errors as `write` does."""
        self._change(None, values or {})

    @property
    def _name(self) -> str:
        return f"{self._rows.name}/{self._row_id}"

    @property
    def _claim(self) -> tuple[str, int | str]:
        return (self._rows._table.whole_name, self._row_id)

    @property
    def _database(self) -> Database:
        return self._rows._locks._database

    def _loss(self) -> LockLostError:
        if self._engine.end or self._is_ours:
            return lost(self._name, self._engine.end or "unreachable")
        return LockLostError(f"the lock {self._name} is lost: it was released, or others have written the row")

    def _take(self, found: RowState, values: Mapping[str, Any]) -> bool:
        """Locks the row if it is still as it was found."""
        self._key = found.key
        if not self._update(found.holder, self._engine.id, values):
            return False
        self._is_ours, self._taken_from = True, found.holder
        if not self._engine.alive_for():
            raise UnavailableError(f"{self._name}: this process has not reached the database in time")
        return True

    def _change(self, new: str | None, values: Mapping[str, Any]) -> None:
        self._rows._table.check(values)
        if self._engine.end == "forked":
            raise self._loss()
        if unsettled := self._unsettled:
            self._record(self._settle(), unsettled)
            if (unsettled.new, unsettled.values) == (new, values):
                # The caller has repeated the call.
                return
        if not self._is_ours:
            raise self._loss()
        update = RowUpdate(self._row_id, self._engine.id, new, self._key, values)
        self._record(self._update(self._engine.id, new, values), update)

    def _record(self, has_happened: bool, update: RowUpdate) -> None:
        self._is_ours = has_happened and update.new is not None
        if not has_happened:
            # A trigger that writes `atomic_key` makes every row look lost, and it would stay locked.
            self._give_back()
            raise self._loss()
        if not self._is_ours:
            self._engine.unclaim(self._claim)

    def _update(self, old: str | None, new: str | None, values: Mapping[str, Any]) -> bool:
        """Updates the row if its key is still the known one. Returns whether it did."""
        # Recorded first: if this thread is interrupted meanwhile, the outcome is unknown, too.
        self._unsettled = update = RowUpdate(self._row_id, old, new, self._key, values)
        try:
            has_happened = self._database.change(*self._rows._table.update(update)) == 1
        except OutcomeUnknownError:
            return self._settle()
        except Exception:
            self._unsettled = None
            raise
        self._unsettled = None
        self._key += has_happened
        return has_happened

    def _settle(self) -> bool:
        """Makes sure that an update whose answer was lost has happened. `False`: the row was lost before."""
        assert self._unsettled
        began, failures = now(), 0
        while True:
            try:
                has_happened = self._repeat(self._unsettled)
                break
            except (OutcomeUnknownError, UnavailableError) as error:
                failures += 1
                pause = _retry.delay(failures, 0.0, _retry.dice())
                if now() + pause >= began + self._rows._locks._retry:
                    raise OutcomeUnknownError(f"{self._name} may have been written: {error}") from error
            except Exception:
                # The database rejects it, so it was not executed, and will not be when a late one arrives.
                self._unsettled = None
                raise
            time.sleep(pause)
        self._unsettled = None
        self._key += has_happened
        return has_happened

    def _repeat(self, update: RowUpdate) -> bool:
        """Repeats an update. It matches only if the first one has not happened, and never will."""
        if self._database.change(*self._rows._table.update(update)) == 1:
            return True
        row = self._rows._state(self._row_id)
        if row is None:
            return False
        if update.new is not None:
            return row.holder == update.new and row.key == update.key + 1
        # It was released, and others may have locked it since. It was lost before only if this engine is dead.
        return _engine.state(self._database, self._engine.id)[0] == "live"

    def _give_back(self) -> None:
        """Makes sure, in the background, that this process neither has the row nor gets it by a late statement."""
        self._is_ours = False
        threading.Thread(target=self._keep_giving_back, name="tenure-row", daemon=True).start()

    def _keep_giving_back(self) -> None:
        failures = 0
        # After its end others recover the row.
        while not self._engine.end:
            try:
                self._try_to_give_back()
                break
            except Exception as error:
                failures += 1
                log.info("the row %s is not released yet: %s", self._name, error)
                time.sleep(_retry.delay(failures, 0.0, _retry.dice()))
        self._engine.unclaim(self._claim)

    def _try_to_give_back(self) -> None:
        # An unfinished write of a held row is completed; an unfinished lock is not wanted any more.
        if self._unsettled and self._unsettled.old == self._engine.id:
            self._settle()
        while row := self._rows._state(self._row_id):
            is_ours = row.holder == self._engine.id
            # If the row is free, a late statement could still lock it, unless another write raises the key.
            late = self._unsettled
            if not is_ours and (late is None or (late.old, late.key) != (row.holder, row.key)):
                return
            update = RowUpdate(self._row_id, row.holder, None if is_ours else row.holder, row.key)
            if self._database.change(*self._rows._table.update(update)) == 1:
                return


def _close_all() -> None:
    """At the end of the program."""
    opened = list(_open_locks)
    for locks in opened:
        locks._stop(0.0)
    # All of them end meanwhile, so this takes no longer than for one.
    for locks in opened:
        locks.close()


def _forked() -> None:
    for locks in list(_open_locks):
        locks._forked()


atexit.register(_close_all)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forked)
