"""Locks on the rows of a table, in each kind of database."""

import contextlib
import functools
import importlib
import itertools
import json
import os
import re
import signal
import sqlite3
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import sqlalchemy
from conftest import PROGRAM, SOON, eventually
from harness.databases import MariaDb, Postgres

import tenure
from tenure.rowlock import RowLocks, _engine
from tenure.rowlock._sql import Database, Dialect, render
from tenure.rowlock._sql import _driver as driver_of
from tenure.rowlock._table import RowTable, RowUpdate

CRATE = Path(__file__).parents[2] / "crates/rowlock/src"
# With `--dist=loadgroup`, one process runs all tests of a group, so that each database starts once.
DATABASES = [pytest.param(name, marks=pytest.mark.xdist_group(name)) for name in ("SQLite", "PostgreSQL", "MariaDB")]
SQLALCHEMY = {"sqlite3": "sqlite", "psycopg": "postgresql+psycopg", "pymysql": "mysql+pymysql"}


class Sqlite:
    """A file, with the interface of the database servers."""

    driver = "sqlite3"

    def __init__(self, file: Path) -> None:
        self.url = f"sqlite:{file}"
        self.arguments = {"database": str(file)}
        sqlite3.connect(file).close()


class Heat:
    """A database with a table of resources."""

    def __init__(self, database: Sqlite | Postgres | MariaDb) -> None:
        self.url, self.driver, self.arguments = database.url, database.driver, database.arguments
        self.module = importlib.import_module(self.driver)
        self.change("CREATE TABLE resource (id INTEGER PRIMARY KEY, status VARCHAR(20), work INTEGER)")
        self.tenure("migrate", "--table", "resource", "--id", "id", "--apply")

    def connect(self) -> Any:
        return self.module.connect(**self.arguments)

    def tenure(self, *arguments: str) -> Any:
        """Runs `tenure rowlock`."""
        command = [PROGRAM, "rowlock", "--json", *arguments]
        variables = {"HOME": os.devnull, "TENURE_URL": self.url}
        done = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    def change(self, *statements: str) -> None:
        with contextlib.closing(self.connect()) as connection:
            for statement in statements:
                connection.cursor().execute(statement)
            connection.commit()

    def read(self, query: str) -> list[tuple[Any, ...]]:
        with contextlib.closing(self.connect()) as connection:
            cursor = connection.cursor()
            cursor.execute(query)
            return [tuple(row) for row in cursor.fetchall()]

    def row(self) -> tuple[Any, ...]:
        """Status, holder and key."""
        return self.read("SELECT status, engine_id, atomic_key FROM resource WHERE id = 42")[0]


@pytest.fixture(scope="module", params=DATABASES)
def database(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Heat]:
    with contextlib.ExitStack() as cleanup:
        if request.param == "SQLite":
            yield Heat(Sqlite(tmp_path_factory.mktemp("heat") / "heat.db"))
        else:
            yield Heat(Postgres(cleanup, "--fsync=off") if request.param == "PostgreSQL" else MariaDb(cleanup))


@pytest.fixture
def heat(database: Heat) -> Heat:
    rows = "INSERT INTO resource (id, status, work) VALUES (17, 'COMPLETE', 0), (42, 'COMPLETE', 0)"
    database.change("DELETE FROM resource", "DELETE FROM tenure_engines", rows)
    return database


@pytest.fixture
def locks(heat: Heat) -> Iterator[RowLocks]:
    with RowLocks(heat.connect, note="first", ttl=5) as locks:
        yield locks


@pytest.fixture
def others(heat: Heat) -> Iterator[RowLocks]:
    """Another engine, as in another process."""
    with RowLocks(heat.connect, note="second", ttl=5) as locks:
        yield locks


def test_row_is_locked_and_written_by_one_statement(heat: Heat, locks: RowLocks) -> None:
    with locks.table("resource").lock(42, {"status": "IN_PROGRESS"}) as row:
        assert heat.row() == ("IN_PROGRESS", locks.engine_id, 1)
        assert (row.token, row.taken_from) == (1, None)
        assert 4 < row.valid_for < 5
        row.check()
        row.write({"status": "HALF"})
        assert heat.row() == ("HALF", locks.engine_id, 2)
        row.release({"status": "COMPLETE"})
    assert heat.row() == ("COMPLETE", None, 3)
    assert row.valid_for == 0
    with pytest.raises(tenure.LockLostError):
        row.write({"status": "LATE"})


