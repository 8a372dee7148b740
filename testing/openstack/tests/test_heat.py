"""The plugin and row locks with Heat's own engine, on the tables that Heat's migrations create in MariaDB.

A test with `with_control` also runs with no option set, which leaves Heat as it is. It must then raise `HarmError`.
"""

import contextlib
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import psutil
import pytest
import sqlalchemy
from conftest import KEY, SOON, Script, Server, break_lock, eventually
from steps import Steps

import tenure
from calls import CallError
from harness.databases import MariaDb
from page import block
from services import PROGRAMS, SCRIPTS, Environment, Service, Worker, create_database
from tenure.rowlock import RowLocks, Rows

# The database on the page.
DATABASE = "heat:secret@db/heat"
SETTINGS = """
[DEFAULT]
transport_url = fake:/
plugin_dirs = {directory}
environment_dir = {directory}/environments
num_engine_workers = 2
engine_life_check_timeout = 30
deferred_auth_method = password
keystone_backend = heat.engine.clients.os.keystone.fake_keystoneclient.FakeKeystoneClient
auth_encryption_key = a-key-of-32-bytes-for-tests-only
[database]
connection = mysql+pymysql://{database}
"""

Fork = Callable[..., Worker]


class HarmError(Exception):
    """What an option is there to prevent has happened."""


def with_control(option: str) -> pytest.MarkDecorator:
    control = pytest.param([], id="control", marks=pytest.mark.xfail(raises=HarmError, strict=True))
    return pytest.mark.parametrize("options", [pytest.param([option], id=option), control])


class Heat:
    """Heat's database, prepared as the page says."""

    def __init__(self, environment: Environment, database: str, directory: Path) -> None:
        self.database, self._directory = database, directory
        environment.run(f"{SCRIPTS}/heat-manage --config-file {self.settings()} db_sync", directory)
        environment.run(block("rowlock migrate").replace(DATABASE, database), directory)
        self.engine = sqlalchemy.create_engine(f"mysql+pymysql://{database}")
        # Leaves the ID of the page's example free.
        self.execute("ALTER TABLE resource AUTO_INCREMENT = 100")

    def settings(self, *options: str, **values: str) -> str:
        """A file with the page's blocks for these options, and with further values in `[tenure]`."""
        directory = Path(tempfile.mkdtemp(dir=self._directory))
        parts = [SETTINGS.format(directory=directory, database=self.database)]
        parts += [block(f"{option} = true") for option in options]
        parts += [f"[tenure]\n{name} = {value}\n" for name, value in values.items()]
        (directory / "heat.conf").write_text("".join(parts))
        return str(directory / "heat.conf")

    def execute(self, statement: str, *values: object) -> list[Any]:
        with self.engine.begin() as connection:
            result = connection.exec_driver_sql(statement, values)
            return list(result) if result.returns_rows else []

    def resource(self, stack: str) -> Any:
        [row] = self.execute("SELECT * FROM resource WHERE stack_id = %s", stack)
        return row

    def events(self, stack: str) -> list[str]:
        return [text for [text] in self.execute("SELECT resource_status_reason FROM event WHERE stack_id = %s", stack)]

    def await_stack(self, stack: str, action: str) -> None:
        query = "SELECT action, status FROM stack WHERE id = %s"
        eventually(lambda: self.execute(query, stack) == [(action, "COMPLETE")])

    def create_stack(self, engine: Worker) -> str:
        stack: str = engine.call("create_stack", "OS::Heat::None")
        self.await_stack(stack, "CREATE")
        return stack


@pytest.fixture(scope="module")
def heat(environment: Environment, mariadb: MariaDb, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Heat]:
    heat = Heat(environment, create_database(mariadb, "heat"), tmp_path_factory.mktemp("heat"))
    yield heat
    heat.engine.dispose()


@pytest.fixture(scope="module")
def service(environment: Environment, steps: Steps) -> Iterator[Service]:
    with Service(environment, PROGRAMS / "heat_engine.py", **steps.variables) as service:
        yield service


@pytest.fixture(scope="module")
def engine(service: Service, heat: Heat) -> Iterator[Worker]:
    """An engine that respects row locks."""
    with service.fork(heat.settings("row_locks")) as worker:
        yield worker


@pytest.fixture
def fork(service: Service, heat: Heat) -> Iterator[Fork]:
    """Forks a further engine with these settings."""
    with contextlib.ExitStack() as stack:
        yield lambda *options, **values: stack.enter_context(service.fork(heat.settings(*options, **values)))


@pytest.fixture
def resources(heat: Heat) -> Iterator[Rows]:
    with RowLocks(heat.engine.raw_connection) as row_locks:
        yield row_locks.table("resource")


