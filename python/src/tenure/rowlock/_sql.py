"""Statements on any SQL database, through any driver with the DB-API 2.0."""

import contextlib
import ctypes
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from types import ModuleType
from typing import Any, TypeVar

from tenure import _process, _retry
from tenure._clock import now
from tenure._problems import forked
from tenure.errors import OutcomeUnknownError, UnavailableError

T = TypeVar("T")
Connect = Callable[[], Any]

# What the five styles of parameters look like.
_MARKS = {"qmark": "?", "format": "%s", "pyformat": "%(v{0})s", "numeric": ":{0}", "named": ":v{0}"}

# All open connections, by their `id`. The finalizers of some drivers and pools roll back or log out, also in a forked
# child. The extra reference keeps Python from finalizing these, even at its exit.
_open: dict[int, Any] = {}
if hasattr(ctypes, "pythonapi"):
    ctypes.pythonapi.Py_IncRef(ctypes.py_object(_open))


class Dialect(Enum):
    """The kinds of databases."""

    MYSQL = "MySQL"
    POSTGRES = "PostgreSQL"
    SQLITE = "SQLite"


# What the statements rely on, whatever the defaults of the database are.
_SESSION = {
    # No dirty reads, a commit starts no transaction and keeps the connection, and nothing is refused or cut short for
    # its size. READ COMMITTED would exclude a binary log of statements.
    Dialect.MYSQL: (
        "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ",
        "SET SESSION completion_type = 'NO_CHAIN', sql_safe_updates = 0, sql_big_selects = 1,"
        " sql_select_limit = 18446744073709551615, max_sort_length = 4096",
    ),
    # A commit waits for the disk and the standbys, and warns if it could not. Names of types come without quotes. None
    # of these makes another client less safe, if a pooler passes the session on.
    Dialect.POSTGRES: (
        "SELECT set_config('synchronous_commit', CASE current_setting('synchronous_commit')"
        " WHEN 'remote_apply' THEN 'remote_apply' ELSE 'on' END, false),"
        " set_config('client_min_messages', 'warning', false), set_config('quote_all_identifiers', 'off', false)",
    ),
    # A rollback journal commits by its deletion, which only this level syncs. macOS needs a full sync.
    Dialect.SQLITE: ("PRAGMA synchronous = EXTRA", "PRAGMA fullfsync = ON"),
}


@dataclass(frozen=True)
class Value:
    """A value in a statement. PostgreSQL converts it to the type `kind`."""

    value: Any
    kind: str


Part = str | Value


def quoted(dialect: Dialect, name: str) -> str:
    """A name."""
    quote = "`" if dialect is Dialect.MYSQL else '"'
    return quote + name.replace(quote, quote * 2) + quote


def quoted_path(dialect: Dialect, path: str) -> str:
    """`schema.table`, with each part quoted."""
    return ".".join(quoted(dialect, part) for part in path.split("."))


def render(dialect: Dialect, mark: str, parts: Sequence[Part]) -> tuple[str, list[Any]]:
    """The text of a statement, and its values. `{0}` in `mark` is the number of the value."""
    text, values = "", []
    # Drivers that look for such marks do so only if there are values.
    has_marks = "%" in mark and any(isinstance(part, Value) for part in parts)
    for part in parts:
        if isinstance(part, str):
            text += part.replace("%", "%%") if has_marks else part
            continue
        values.append(part.value)
        place = mark.format(len(values))
        text += f"CAST({place} AS {part.kind})" if dialect is Dialect.POSTGRES else place
    return text, values