def test_error_releases_the_row_and_keeps_its_columns(heat: Heat, locks: RowLocks) -> None:
    def work() -> None:
        with locks.table("resource").lock(42, {"status": "IN_PROGRESS"}):
            raise KeyError("mine")

    with pytest.raises(KeyError, match="mine"):
        work()
    assert heat.row() == ("IN_PROGRESS", None, 2)


def test_locked_row_names_its_holder(locks: RowLocks, others: RowLocks) -> None:
    with locks.table("resource").lock(42):
        with pytest.raises(tenure.LockHeldError, match="resource/42 is held by first") as caught:
            others.table("resource").lock(42, wait=0.1)
        assert caught.value.holders == [{"owner": locks.engine_id, "note": "first", "state": "live"}]
        # Threads have the same id in the database.
        with pytest.raises(tenure.LockHeldError):
            locks.table("resource").lock(42)
        others.table("resource").lock(17).release()


def test_waiter_gets_the_row(locks: RowLocks, others: RowLocks, monkeypatch: pytest.MonkeyPatch) -> None:
    first = locks.table("resource").lock(42)
    # In place of the delay after the first attempt.
    monkeypatch.setattr("tenure.rowlock.time", SimpleNamespace(sleep=lambda _: first.release()))
    with others.table("resource").lock(42, wait=SOON) as second:
        assert second.token == first.token + 1


def test_row_is_locked_only_as_it_was_read(heat: Heat, locks: RowLocks) -> None:
    resources = locks.table("resource")
    resources.lock(42, token=0).release()
    with pytest.raises(tenure.ConflictError) as caught:
        resources.lock(42, token=0)
    assert caught.value.revision == 2
    assert heat.row()[1] is None
    with pytest.raises(tenure.ConflictError) as caught:
        resources.lock(43)
    assert caught.value.code == "absent"


def test_threads_and_processes_exclude_each_other(heat: Heat, locks: RowLocks, others: RowLocks) -> None:
    rounds = 15
    errors: list[Exception] = []

    def work(engine: RowLocks) -> None:
        try:
            for _ in range(rounds):
                with engine.table("resource").lock(42, wait=SOON) as row:
                    row.release({"work": heat.read("SELECT work FROM resource WHERE id = 42")[0][0] + 1})
        except Exception as error:
            errors.append(error)

    threads = [threading.Thread(target=work, args=(engine,)) for engine in (locks, others) * 2]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert errors == []
    assert heat.read("SELECT work, atomic_key FROM resource WHERE id = 42") == [(4 * rounds, 8 * rounds)]


class FaultyConnection:
    """Loses the answer to one commit, which was executed or not."""

    def __init__(self, inner: Any, commits: Iterator[int], lost: int, is_executed: bool) -> None:
        self.driver_connection, self._commits, self._lost, self._is_executed = inner, commits, lost, is_executed
        self._error: Exception | None = None

    def __getattr__(self, name: str) -> Any:
        return getattr(self.driver_connection, name)

    def commit(self) -> None:
        if next(self._commits) != self._lost:
            self.driver_connection.commit()
            return
        (self.driver_connection.commit if self._is_executed else self.driver_connection.rollback)()
        self._error = driver_of(self).OperationalError("the connection is lost")
        raise self._error

    def rollback(self) -> None:
        if self._error:
            raise self._error
        self.driver_connection.rollback()


@pytest.mark.parametrize("is_executed", [True, False])
def test_lost_answer_changes_nothing(heat: Heat, is_executed: bool) -> None:
    def work(commits: Iterator[int], lost: int) -> None:
        heat.change("UPDATE resource SET atomic_key = NULL")
        connect = functools.partial(FaultyConnection, commits=commits, lost=lost, is_executed=is_executed)
        with RowLocks(lambda: connect(heat.connect())) as locks:
            with locks.table("resource").lock(42, {"status": "IN_PROGRESS"}) as row:
                row.write({"status": "HALF"})
                row.release({"status": "COMPLETE"})
            assert heat.row() == ("COMPLETE", None, 3), lost

    commits = itertools.count()
    work(commits, -1)
    number = next(commits)
    assert number > 8
    for lost in range(number):
        work(itertools.count(), lost)