def test_example_locks_a_resource_and_claims_an_abandoned_one(heat: Heat, engine: Worker) -> None:
    stack, orphan = heat.create_stack(engine), heat.create_stack(engine)
    number = 42
    heat.execute("DELETE FROM resource_data WHERE resource_id = %s", heat.resource(stack).id)
    heat.execute("UPDATE resource SET id = %s WHERE stack_id = %s", number, stack)
    with RowLocks(heat.engine.raw_connection) as ended:
        ended.table("resource").lock(heat.resource(orphan).id, {"status": "IN_PROGRESS"})
    before, seen = heat.resource(stack).atomic_key, []

    def create_server(_: str, token: int) -> None:
        seen.append(
            (heat.resource(stack).status, token, engine.call("resource_update", number, {"engine_id": "e"}, token))
        )

    names: dict[str, Any] = {"nova": SimpleNamespace(create_server=create_server)}
    exec(block("nova.create_server").replace(DATABASE, heat.database), names)
    assert seen == [("IN_PROGRESS", before + 1, False)]
    assert [heat.resource(one).status for one in (stack, orphan)] == ["COMPLETE", "FAILED"]
    assert not engine.call("resource_update", number, {"status": "FAILED"}, before)
    assert engine.call("resource_update", number, {"status": "FAILED"}, before + 2)


def test_engine_of_heat_excludes_row_locks(heat: Heat, engine: Worker, steps: Steps, resources: Rows) -> None:
    stack = engine.call("create_stack", "Test::Paused")
    step = steps.next()
    held = heat.resource(stack)
    with pytest.raises(tenure.LockHeldError) as caught:
        resources.lock(held.id, wait=None, take_over=True)
    assert caught.value.code == "unregistered"
    assert list(resources.claim()) == []
    assert not engine.call("needs_retry", held.id)
    assert heat.resource(stack) == held
    step.resume()
    heat.await_stack(stack, "CREATE")
    resources.lock(held.id).release()


@with_control("row_locks")
def test_row_lock_makes_heat_wait(heat: Heat, fork: Fork, resources: Rows, options: list[str]) -> None:
    engine = fork(*options)
    engine.call("limit_rpc")
    stack = heat.create_stack(engine)
    with resources.lock(heat.resource(stack).id) as row:
        held = heat.resource(stack)
        assert engine.call("needs_retry", row.id)
        if heat.resource(stack) != held:
            raise HarmError("Heat has taken the row from the program")
        engine.call("delete_stack", stack)
        # Longer than the deletion needs to find the row locked.
        assert engine.call("needs_retry", row.id)
        assert heat.resource(stack) == held
    heat.await_stack(stack, "DELETE")


def test_row_lock_of_a_killed_program_expires(heat: Heat, engine: Worker, run: Callable[..., Script]) -> None:
    stack = heat.create_stack(engine)
    code = f"""
        import sqlalchemy
        from tenure.rowlock import RowLocks

        engine = sqlalchemy.create_engine("mysql+pymysql://{heat.database}")
        with RowLocks(engine.raw_connection, ttl=5).table("resource").lock({heat.resource(stack).id}):
            input("locked\\n")
    """
    program = run(code, PYTHONPATH=str(Path(tenure.__file__).parents[1]))
    assert program.line() == "locked"
    program.kill()
    eventually(lambda: engine.call("needs_retry", heat.resource(stack).id) and not heat.resource(stack).engine_id)
    assert heat.resource(stack).status == "FAILED"


@with_control("take_over")
def test_late_take_over_leaves_a_newer_holder_alone(heat: Heat, fork: Fork, steps: Steps, options: list[str]) -> None:
    quick, slow = fork(*options), fork(*options)
    quick.call("limit_rpc")
    slow.call("limit_rpc")
    stack = heat.create_stack(quick)
    row = heat.resource(stack)
    assert quick.call("resource_update", row.id, {"engine_id": "dead"}, row.atomic_key)
    slow.call("pause_after_each_life_check")
    late = slow.begin("needs_retry", row.id)
    step = steps.next()
    assert quick.call("needs_retry", row.id)
    assert heat.resource(stack).status == "FAILED"
    newer = {"engine_id": quick.call("engine_id"), "status": "IN_PROGRESS"}
    assert quick.call("resource_update", row.id, newer, heat.resource(stack).atomic_key)
    held = heat.resource(stack)
    step.resume()
    assert late.result(SOON)
    if heat.resource(stack).engine_id is None:
        raise HarmError("the newer holder has lost its lock")
    assert heat.resource(stack) == held