class Database:
    """A database. Each statement is a transaction of its own, on a connection that nothing else uses."""

    def __init__(self, connect: Connect, retry: float) -> None:
        self._connect, self._retry = connect, retry
        self._idle: deque[Any] = deque()
        self._is_closed, self._process = False, _process.current()
        self._dialect: Dialect | None = None

    @property
    def dialect(self) -> Dialect:
        """Its kind. Connects."""
        # Before Python 3.12 `cached_property` has a mutex, which a child can inherit locked.
        if self._dialect is None:
            self._dialect = self._repeat(_dialect, UnavailableError)
        return self._dialect

    def change(self, *parts: Part) -> int:
        """Executes a change, and returns the number of rows. Repeats it while the database rejects it for now.

        Raises `OutcomeUnknownError` if the answer was lost.
        """
        execute = self._executor(parts)
        return int(self._repeat(lambda connection: execute(connection).rowcount, OutcomeUnknownError))

    def change_at_least_once(self, *parts: Part) -> int:
        """Executes a change that does no harm twice. Repeats it also if the answer was lost."""
        execute = self._executor(parts)
        return int(self._repeat(lambda connection: execute(connection).rowcount, UnavailableError))

    def read(self, *parts: Part) -> list[tuple[Any, ...]]:
        """Reads rows."""
        execute = self._executor(parts)
        rows = self._repeat(lambda connection: execute(connection).fetchall(), UnavailableError)
        return [_values(row) for row in rows]

    def close(self) -> None:
        """Closes all connections, those in use after their statement."""
        self._is_closed = True
        # Another thread can take the last one.
        with contextlib.suppress(IndexError):
            while True:
                _close(self._idle.pop())

    def is_inherited(self) -> bool:
        """Whether it belongs to the process that this one was forked from."""
        return self._process is not _process.current()

    def _executor(self, parts: Sequence[Part]) -> Callable[[Any], Any]:
        dialect = self.dialect

        def execute(connection: Any) -> Any:
            style = _driver(connection).paramstyle
            text, values = render(dialect, _MARKS[style], parts)
            cursor = connection.cursor()
            if not values:
                cursor.execute(text)
            elif style in ("pyformat", "named"):
                cursor.execute(text, {f"v{number}": value for number, value in enumerate(values, 1)})
            else:
                cursor.execute(text, values)
            return cursor

        return execute

    def _repeat(self, act: Callable[[Any], T], lost: type[OutcomeUnknownError | UnavailableError]) -> T:
        """Runs a transaction, again while it is certain that nothing was executed."""
        began, failures = now(), 0
        while True:
            try:
                return self._run(act, lost)
            except UnavailableError:
                failures += 1
                pause = _retry.delay(failures, 0.0, _retry.jitter())
                if now() + pause >= began + self._retry:
                    raise
            time.sleep(pause)

    def _run(self, act: Callable[[Any], T], lost: type[OutcomeUnknownError | UnavailableError]) -> T:
        connection, is_new = self._take()
        driver = _driver(connection)
        try:
            if is_new:
                _set_up_session(connection)
            with _notices(connection) as notices:
                found = act(connection)
                if not getattr(_inner(connection), "autocommit", False):
                    notices.clear()
                connection.commit()
            # PostgreSQL reports a cancelled wait for a synchronous standby only by a warning.
            if notices:
                raise lost(f"the commit may not be replicated: {notices[-1]}")
        except BaseException as error:
            is_open = _roll_back(connection, driver)
            _close(connection)
            if isinstance(error, driver.Error) and not is_open:
                raise lost(f"the database gave no answer: {error}") from error
            if isinstance(error, driver.OperationalError):
                raise UnavailableError(
                    f"the database rejects the statement for now, so try again later: {error}"
                ) from error
            raise
        if _is_sqlite(driver):
            # It belongs to this thread, and the next one is opened in no time.
            _close(connection)
        else:
            self._idle.append(connection)
            if self._is_closed:
                self.close()
        return found

    def _take(self) -> tuple[Any, bool]:
        """A connection, and whether it is new."""
        if self.is_inherited():
            raise forked()
        try:
            return self._idle.pop(), False
        except IndexError:
            pass
        try:
            connection = _connect(self._connect)
        except Exception as error:
            if isinstance(error, OSError) or _find_driver(type(error)):
                raise UnavailableError(f"cannot connect to the database: {error}") from error
            raise
        _open[id(connection)] = connection
        return connection, True