def test_lost_answer_to_the_release_of_a_row_that_others_have_written_leaves_it_free(heat: Heat) -> None:
    """Heat raises the key of a locked row when it writes metadata."""
    lost: list[int] = []
    commits = iter(lambda: lost.pop() if lost else 0, None)
    with RowLocks(lambda: FaultyConnection(heat.connect(), commits, lost=1, is_executed=False), ttl="1h") as locks:
        row = locks.table("resource").lock(42, {"status": "IN_PROGRESS"})
        heat.change("UPDATE resource SET atomic_key = atomic_key + 1")
        lost.append(1)
        with pytest.raises(tenure.LockLostError):
            row.release({"status": "COMPLETE"})
        eventually(lambda: heat.row()[:2] == ("IN_PROGRESS", None))


def test_write_whose_answer_was_lost_is_followed_by_a_commit_that_changes_a_row(heat: Heat) -> None:
    """Only such a commit makes InnoDB sync the earlier one."""
    lost: list[int] = []
    commits = iter(lambda: lost.pop() if lost else 0, None)
    with RowLocks(lambda: FaultyConnection(heat.connect(), commits, lost=1, is_executed=True), ttl="1h") as locks:
        row = locks.table("resource").lock(42)
        lost.append(1)
        row.release()
        assert heat.read("SELECT beat FROM tenure_engines") == [(1,)]


def test_death_that_a_crash_undoes_frees_no_row(heat: Heat, others: RowLocks, monkeypatch: pytest.MonkeyPatch) -> None:
    heat.change(
        "INSERT INTO tenure_engines VALUES ('paused', 0, 3600000, 'dead', '', 0, 9999999999)",
        "UPDATE resource SET engine_id = 'paused'",
    )
    read_state = _engine.state

    def read_state_and_crash(database: Database, id: str) -> tuple[str, str]:
        found = read_state(database, id)
        heat.change("UPDATE tenure_engines SET state = 'live'")
        return found

    monkeypatch.setattr(_engine, "state", read_state_and_crash)
    with pytest.raises(tenure.LockHeldError):
        others.table("resource").lock(42, take_over=True)


# A setting, a query, and what row locks need it to return.
UNFIT_SESSIONS = {
    "sqlite3": ("PRAGMA synchronous = OFF", "PRAGMA synchronous", (3,)),
    "psycopg": (
        "SET synchronous_commit = off; SET client_min_messages = error; SET quote_all_identifiers = on",
        "SELECT current_setting('synchronous_commit'), current_setting('client_min_messages'), 'uuid'::regtype::text",
        ("on", "warning", "uuid"),
    ),
    "pymysql": (
        "SET completion_type = 'RELEASE', sql_safe_updates = 1, sql_select_limit = 1, max_join_size = 1",
        "SELECT @@completion_type, @@sql_safe_updates",
        ("NO_CHAIN", 0),
    ),
}


def test_defaults_of_the_session_do_not_matter(heat: Heat) -> None:
    setting, query, needed = UNFIT_SESSIONS[heat.driver]

    def connect() -> Any:
        connection = heat.connect()
        connection.cursor().execute(setting)
        return connection

    with RowLocks(connect, retry=0) as locks, locks.table("resource").lock(42, {"status": "MINE"}):
        assert locks._local().database.read(query) == [needed]


