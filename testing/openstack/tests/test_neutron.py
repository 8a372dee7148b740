"""The page's mechanism driver, loaded by Neutron's ML2 on MariaDB, beside a plain one that shows each race."""

import contextlib
import shutil
import sys
import threading
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from pathlib import Path
from typing import Any

import pytest
from conftest import SOON, eventually

import tenure
from calls import Listener
from harness.databases import MariaDb
from page import block, save
from services import PROGRAMS, SCRIPTS, Environment, Service, Worker, create_database

SETTINGS = """
[DEFAULT]
core_plugin = ml2
auth_strategy = noauth
api_paste_config = {prefix}/etc/neutron/api-paste.ini
transport_url = fake:/
state_path = {directory}
notify_nova_on_port_status_changes = false
notify_nova_on_port_data_changes = false
[database]
connection = mysql+pymysql://{database}
[oslo_concurrency]
lock_path = {directory}
"""


class Delay:
    """Stops a request at one point, until the test resumes it."""

    def __init__(self) -> None:
        self.is_reached, self.is_resumed = threading.Event(), threading.Event()


class Controller:
    """Stores networks and ports. It rejects a port whose network it does not know, and checks no token."""

    def __init__(self) -> None:
        self.objects: dict[str, dict[str, Any]] = {}
        self.tokens: dict[str, list[int]] = defaultdict(list)
        self.failing: set[str] = set()
        self.delays: dict[str, Delay] = {}

    def reach(self, point: str) -> None:
        if delay := self.delays.pop(point, None):
            delay.is_reached.set()
            delay.is_resumed.wait(SOON)
        if point in self.failing:
            raise ConnectionError("the controller is away")

    def put(self, kind: str, value: dict[str, Any], token: int) -> None:
        self.reach(f"put {kind}")
        if kind == "port" and value["network_id"] not in self.objects:
            raise LookupError("no such network")
        self.objects[value["id"]] = value
        self.tokens[value["id"]].append(token)

    def delete(self, kind: str, id: str, token: int) -> None:
        self.reach(f"delete {kind}")
        self.objects.pop(id, None)
        self.tokens[id].append(token)

    @contextlib.contextmanager
    def delaying(self, point: str, begin: Callable[[], Future[Any]]) -> Iterator[Future[Any]]:
        """Begins a request, which stays at this point during the block. It has ended after the block."""
        self.delays[point] = delay = Delay()
        response = begin()
        try:
            assert delay.is_reached.wait(SOON)
            yield response
        finally:
            delay.is_resumed.set()
        response.exception(SOON)


class Api:
    """The API of one worker."""

    def __init__(self, worker: Worker) -> None:
        self.worker = worker

    def begin_create(self, kind: str, **fields: str) -> Future[Any]:
        return self.worker.begin("request", "POST", f"{kind}s", {kind: {"project_id": "project", **fields}})

    def begin_rename(self, kind: str, id: str, name: str) -> Future[Any]:
        return self.worker.begin("request", "PUT", f"{kind}s/{id}", {kind: {"name": name}})

    def begin_delete(self, kind: str, id: str) -> Future[Any]:
        return self.worker.begin("request", "DELETE", f"{kind}s/{id}")

    def create(self, kind: str, **fields: str) -> str:
        code, body = self.begin_create(kind, **fields).result(SOON)
        assert code == 201, body
        return str(body[kind]["id"])

    def create_port(self) -> str:
        return self.create("port", network_id=self.create("network"))

    def find(self, kind: str, name: str) -> list[dict[str, Any]]:
        return list(self.worker.call("request", "GET", f"{kind}s?name={name}")[1][f"{kind}s"])


def status(response: Future[Any]) -> int:
    return int(response.result(SOON)[0])


@pytest.fixture(scope="module")
def shared_controller() -> Controller:
    return Controller()


@pytest.fixture
def controller(shared_controller: Controller) -> Iterator[Controller]:
    yield shared_controller
    shared_controller.failing.clear()


