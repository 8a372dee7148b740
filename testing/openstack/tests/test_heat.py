"""Row locks beside Heat's own engine, on the tables that Heat's migrations create in MariaDB."""

import contextlib
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import psutil
import pytest
import sqlalchemy
from conftest import SOON, Script, break_lock, eventually
from steps import Steps

import tenure
from harness.databases import MariaDb
from page import block, save
from services import PROGRAMS, SCRIPTS, Environment, Service, Worker, create_database
from tenure.rowlock import RowLocks, Rows

# The database on the page.
DATABASE = "heat:secret@db/heat"
TAKE_OVER = "tenure_take_over.py"
ENGINES = "tenure_engines.py"
SETTINGS = """
[DEFAULT]
transport_url = fake:/
plugin_dirs = {directory}
environment_dir = {directory}/environments
num_engine_workers = 2
deferred_auth_method = password
keystone_backend = heat.engine.clients.os.keystone.fake_keystoneclient.FakeKeystoneClient
auth_encryption_key = a-key-of-32-bytes-for-tests-only
[database]
connection = mysql+pymysql://{database}
"""


class Heat:
    """Heat's database, prepared as the page says."""

    def __init__(self, environment: Environment, database: str, directory: Path) -> None:
        self.database, self._directory = database, directory
        environment.run(f"{SCRIPTS}/heat-manage --config-file {self.settings()} db_sync", directory)
        environment.run(block("rowlock migrate").replace(DATABASE, database), directory)
        self.engine = sqlalchemy.create_engine(f"mysql+pymysql://{database}")

    def settings(self, *plugins: str) -> str:
        """A file of settings for an engine with these plugins of the page."""
        directory = Path(tempfile.mkdtemp(dir=self._directory))
        for plugin in plugins:
            save(plugin, directory)
        (directory / "heat.conf").write_text(SETTINGS.format(directory=directory, database=self.database))
        return str(directory / "heat.conf")

    def execute(self, statement: str, *values: object) -> list[Any]:
        with self.engine.begin() as connection:
            result = connection.exec_driver_sql(statement, values)
            return list(result) if result.returns_rows else []

    def resource(self, stack: str) -> Any:
        [row] = self.execute("SELECT * FROM resource WHERE stack_id = %s", stack)
        return row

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
    """An engine with the plugin for take-overs."""
    with service.fork(heat.settings(TAKE_OVER)) as worker:
        yield worker


@pytest.fixture
def fork(service: Service, heat: Heat) -> Iterator[Callable[..., Worker]]:
    """Forks a further engine with these plugins."""
    with contextlib.ExitStack() as stack:
        yield lambda *plugins: stack.enter_context(service.fork(heat.settings(*plugins)))


@pytest.fixture
def resources(heat: Heat) -> Iterator[Rows]:
    with RowLocks(heat.engine.raw_connection) as row_locks:
        yield row_locks.table("resource")


def test_recipe_locks_a_resource_and_recovers_those_of_dead_programs(heat: Heat, engine: Worker) -> None:
    stack, orphan = heat.create_stack(engine), heat.create_stack(engine)
    number = heat.resource(stack).id
    with RowLocks(heat.engine.raw_connection) as ended:
        ended.table("resource").lock(heat.resource(orphan).id, {"status": "IN_PROGRESS"})
    before, seen = heat.resource(stack).atomic_key, []

    def create_server(_: str, token: int) -> None:
        seen.append(
            (heat.resource(stack).status, token, engine.call("resource_update", number, {"engine_id": "e"}, token))
        )

    names: dict[str, Any] = {"nova": SimpleNamespace(create_server=create_server)}
    exec(block("nova.create_server").replace("42", str(number)).replace(DATABASE, heat.database), names)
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


def test_row_lock_makes_heat_wait(heat: Heat, engine: Worker, resources: Rows) -> None:
    stack = heat.create_stack(engine)
    with resources.lock(heat.resource(stack).id) as row:
        held = heat.resource(stack)
        engine.call("delete_stack", stack)
        # Longer than the deletion needs to find the row locked.
        assert engine.call("needs_retry", row.id)
        assert heat.resource(stack) == held
    heat.await_stack(stack, "DELETE")


def test_heat_without_the_plugin_takes_a_locked_row(heat: Heat, fork: Callable[..., Worker], resources: Rows) -> None:
    engine = fork()
    stack = heat.create_stack(engine)
    row = resources.lock(heat.resource(stack).id)
    engine.call("delete_stack", stack)
    heat.await_stack(stack, "DELETE")
    with pytest.raises(tenure.LockLostError):
        row.release()


def test_heat_takes_over_from_a_killed_program(heat: Heat, engine: Worker, run: Callable[..., Script]) -> None:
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


def test_heat_takes_over_from_its_killed_engine(
    heat: Heat, engine: Worker, fork: Callable[..., Worker], steps: Steps
) -> None:
    killed = fork(TAKE_OVER)
    stack = killed.call("create_stack", "Test::Paused")
    steps.next()
    killed.kill()
    engine.call("delete_stack", stack)
    heat.await_stack(stack, "DELETE")


@pytest.mark.parametrize("plugins", [[], [TAKE_OVER]], ids=["without the plugin", "with it"])
def test_late_take_over_removes_the_next_lock_only_without_the_plugin(
    heat: Heat, engine: Worker, fork: Callable[..., Worker], steps: Steps, resources: Rows, plugins: list[str]
) -> None:
    stack = heat.create_stack(engine)
    row = heat.resource(stack)
    assert engine.call("resource_update", row.id, {"engine_id": "dead"}, row.atomic_key)
    slow = fork(*plugins)
    slow.call("pause_after_each_rpc")
    late = slow.begin("needs_retry", row.id)
    step = steps.next()
    assert engine.call("needs_retry", row.id)
    assert heat.resource(stack).status == "FAILED"
    with resources.lock(row.id) as locked:
        step.resume()
        assert late.result(SOON)
        assert (heat.resource(stack).engine_id is not None) == bool(plugins)
        with contextlib.suppress(tenure.LockLostError):
            locked.release()


def test_metadata_ends_a_row_lock(heat: Heat, engine: Worker, resources: Rows) -> None:
    stack = heat.create_stack(engine)
    row = resources.lock(heat.resource(stack).id, {"status": "IN_PROGRESS"})
    engine.call("update_metadata", row.id)
    with pytest.raises(tenure.LockLostError):
        row.release({"status": "COMPLETE"})
    resources.lock(row.id, wait=SOON).release({"status": "COMPLETE"})
    assert heat.resource(stack).status == "COMPLETE"
    assert "signal" in heat.resource(stack).rsrc_metadata


def test_engines_hold_locks_and_end_without_them(
    heat: Heat, environment: Environment, fork: Callable[..., Worker], locks: tenure.Tenure
) -> None:
    def running() -> set[str]:
        return {one["name"] for one in locks.call("GET", "/v1/locks?prefix=heat-engine/")["locks"]}

    other = fork(TAKE_OVER, ENGINES)
    [known] = running()
    with Service(environment, SCRIPTS / "heat-engine", "--config-file", heat.settings(TAKE_OVER, ENGINES)):
        eventually(lambda: len(running()) == 3)
        name = min(running() - {known})
        # The default note is `USER@HOST:PID PROGRAM`.
        worker = psutil.Process(int(locks.why(name)["holders"][0]["note"].split()[0].rpartition(":")[2]))
        assert other.call("engine_alive", name.removeprefix("heat-engine/"))
        break_lock(locks, name)
        eventually(lambda: not worker.is_running())
        assert not other.call("engine_alive", name.removeprefix("heat-engine/"))