@pytest.mark.parametrize("has_autocommit", [False, True])
def test_connections_that_the_server_has_closed_are_replaced(heat: Heat, has_autocommit: bool) -> None:
    autocommit = {"isolation_level": None} if heat.driver == "sqlite3" else {"autocommit": True}
    arguments = {**heat.arguments, **(autocommit if has_autocommit else {})}
    with RowLocks(lambda: heat.module.connect(**arguments)) as locks, locks.table("resource").lock(42):
        if heat.driver == "psycopg":
            all_others = "usename = 'tenure' AND pid <> pg_backend_pid()"
            heat.read(f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE {all_others}")
        if heat.driver == "pymysql":
            all_others = "user = 'root' AND id <> CONNECTION_ID()"
            for (connection,) in heat.read(f"SELECT id FROM information_schema.processlist WHERE {all_others}"):
                heat.change(f"KILL {connection}")
    assert heat.row()[1:] == (None, 2)


# Locks a row, says so, and waits for a line before it writes.
HOLDER = """
import sys, {module}
from tenure.errors import LockLostError
from tenure.rowlock import RowLocks
locks = RowLocks(lambda: {module}.connect(**{arguments}), ttl=1, note="holder")
row = locks.table("resource").lock(42, {{"status": "HELD"}})
print("locked", flush=True)
sys.stdin.readline()
try:
    row.release({{"status": "LATE"}})
except LockLostError as error:
    print(error.reason, flush=True)
"""


@pytest.fixture
def holder(heat: Heat) -> Iterator[subprocess.Popen[str]]:
    """Another process, which has locked the row."""
    script = HOLDER.format(module=heat.driver, arguments=heat.arguments)
    process = subprocess.Popen([sys.executable, "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    assert process.stdout
    assert process.stdout.readline() == "locked\n"
    yield process
    process.kill()
    process.communicate()


def test_row_of_a_dead_process_is_taken_over(heat: Heat, others: RowLocks, holder: subprocess.Popen[str]) -> None:
    resources, dead = others.table("resource"), heat.row()[1]
    assert list(resources.claim()) == []
    holder.kill()
    with pytest.raises(tenure.LockHeldError, match="held by holder, which is dead") as caught:
        resources.lock(42, wait=SOON)
    assert caught.value.code == "orphaned"
    [row] = resources.claim()
    with row:
        assert (row.id, row.taken_from) == (42, dead)
        assert heat.row() == ("HELD", others.engine_id, 2)
    assert list(resources.claim()) == []


def test_rows_of_a_process_that_ends_are_taken_over_at_once(heat: Heat, others: RowLocks) -> None:
    script = HOLDER.format(module=heat.driver, arguments=heat.arguments).replace("ttl=1", "ttl=3600")
    subprocess.run([sys.executable, "-c", script.partition("sys.stdin")[0]], check=True)
    [row] = others.table("resource").claim()
    row.release()


def test_process_that_was_suspended_cannot_write(heat: Heat, others: RowLocks, holder: subprocess.Popen[str]) -> None:
    holder.send_signal(signal.SIGSTOP)
    with others.table("resource").lock(42, {"status": "MINE"}, wait=SOON, take_over=True):
        holder.send_signal(signal.SIGCONT)
        assert holder.communicate("\n", SOON)[0] in ("expired\n", "unknown\n")
        assert heat.row()[:2] == ("MINE", others.engine_id)


def test_rust_and_python_see_the_same_locks(heat: Heat, others: RowLocks, holder: subprocess.Popen[str]) -> None:
    [listed] = heat.tenure("ls")
    assert (listed["id"], listed["state"]) == ("42", "live")
    assert heat.tenure("recover")["freed"] == []
    with pytest.raises(tenure.LockHeldError):
        others.table("resource").lock(42)
    holder.kill()
    [freed] = heat.tenure("recover")["freed"]
    assert freed["id"] == "42"
    others.table("resource").lock(42, token=2).release()


# Forks while it holds a row. The child ends normally, so that its handlers and finalizers run.
POOL = """
import os, sqlalchemy, {module}

pool = sqlalchemy.create_engine("{kind}://", creator=lambda: {module}.connect(**{arguments}))
sqlalchemy.event.listen(pool, "connect", lambda _, record: record.info.update(owner=os.getpid()))
sqlalchemy.event.listen(pool, "checkout", lambda _, record, __: record.info["owner"] == os.getpid() or print("pooled"))
pool.raw_connection().close()
"""
FORKING = """
import atexit, gc, os, sys, {module}
from forks import fork_from_c
from tenure.errors import LockHeldError, LockLostError
from tenure.rowlock import RowLocks

class Connection:
    '''Reports each use in another process. As with some drivers, its finalizer is a use.'''
    def __init__(self):
        self.inner, self.owner = {module}.connect(**{arguments}), os.getpid()
    def __getattr__(self, name):
        self.__del__()
        return self.inner if name == "driver_connection" else getattr(self.inner, name)
    def __del__(self, getpid=os.getpid, write=os.write):
        if getpid() != self.owner:
            write(1, b"a connection of the parent was used")

locks = RowLocks({connect}, ttl=3600)
# There is a connection and no engine yet, so no thread keeps the connection from the exit of this child.
list(locks.table("resource").claim())
if not {fork}():
    sys.exit()
assert os.wait()[1] == 0
row, parent = locks.table("resource").lock(42), locks.engine_id
if not {fork}():
    assert row.valid_for == 0
    for use in (row.check, row.release, row.__enter__):
        try:
            use()
        except LockLostError as error:
            print(error.reason)
    try:
        locks.table("resource").lock(42)
    except LockHeldError:
        print("held")
    locks.table("resource").lock(17).release()
    assert locks.engine_id != parent
    del row, locks
    gc.collect()
    if {fork} is fork_from_c:
        # Python 3.14 can crash while it finalizes such a child, which has the states of its parent's threads.
        atexit._run_exitfuncs()
        sys.stdout.flush()
        os._exit(0)
    sys.exit()
assert os.wait()[1] == 0
with row:
    row.write({{"status": "MINE"}})
    assert locks.engine_id == parent
"""


@pytest.mark.parametrize("fork", ["os.fork", "fork_from_c"])
@pytest.mark.parametrize("connect", ["Connection", "pool.raw_connection"])
def test_forked_process_uses_nothing_of_its_parent(heat: Heat, fork: str, connect: str) -> None:
    kind = SQLALCHEMY[heat.driver]
    code = FORKING if connect == "Connection" else POOL + FORKING
    script = code.format(module=heat.driver, arguments=heat.arguments, kind=kind, fork=fork, connect=connect)
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", script]
    done = subprocess.run(command, capture_output=True, text=True, timeout=SOON, check=False)
    assert (done.stdout.split(), done.stderr) == (["forked", "forked", "forked", "held"], "")
    assert heat.row() == ("MINE", None, 3)


def test_ids_are_compared_exactly(heat: Heat, locks: RowLocks) -> None:
    heat.change("CREATE TABLE named (id VARCHAR(36) PRIMARY KEY, engine_id VARCHAR(36), atomic_key BIGINT)")
    heat.change("INSERT INTO named (id) VALUES ('42abc'), ('%s')")
    named = locks.table("named")
    for absent in (42, "42ABC", "42"):
        with pytest.raises(tenure.ConflictError):
            named.lock(absent)
    for present in ("42abc", "%s"):
        with named.lock(present) as row:
            assert row.token == 1
    heat.change("DROP TABLE named")


def test_mistakes_are_reported(heat: Heat, locks: RowLocks) -> None:
    heat.change("CREATE TABLE bare (id INTEGER PRIMARY KEY)")
    for table, column, text in (
        ("nowhere", "id", "no table nowhere"),
        ("bare", "id", "no column engine_id: run `tenure rowlock migrate`"),
        ("resource", "identity", "no column identity"),
        ("resource", "status", "not unique"),
    ):
        with pytest.raises(tenure.RequestError, match=text):
            locks.table(table, column).lock(42)
    heat.change("DROP TABLE bare")
    resources = locks.table("resource")
    for values in ({"engine_id": "x"}, {"id": 43}, {"statsu": "x"}):
        with pytest.raises(ValueError, match=next(iter(values))):
            resources.lock(42, values)
    assert heat.row() == ("COMPLETE", None, None)


def test_value_that_the_database_rejects_leaves_the_row_free(heat: Heat, locks: RowLocks) -> None:
    heat.change("UPDATE resource SET work = id", "CREATE UNIQUE INDEX one_work ON resource (work)")
    try:
        with pytest.raises(heat.module.IntegrityError):
            locks.table("resource").lock(42, {"work": 17})
        locks.table("resource").lock(42).release()
    finally:
        heat.change("DROP INDEX one_work" + (" ON resource" if heat.driver == "pymysql" else ""))


def test_connections_of_sqlalchemy_work(heat: Heat) -> None:
    engine = sqlalchemy.create_engine(f"{SQLALCHEMY[heat.driver]}://", creator=heat.connect)
    with RowLocks(engine.raw_connection) as locks, locks.table("resource").lock(42) as row:
        assert row.token == 1
    engine.dispose()
    assert heat.row()[1:] == (None, 2)


def test_connection_does_not_return_to_a_pool_with_its_settings(heat: Heat) -> None:
    kind = f"{SQLALCHEMY[heat.driver]}://"
    engine = sqlalchemy.create_engine(kind, creator=heat.connect, poolclass=sqlalchemy.QueuePool)
    returned = []
    sqlalchemy.event.listen(engine, "checkin", lambda connection, _: returned.append(connection))
    with RowLocks(functools.partial(engine.raw_connection)) as locks:
        locks.table("resource").lock(42).release()
    assert not any(returned)


def test_statement_is_that_of_the_crate() -> None:
    """So Rust and Python exclude each other. The crate's own test has the text."""
    columns = {"id": "bigint", "status": "character varying", "engine_id": "character varying", "atomic_key": "bigint"}
    table = RowTable(Dialect.POSTGRES, "resource", "id", columns)
    parts = table.update(RowUpdate(7, None, "e", 3, {"status": "IN_PROGRESS"}))
    text, values = render(Dialect.POSTGRES, "${0}", parts)
    written = (CRATE / "table.rs").read_text()
    assert text in re.sub(r"\\\n\s*", "", written).replace('\\"', '"')
    assert values == ["e", 4, "IN_PROGRESS", 7, 3]
