"""Locks on the rows of your own table, in PostgreSQL, MariaDB, MySQL or SQLite. They need no server.

    from tenure.rowlock import RowLocks

    resources = RowLocks(lambda: psycopg.connect("dbname=heat")).table("resource")
    with resources.lock(42, {"status": "IN_PROGRESS"}, wait=30) as row:
        ...
        row.release({"status": "COMPLETE"})

`tenure rowlock migrate` prepares the table. The `UPDATE` that locks a row also writes its columns. Programs in Rust and
in Python exclude each other.
"""

import contextlib
import dis
import logging
import math
import sys
import time
import weakref
from collections.abc import Iterator, Mapping
from functools import partial
from numbers import Integral
from types import FrameType
from typing import TYPE_CHECKING, Any, NoReturn
from uuid import UUID

from tenure import _arguments, _exit, _retry, _with
from tenure._arguments import Duration
from tenure._clock import now
from tenure._process import PerProcess
from tenure.errors import ConflictError, LockHeldError, LockLostError
from tenure.rowlock import _background, _engine
from tenure.rowlock._hold import Hold, Request
from tenure.rowlock._local import Local, Settings
from tenure.rowlock._sql import Connect
from tenure.rowlock._table import RowState, RowTable

if TYPE_CHECKING:
    from typing_extensions import Self

__all__ = ["LockedRow", "RowLocks", "Rows"]

log = logging.getLogger("tenure")

# Delay between two attempts to lock a row that others have. It grows from the first to the second.
POLL_DELAY_MIN = 0.01
POLL_DELAY_MAX = 1.0
# The largest BIGINT.
TOKEN_MAX = 2**63 - 1


class RowLocks:
    """The rows of one database. Make one for a program: it connects when it is first used.

    `connect`: a function that returns a new connection of any driver with the DB-API 2.0, such as `raw_connection` of
    SQLAlchemy's engines. It is called on other threads. `ttl`: when this process dies, others can take over its rows
    after so long. `note`: what others see. While the database cannot be reached, statements are repeated for `retry`.
    """

    def __init__(
        self, connect: Connect, *, ttl: Duration = 15.0, note: str | None = None, retry: Duration = 10.0
    ) -> None:
        if not callable(connect):
            raise TypeError(f"connect must be a function that returns a connection, not {type(connect).__name__}")
        retry = _arguments.seconds(retry, "retry", most=math.inf)
        self.__setstate__(Settings(connect, _arguments.ttl(ttl, "ttl"), _note(note), retry))

    def __getstate__(self) -> Settings:
        return self._settings

    def __setstate__(self, settings: Settings) -> None:
        self._settings, self._is_closed = settings, False
        self._locals = PerProcess(partial(Local, settings))
        # If nothing refers to this object any more, its heartbeats end.
        weakref.finalize(self, _close_dropped, self._locals).atexit = False

    def __enter__(self) -> "Self":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def engine_id(self) -> str:
        """What the column `engine_id` has while this process holds a row."""
        return _background.call(self._local().engine).id

    def table(self, name: str, id: str = "id") -> "Rows":
        """A table, whose rows are identified by the column `id`."""
        return Rows(self, _identifier(name, "name"), _identifier(id, "id"))

    def close(self) -> None:
        """Ends the heartbeats. Others can take over what is still locked. Happens at the end of the program, too."""
        self._is_closed = True
        self._local().close().wait(_exit.CLOSE_MAX)

    def _local(self) -> Local:
        local = self._locals.get()
        if self._is_closed:
            # Also in a child that was forked afterwards.
            local.is_closed = True
        return local


class Rows:
    """The rows of a table; see `RowLocks.table`."""

    def __init__(self, locks: RowLocks, name: str, id: str) -> None:
        self._locks, self.name, self._id = locks, name, id

    def lock(
        self,
        id: object,
        values: Mapping[str, Any] | None = None,
        *,
        wait: Duration | None = 0.0,
        token: int | None = None,
        take_over: bool = False,
    ) -> "LockedRow":
        """Locks a row, and writes these columns in the same statement.

        Raises `LockHeldError` if another process still has it after `wait`; `None` waits without limit.
        `token`: only if the column `atomic_key` still has this value; otherwise, or if there is no such row, raises
        `ConflictError`. `take_over`: also if a dead process has it; its work is as it was left.
        """
        row_id, seconds, request = _id(id), _arguments.time_left(wait), _request(values, token, take_over)
        until = math.inf if seconds is None else now() + seconds
        is_for_with = _is_followed_by_with(sys._getframe().f_back)
        delay = POLL_DELAY_MIN
        while True:
            try:
                return self._try_lock(row_id, request, is_for_with)
            except LockHeldError as error:
                left = until - now()
                if left <= 0 or error.code != "held":
                    raise
            time.sleep(min(delay * (0.75 + _retry.jitter() / 2), left))
            delay = min(delay * 1.5, POLL_DELAY_MAX)

    def claim(self) -> "Iterator[LockedRow]":
        """Takes over the rows of dead processes, one after the other. Enter each with `with`."""
        after: int | str | None = None
        while page := _background.call(partial(self._read_held, after)):
            # Read after the rows: a dead engine never comes back, so they are not its own any more.
            dead = _background.call(partial(_engine.dead, self._locks._local().database))
            for row in page:
                if row.holder not in dead:
                    continue
                with contextlib.suppress(LockHeldError, ConflictError):
                    taken = self.lock(row.id, take_over=True)
                    if taken.taken_from:
                        yield taken
                    else:
                        taken.release()
            after = page[-1].id

    def _table(self, local: Local) -> RowTable:
        key = (self.name, self._id)
        if key not in local.tables:
            local.tables[key] = _background.call(partial(RowTable.find, local.database, *key))
        return local.tables[key]

    def _read_held(self, after: int | str | None) -> list[RowState]:
        local = self._locks._local()
        table = self._table(local)
        return [table.state(row) for row in local.database.read(*table.select_held(after))]

    def _try_lock(self, id: object, request: Request, is_for_with: bool) -> "LockedRow":
        local = self._locks._local()
        table = self._table(local)
        hold = Hold(local, table, table.id_value(id))
        try:
            # Not in a variable: a traceback would keep the row, and only its end tells that no `with` has got it.
            return LockedRow(self, hold)._take(request, is_for_with)
        except BaseException:
            hold.abandon()
            raise