@pytest.fixture(scope="module")
def variables(
    environment: Environment, mariadb: MariaDb, shared_controller: Controller, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[dict[str, str]]:
    """Installs the driver, and creates Neutron's tables. Returns the variables for its services."""
    directory = tmp_path_factory.mktemp("neutron")
    save("ordered_driver.py", directory)
    save("pyproject.toml", directory)
    shutil.copy(PROGRAMS / "controller.py", directory)
    environment.run("pip install .", directory)
    database = create_database(mariadb, "neutron")
    (directory / "neutron.conf").write_text(SETTINGS.format(prefix=sys.prefix, directory=directory, database=database))
    (directory / "ml2_conf.ini").write_text(block("[ml2]"))
    environment.run(f"{SCRIPTS}/neutron-db-manage --config-file neutron.conf upgrade heads", directory)
    with Listener(shared_controller.reach, shared_controller.put, shared_controller.delete) as listener:
        threading.Thread(target=listener.serve_forever).start()
        yield {
            "OS_NEUTRON_CONFIG_DIR": str(directory),
            "OS_NEUTRON_CONFIG_FILES": "neutron.conf;ml2_conf.ini",
            "CONTROLLER_PORT": str(listener.port),
        }
        listener.shutdown()


@pytest.fixture(scope="module")
def service(environment: Environment, variables: dict[str, str]) -> Iterator[Service]:
    with Service(environment, PROGRAMS / "neutron_server.py", **variables) as service:
        yield service


@pytest.fixture(scope="module")
def ordered(service: Service) -> Iterator[tuple[Api, Api]]:
    """Two workers with the driver of the page."""
    with service.fork() as first, service.fork() as second:
        yield Api(first), Api(second)


@pytest.fixture(scope="module")
def plain(
    environment: Environment, variables: dict[str, str], tmp_path_factory: pytest.TempPathFactory
) -> Iterator[tuple[Api, Api]]:
    """Two workers in which the plain driver replaces it."""
    directory = tmp_path_factory.mktemp("plain")
    shutil.copy(PROGRAMS / "plain_driver.py", directory / "ordered_driver.py")
    service = Service(environment, PROGRAMS / "neutron_server.py", PYTHONPATH=str(directory), **variables)
    with service, service.fork() as first, service.fork() as second:
        yield Api(first), Api(second)


@pytest.fixture(params=[False, True], ids=["plain", "ordered"])
def is_ordered(request: pytest.FixtureRequest) -> bool:
    return bool(request.param)


@pytest.fixture
def workers(request: pytest.FixtureRequest, is_ordered: bool) -> tuple[Api, Api]:
    found: tuple[Api, Api] = request.getfixturevalue("ordered" if is_ordered else "plain")
    return found


@pytest.fixture
def name(tmp_path: Path) -> str:
    """A name that no other test uses."""
    return tmp_path.name


def test_status_of_a_network_that_the_controller_does_not_know(
    workers: tuple[Api, Api], controller: Controller, name: str, is_ordered: bool
) -> None:
    first, second = workers
    with controller.delaying("put network", lambda: first.begin_create("network", name=name)) as creation:
        [network] = second.find("network", name)
        assert network["id"] not in controller.objects
        assert network["status"] == ("BUILD" if is_ordered else "ACTIVE")
    [network] = second.find("network", name)
    assert network["status"] == "ACTIVE"
    assert creation.result()[1]["network"]["revision_number"] == network["revision_number"]


def test_port_overtakes_its_network(
    workers: tuple[Api, Api], controller: Controller, name: str, is_ordered: bool
) -> None:
    first, second = workers
    with controller.delaying("commit network", lambda: first.begin_create("network", name=name)) as creation:
        [network] = second.find("network", name)
        assert status(second.begin_create("port", network_id=network["id"])) == (201 if is_ordered else 500)
    assert status(creation) == 201


def test_deletion_overtakes_the_creation(
    workers: tuple[Api, Api], controller: Controller, name: str, is_ordered: bool, locks: tenure.Tenure
) -> None:
    first, second = workers
    with controller.delaying("commit network", lambda: first.begin_create("network", name=name)):
        [network] = second.find("network", name)
        assert status(second.begin_delete("network", network["id"])) == 204
    assert (network["id"] in controller.objects) != is_ordered
    assert locks.resources("network").get(network["id"]) is None


def test_update_overtakes_an_earlier_one(workers: tuple[Api, Api], controller: Controller, is_ordered: bool) -> None:
    first, second = workers
    port = first.create_port()
    with controller.delaying("commit port", lambda: first.begin_rename("port", port, "old")):
        assert status(second.begin_rename("port", port, "new")) == 200
    assert controller.objects[port]["name"] == ("new" if is_ordered else "old")


def test_update_overtakes_the_creation(
    workers: tuple[Api, Api], controller: Controller, name: str, is_ordered: bool
) -> None:
    first, second = workers
    network = first.create("network")
    with controller.delaying("commit port", lambda: first.begin_create("port", network_id=network, name=name)) as late:
        [port] = second.find("port", name)
        assert status(second.begin_rename("port", port["id"], "new")) == 200
    assert status(late) == 201
    assert controller.objects[port["id"]]["name"] == ("new" if is_ordered else name)


def test_deletion_overtakes_an_update(workers: tuple[Api, Api], controller: Controller, is_ordered: bool) -> None:
    first, second = workers
    port = first.create_port()
    with controller.delaying("commit port", lambda: first.begin_rename("port", port, "late")):
        assert status(second.begin_delete("port", port)) == 204
    assert (port in controller.objects) != is_ordered


def test_update_waits_for_a_slow_call_to_the_controller(
    ordered: tuple[Api, Api], controller: Controller, name: str, locks: tenure.Tenure
) -> None:
    first, second = ordered
    port = first.create_port()
    with controller.delaying("put port", lambda: first.begin_rename("port", port, "old")):
        waiting = second.begin_rename("port", port, name)
        eventually(lambda: second.find("port", name))
        # Real time: a resource has no queue that would show the waiting request.
        with pytest.raises(TimeoutError):
            waiting.result(2)
        assert [one.id for one in locks.resources("port").list(status="UPDATING")] == [port]
    assert status(waiting) == 200
    assert controller.objects[port]["name"] == name
    assert status(first.begin_delete("port", port)) == 204
    assert len(controller.tokens[port]) == 4
    assert controller.tokens[port] == sorted(set(controller.tokens[port]))


def test_late_update_leaves_a_network_that_is_being_deleted(
    ordered: tuple[Api, Api], controller: Controller, name: str, locks: tenure.Tenure
) -> None:
    first, second = ordered
    network = first.create("network")
    with contextlib.ExitStack() as deleting:
        with controller.delaying("commit network", lambda: first.begin_rename("network", network, name)) as late:
            deleting.enter_context(
                controller.delaying("delete network", lambda: second.begin_delete("network", network))
            )
        assert status(late) == 200
    assert network not in controller.objects
    assert locks.resources("network").get(network) is None


def test_failed_bulk_creation_leaves_nothing(
    ordered: tuple[Api, Api], controller: Controller, name: str, locks: tenure.Tenure
) -> None:
    first, _ = ordered
    body = {"networks": [{"project_id": "project", "name": name}] * 2}
    controller.failing.add("put network")
    with controller.delaying(
        "put network", lambda: first.worker.begin("request", "POST", "networks", body)
    ) as creation:
        networks = first.find("network", name)
    assert status(creation) == 500
    assert first.find("network", name) == []
    assert [locks.resources("network").get(network["id"]) for network in networks] == [None, None]


def test_objects_from_before_the_driver_are_changed_and_deleted(
    plain: tuple[Api, Api], ordered: tuple[Api, Api], controller: Controller
) -> None:
    changed, deleted = plain[0].create_port(), plain[0].create_port()
    assert status(ordered[0].begin_rename("port", changed, "new")) == 200
    assert status(ordered[0].begin_delete("port", deleted)) == 204
    assert controller.objects[changed]["name"] == "new"
    assert deleted not in controller.objects


def test_periodic_worker_repairs_failures_and_the_work_of_killed_processes(
    environment: Environment,
    variables: dict[str, str],
    service: Service,
    ordered: tuple[Api, Api],
    controller: Controller,
    locks: tenure.Tenure,
) -> None:
    api, ports = ordered[0], locks.resources("port")
    changed, deleted, orphaned = api.create_port(), api.create_port(), api.create_port()
    controller.failing |= {"put port", "delete port"}
    with (
        service.fork() as killed,
        controller.delaying("put port", lambda: Api(killed).begin_rename("port", orphaned, "new")),
    ):
        killed.kill()
    assert status(api.begin_rename("port", changed, "new")) == 200
    assert status(api.begin_delete("port", deleted)) == 204
    listed = environment.run("tenure resource ls port", Path()).splitlines()
    assert [any(port in line and "ERROR" in line for line in listed) for port in (changed, deleted)] == [True, True]

    failed = ports.get(changed)
    with Service(environment, SCRIPTS / "neutron-periodic-workers", **variables):
        eventually(lambda: (now := ports.get(changed)) and now != failed and now.status == "ERROR")
        controller.failing.clear()
        eventually(lambda: ports.get(deleted) is None)
        eventually(lambda: {changed, orphaned} <= {port.id for port in ports.list(status="ACTIVE")})
    assert [controller.objects[port]["name"] for port in (changed, orphaned)] == ["new", "new"]
    assert deleted not in controller.objects