@with_control("engine_locks")
def test_busy_engine_keeps_its_resource(heat: Heat, fork: Fork, steps: Steps, options: list[str]) -> None:
    engine = fork(*options)
    stack = engine.call("create_stack", "Test::Paused")
    step = steps.next()
    held = heat.resource(stack)
    assert not engine.call("needs_retry", held.id)
    engine.call("become_busy")
    engine.call("needs_retry", held.id)
    if heat.resource(stack).status == "FAILED":
        raise HarmError("the resource was taken from an engine that still works on it")
    step.resume()
    heat.await_stack(stack, "CREATE")


@with_control("engine_locks")
def test_busy_engine_keeps_its_stack_lock(heat: Heat, fork: Fork, options: list[str]) -> None:
    engine = fork(*options)
    stack = heat.create_stack(engine)
    engine.call("lock_stack", stack, engine.call("engine_id"))
    assert not can_lock(engine, stack)
    engine.call("become_busy")
    if can_lock(engine, stack):
        raise HarmError("the stack was taken from a living engine")


def can_lock(engine: Worker, stack: str) -> bool:
    try:
        engine.call("lock_stack", stack, "another-engine")
    except CallError as error:
        if not str(error).startswith("ActionInProgress"):
            raise
        return False
    return True


def test_operation_waits_for_the_lock_of_a_killed_engine_and_then_continues(
    heat: Heat, fork: Fork, steps: Steps, locks: tenure.Tenure
) -> None:
    killed, other = fork("engine_locks", session_ttl="600"), fork("engine_locks")
    stack = killed.call("create_stack", "Test::Paused")
    steps.next()
    killed.kill()
    held = heat.resource(stack)
    other.call("limit_rpc")
    other.call("pause_after_each_life_check")
    other.call("delete_stack", stack)
    steps.next().resume()
    second_check = steps.next()
    assert heat.resource(stack).engine_id == held.engine_id
    break_lock(locks, f"heat-engine/{held.engine_id}")
    second_check.resume()
    heat.await_stack(stack, "DELETE")
    assert "Worker went down during resource DELETE" in heat.events(stack)


def test_nothing_is_taken_over_while_tenure_is_down(heat: Heat, fork: Fork, start: Callable[..., Server]) -> None:
    server = start()
    engine = fork("engine_locks", url=server.url, api_key=KEY, session_ttl="600")
    engine.call("limit_rpc")
    stack = heat.create_stack(engine)
    row = heat.resource(stack)
    assert engine.call("resource_update", row.id, {"engine_id": "dead"}, row.atomic_key)
    server.stop()
    assert engine.call("needs_retry", row.id)
    assert heat.resource(stack).engine_id == "dead"
    server.start()
    assert engine.call("needs_retry", row.id)
    assert heat.resource(stack).engine_id is None


def test_generator_lists_the_options(environment: Environment, tmp_path: Path) -> None:
    sample = environment.run("python -m oslo_config.generator --namespace tenure.heat", tmp_path)
    assert "#engine_locks = false" in sample


def test_metadata_ends_a_row_lock(heat: Heat, engine: Worker, resources: Rows) -> None:
    stack = heat.create_stack(engine)
    row = resources.lock(heat.resource(stack).id, {"status": "IN_PROGRESS"})
    engine.call("update_metadata", row.id)
    with pytest.raises(tenure.LockLostError):
        row.release({"status": "COMPLETE"})
    resources.lock(row.id, wait=SOON).release({"status": "COMPLETE"})
    assert heat.resource(stack).status == "COMPLETE"
    assert "signal" in heat.resource(stack).rsrc_metadata


def test_each_worker_of_heat_engine_holds_a_lock_and_ends_without_it(
    heat: Heat, environment: Environment, start: Callable[..., Server]
) -> None:
    def running() -> list[str]:
        return [one["name"] for one in locks.call("GET", "/v1/locks?prefix=heat-engine/")["locks"]]

    server = start("--durability", "memory")
    with tenure.Tenure(server.url, api_key=KEY) as locks:
        key = locks.call("POST", "/v1/keys", {"name": "heat", "roles": ["lock"], "prefixes": ["heat-engine/"]})["key"]
        file = heat.settings("engine_locks", url=server.url, api_key=key)
        with Service(environment, SCRIPTS / "heat-engine", "--config-file", file):
            eventually(lambda: len(running()) == 2)
            name = running()[0]
            with tenure.Tenure(server.url, api_key=key) as as_engine:
                assert as_engine.lock(name).locked()
            # The default note is `USER@HOST:PID PROGRAM`.
            worker = psutil.Process(int(locks.why(name)["holders"][0]["note"].split()[0].rpartition(":")[2]))
            break_lock(locks, name)
            eventually(lambda: not worker.is_running())
            eventually(lambda: len(set(running()) - {name}) == 2)