class LockedRow:
    """A row that this process has locked. `with` releases it. After an exception its columns stay as they are."""

    def __init__(self, rows: Rows, hold: Hold) -> None:
        # `rows` keeps the heartbeats going.
        self._rows, self._hold = rows, hold

    def __repr__(self) -> str:
        return f"<LockedRow {self._hold.name} token={self.token}>"

    def __reduce__(self) -> NoReturn:
        raise TypeError(f"the locked row {self._hold.name} belongs to this process: pass its id, and lock it there")

    def __enter__(self) -> "Self":
        try:
            _with.begin(self).watch(self._hold.abandon)
            self._hold.confirm()
            return self
        except BaseException:
            self._hold.abandon()
            raise

    @_with.exit_method
    def __exit__(self, block: _with.Block, _kind: object, error: BaseException | None, _: object, /) -> None:
        try:
            self._hold.end()
            block.end()
        except BaseException as failure:
            self._hold.abandon()
            block.end()
            if error is None or not isinstance(failure, LockLostError):
                raise

    @property
    def id(self) -> int | str:
        """The row."""
        return self._hold.id

    @property
    def token(self) -> int:
        """The fencing token: the column `atomic_key`, which rises with every write."""
        return self._hold.key

    @property
    def taken_from(self) -> str | None:
        """The `engine_id` of the dead process that had the row. Finish its work, or undo it."""
        return self._hold.taken_from

    @property
    def valid_for(self) -> float:
        """How many seconds no other process can take over the row. Writes to the row need no check: they fail if it is
        lost."""
        return self._hold.valid_for()

    def check(self) -> None:
        """Raises `LockLostError` if the row may be lost. Call it before work outside of the database."""
        if not self.valid_for:
            raise self._hold.loss()

    def write(self, values: Mapping[str, Any]) -> None:
        """Writes columns. Raises `LockLostError` if nothing was written. After `OutcomeUnknownError` call it again: the
        columns are written once."""
        self._hold.write(_values(values))

    def release(self, values: Mapping[str, Any] | None = None) -> None:
        """Writes columns and unlocks the row, in one statement. Raises errors as `write` does."""
        self._hold.release({} if values is None else _values(values))

    def _take(self, request: Request, is_for_with: bool) -> "Self":
        hold = self._hold
        dropped = Hold.abandon if is_for_with else _warn_of_dropped
        hold.watcher = weakref.ref(self, lambda _: dropped(hold))
        hold.take(request)
        return self


def _warn_of_dropped(hold: Hold) -> None:
    if hold.valid_for():
        log.warning("the row %s stays locked: it was dropped without `with` or `release`", hold.name)


def _close_dropped(locals_: PerProcess[Local]) -> None:
    if (local := locals_.existing()) and not local.is_closed:
        local.close()


def _is_followed_by_with(caller: FrameType | None) -> bool:
    """Whether the result of the present call goes straight into a `with` statement.

    An exception can arrive before that statement has called anything. The row is then dropped just as by a caller that
    forgets it, and only the caller's next instructions tell the two apart.
    """
    if caller is None:
        return False
    following = caller.f_code.co_code[caller.f_lasti + 2 :: 2]
    # Python 3.14 begins the statement with `COPY`.
    names = (dis.opname[code] for code in following if dis.opname[code] not in ("CACHE", "COPY", "EXTENDED_ARG"))
    return next(names, "") in ("SETUP_WITH", "BEFORE_WITH", "LOAD_SPECIAL")


def _request(values: object, token: object, take_over: object) -> Request:
    if not isinstance(take_over, int | None):
        raise TypeError(f"take_over must be True or False, not {type(take_over).__name__}")
    key = None if token is None else _arguments.count(token, "token", 0, TOKEN_MAX)
    return Request({} if values is None else _values(values), key, bool(take_over))


def _values(values: object) -> dict[str, Any]:
    if not isinstance(values, Mapping):
        raise TypeError(f"values must be a dictionary of columns, not {type(values).__name__}")
    # A copy, because the statement can outlast the call.
    return dict(values)


def _id(id: object) -> object:
    if isinstance(id, bool) or not isinstance(id, str | UUID | Integral):
        raise TypeError(f"id must be a whole number, a string or a UUID, not {type(id).__name__}")
    return id


def _identifier(value: object, argument: str) -> str:
    return _arguments.name(_arguments.string(value, argument), argument)


def _note(note: object) -> str | None:
    if note is None:
        return None
    text = _arguments.string(note, "note")
    if "\0" in text:
        raise _arguments.invalid("note must not contain a null character")
    return text
