"""Row locks while PostgreSQL's synchronous standby is down."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import psycopg
import pytest
from conftest import eventually
from harness.databases import Postgres
from test_rowlock import Heat

import tenure
from tenure.rowlock import RowLocks


@pytest.fixture(scope="module")
def postgres() -> Iterator[Postgres]:
    with ExitStack() as cleanup:
        yield Postgres(cleanup, "--fsync=off")


@pytest.fixture(scope="module")
def heat(postgres: Postgres) -> Heat:
    """Engines come and go, and rows are released, without the standby. The defaults would hide a wait for it."""
    heat = Heat(postgres)
    body = "BEGIN SET LOCAL synchronous_commit = local; RETURN NEW; END"
    trigger = "CREATE TRIGGER skip_wait BEFORE {} EXECUTE FUNCTION skip_wait()"
    heat.change(
        "INSERT INTO resource (id) VALUES (1), (2), (3)",
        "ALTER DATABASE postgres SET synchronous_commit = local",
        "ALTER DATABASE postgres SET client_min_messages = error",
        f"CREATE FUNCTION skip_wait() RETURNS trigger LANGUAGE plpgsql AS '{body}'",
        trigger.format("UPDATE ON resource FOR EACH ROW WHEN (NEW.engine_id IS NULL)"),
        trigger.format("INSERT OR UPDATE OF state ON tenure_engines FOR EACH ROW"),
    )
    with psycopg.connect(heat.url, autocommit=True) as connection:
        connection.execute("ALTER SYSTEM SET synchronous_standby_names = absent")
        connection.execute("SELECT pg_reload_conf()")
        eventually(lambda: heat.read("SHOW synchronous_standby_names") == [("absent",)])
        # The checkpointer is the process that applies the setting.
        connection.execute("CHECKPOINT")
    return heat


@pytest.mark.xdist_group("standby")
@pytest.mark.parametrize(
    ("id", "function", "autocommit"),
    [(1, "pg_cancel_backend", False), (2, "pg_cancel_backend", True), (3, "pg_terminate_backend", False)],
)
def test_interrupted_wait_locks_nothing(heat: Heat, id: int, function: str, autocommit: bool) -> None:
    locks = RowLocks(lambda: psycopg.connect(heat.url, autocommit=autocommit), ttl=3600, retry=0.2)
    with locks, ThreadPoolExecutor() as threads:
        locked = threads.submit(locks.table("resource").lock, id, {"status": "IN_PROGRESS"})

        def interrupt() -> bool:
            heat.read(f"SELECT {function}(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
            return locked.done()

        eventually(interrupt)
        assert isinstance(locked.exception(), tenure.OutcomeUnknownError)
