"""Neutron on MariaDB with the settings of the page, its API, and a controller."""

import contextlib
import importlib
import sys
import threading
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from pathlib import Path
from typing import Any

from conftest import KEY, SOON

from calls import Listener
from harness.databases import MariaDb
from page import block
from services import PROGRAMS, SCRIPTS, Environment, Service, Worker, create_database

PAGE_ADDRESS = "http://127.0.0.1:7420"
SETTINGS = """
[DEFAULT]
core_plugin = ml2
service_plugins = trunk
auth_strategy = noauth
api_paste_config = {prefix}/etc/neutron/api-paste.ini
transport_url = fake:/
state_path = {directory}
notify_nova_on_port_status_changes = false
notify_nova_on_port_data_changes = false
[database]
connection = mysql+pymysql://{database}
[ml2_type_vlan]
network_vlan_ranges = physnet1
[oslo_concurrency]
lock_path = {directory}
"""


class Delay:
    """Stops a request at one point, until the test resumes it."""

    def __init__(self) -> None:
        self.is_reached, self.is_resumed = threading.Event(), threading.Event()


class Controller:
    """Stores networks and ports. It allows no port without its network, and checks no token."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        self.objects: dict[str, dict[str, Any]] = {}
        self.tokens: dict[str, list[int]] = defaultdict(list)
        self.failing: set[str] = set()
        self.delays: dict[str, Delay] = {}
        self.reached: list[str] = []
        self.notifications: list[dict[str, Any]] = []
        self.page_rows = 1000
        self.edit_list: Callable[[list[Any]], list[Any]] = list

    def reach(self, point: str) -> None:
        self.reached.append(point)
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
        self.reach(f"stored {kind}")

    def delete(self, kind: str, id: str, token: int) -> None:
        self.reach(f"delete {kind}")
        if any(value.get("network_id") == id for value in self.objects.copy().values()):
            raise ValueError("the network has ports")
        self.objects.pop(id, None)
        self.tokens[id].append(token)

    def page(self, kind: str, offset: int) -> list[Any]:
        self.reach(f"list {kind}")
        values = [value for value in self.objects.copy().values() if ("network_id" in value) == (kind == "port")]
        entries = self.edit_list(sorted((value["id"], value["revision_number"]) for value in values))
        return entries[offset : offset + self.page_rows]

    def notify(self, value: dict[str, Any]) -> None:
        self.notifications.append(value)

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

    def begin_create(self, kind: str, **fields: object) -> Future[Any]:
        return self.worker.begin("request", "POST", f"{kind}s", {kind: {"project_id": "project", **fields}})

    def begin_rename(self, kind: str, id: str, name: str) -> Future[Any]:
        return self.worker.begin("request", "PUT", f"{kind}s/{id}", {kind: {"name": name}})

    def begin_delete(self, kind: str, id: str) -> Future[Any]:
        return self.worker.begin("request", "DELETE", f"{kind}s/{id}")

    def create(self, kind: str, **fields: object) -> str:
        code, body = self.begin_create(kind, **fields).result(SOON)
        assert code == 201, body
        return str(body[kind]["id"])

    def create_port(self) -> str:
        return self.create("port", network_id=self.create("network"))

    def create_ports(self, count: int, **fields: object) -> list[str]:
        """In a new network."""
        network = self.create("network")
        return sorted(self.create("port", network_id=network, **fields) for _ in range(count))

    def all(self, kind: str) -> list[dict[str, Any]]:
        return list(self.worker.call("request", "GET", f"{kind}s")[1][f"{kind}s"])

    def statuses(self) -> list[str]:
        return [network["status"] for network in self.all("network")]

    def repair(self) -> str:
        """Returns the log of the round."""
        return str(self.worker.call("logged_repair"))


class Neutron:
    """Its tables, its files and its controller."""

    def __init__(
        self, cleanup: contextlib.ExitStack, environment: Environment, mariadb: MariaDb, directory: Path
    ) -> None:
        self._environment, self._mariadb, self._directory = environment, mariadb, directory
        settings = SETTINGS.format(prefix=sys.prefix, directory=directory, database=create_database(mariadb, "neutron"))
        (directory / "neutron.conf").write_text(settings)
        ml2 = block("[ml2]", "neutron.md").replace("KEY", KEY)
        ml2 = ml2.replace(PAGE_ADDRESS, environment.variables["TENURE_URL"])
        (directory / "ml2_conf.ini").write_text(ml2)
        environment.run(f"{SCRIPTS}/neutron-db-manage --config-file neutron.conf upgrade heads", directory)
        self.controller = controller = Controller()
        self._listener = Listener(
            controller.reach, controller.put, controller.delete, controller.page, controller.notify
        )
        threading.Thread(target=cleanup.enter_context(self._listener).serve_forever).start()
        cleanup.callback(self._listener.shutdown)

    def start(self, settings: str = "", program: Path = PROGRAMS / "neutron_server.py") -> Service:
        """A service with these further settings."""
        further = f"{hash(settings)}.ini"
        (self._directory / further).write_text(settings)
        return Service(
            self._environment,
            program,
            OS_NEUTRON_CONFIG_DIR=str(self._directory),
            OS_NEUTRON_CONFIG_FILES=f"neutron.conf;ml2_conf.ini;{further}",
            CONTROLLER_PORT=str(self._listener.port),
            PYTHONPATH=str(PROGRAMS),
        )

    def execute(self, *statements: str) -> None:
        arguments = {**self._mariadb.arguments, "database": "neutron", "autocommit": True}
        with importlib.import_module(self._mariadb.driver).connect(**arguments) as connection:
            for statement in statements:
                connection.cursor().execute(statement)

    def empty_database(self) -> None:
        self.execute(*(f"DELETE FROM {table}" for table in ("trunks", "ports", "subnets", "networks")))

    def clear(self) -> None:
        self.empty_database()
        self.controller.reset()


@contextlib.contextmanager
def fork(service: Service, *, has_tenure: bool = True, page_rows: int | None = 2, **settings: object) -> Iterator[Api]:
    """A worker with these settings in `[tenure]`. `page_rows=None` leaves the size of pages as it is."""
    with service.fork(settings, has_tenure, page_rows) as worker:
        yield Api(worker)