def _connect(connect: Connect) -> Any:
    """A new connection. The pool of a SQLAlchemy engine can contain those of a parent process, so it is not used."""
    pool = getattr(getattr(connect, "__self__", None), "pool", None)
    is_engine = getattr(connect, "__name__", "") == "raw_connection"
    # An empty pool with the same settings and listeners.
    pooled = pool.recreate().connect() if is_engine and pool is not None else connect()
    if not hasattr(pooled, "detach"):
        return pooled
    # It must not return to a pool with the settings of its session.
    connection = pooled.driver_connection
    pooled.detach()
    return connection


def _set_up_session(connection: Any) -> None:
    dialect, cursor = _dialect(connection), connection.cursor()
    statements: Sequence[str] = _SESSION[dialect]
    if dialect is Dialect.SQLITE and getattr(connection, "in_transaction", False):
        # With `autocommit=False` a transaction is always open, and SQLite refuses the settings inside one.
        statements = ("COMMIT", *statements, "BEGIN")
    for statement in statements:
        cursor.execute(statement)
    if dialect is Dialect.MYSQL:
        cursor.execute("SHOW VARIABLES LIKE 'wsrep_on'")
        if any(_values(row)[1] == "ON" for row in cursor.fetchall()):
            # In a Galera cluster, reads and the conditions of updates wait for the commits of other nodes.
            cursor.execute("SET SESSION wsrep_sync_wait = 3")


def _close(connection: Any) -> None:
    _open.pop(id(connection), None)
    connection.close()


@contextlib.contextmanager
def _notices(connection: Any) -> Iterator[list[object]]:
    """Collects what PostgreSQL reports beside results. psycopg calls a handler; psycopg2 and pg8000 have a list."""
    inner = _inner(connection)
    notices: list[object] = getattr(inner, "notices", [])
    notices.clear()

    def add(notice: Any) -> None:
        if notice.severity_nonlocalized == "WARNING":
            notices.append(notice.message_primary)

    with contextlib.ExitStack() as stack:
        if hasattr(inner, "add_notice_handler"):
            inner.add_notice_handler(add)
            stack.callback(inner.remove_notice_handler, add)
        yield notices


def _inner(connection: Any) -> Any:
    """Connections of SQLAlchemy's pools contain the one of the driver."""
    return getattr(connection, "driver_connection", None) or connection


def _driver(connection: Any) -> ModuleType:
    """The module of the driver, with its errors and its `paramstyle`."""
    if driver := _find_driver(type(_inner(connection))):
        return driver
    raise TypeError(f"connect must return a connection of the DB-API 2.0, not {type(connection).__name__}")


def _find_driver(kind: type) -> ModuleType | None:
    for base in kind.__mro__:
        name = base.__module__
        while name:
            module = sys.modules.get(name)
            if hasattr(module, "paramstyle"):
                return module
            name = name.rpartition(".")[0]
    return None


def _roll_back(connection: Any, driver: ModuleType) -> bool:
    """Whether the connection still works. Then the database has rejected the statement, and executed nothing."""
    try:
        connection.rollback()
    except driver.Error:
        return False
    return True


def _is_sqlite(driver: ModuleType) -> bool:
    return hasattr(driver, "sqlite_version")


def _dialect(connection: Any) -> Dialect:
    if _is_sqlite(_driver(connection)):
        return Dialect.SQLITE
    cursor = connection.cursor()
    cursor.execute("SELECT version()")
    version = str(_values(cursor.fetchone())[0])
    return Dialect.POSTGRES if version.startswith("PostgreSQL") else Dialect.MYSQL


def _values(row: Any) -> tuple[Any, ...]:
    """The values of a row, also if the connection makes dictionaries."""
    return tuple(row.values() if isinstance(row, Mapping) else row)
