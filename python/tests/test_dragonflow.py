"""Dragonflow 4.0.0 over Tenure: its own test cases for databases, and its own classes above the drivers.

The released package is installed for these tests. What it imports and a driver never meets is replaced: Ryu, which does
not install on today's Python, and the base of its test cases, which needs a running Neutron.
"""

import contextlib
import importlib
import importlib.util
import inspect
import re
import subprocess
import sys
import threading
import time
import unittest
import warnings
from collections.abc import Callable, Iterator
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import Any

import pytest
from conftest import KEY, SOON, Proxy, Server, eventually, key_with_max_ttl

import tenure
from tenure.dragonflow import DbDriver, LockingDbDriver, Publisher, PubSub, Subscriber

PAGE = Path(__file__).parents[2] / "docs/program/from-openstack.md"
# The port of OpenFlow, the only thing that the configuration needs from Ryu.
OPENFLOW_PORT = 6653

pytestmark = [pytest.mark.filterwarnings("ignore"), pytest.mark.xdist_group("dragonflow")]


class CaseBase(unittest.TestCase):
    """Replaces the base of Dragonflow's test cases."""

    # As it was named in Python 2.
    assertItemsEqual = unittest.TestCase.assertCountEqual  # noqa: N815


def module(name: str, **content: Any) -> ModuleType:
    made = ModuleType(name)
    made.__dict__.update(content, __path__=[])
    return made


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Where Dragonflow is."""
    site = tmp_path_factory.mktemp("dragonflow")
    packages = ["dragonflow==4.0.0", "neutron-lib"]
    install = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--no-compile", "--target", str(site)]
    subprocess.run([*install, *packages], check=True)
    with pytest.MonkeyPatch.context() as patch, warnings.catch_warnings():
        warnings.simplefilter("ignore")
        # At the end, so that everything else is imported from where it was.
        patch.setattr(sys, "path", [*sys.path, str(site)])
        importlib.invalidate_caches()
        common = module("ryu.ofproto.ofproto_common", OFP_TCP_PORT=OPENFLOW_PORT)
        for made in (module("ryu"), module("ryu.ofproto", ofproto_common=common), common):
            patch.setitem(sys.modules, made.__name__, made)
        for made in (
            module("dragonflow.tests"),
            module("dragonflow.tests.fullstack", test_base=module("test_base", DFTestBase=CaseBase)),
        ):
            patch.setitem(sys.modules, made.__name__, made)
        importlib.import_module("dragonflow.db.pub_sub_api")
        importlib.import_module("dragonflow.db.api_nb")
        yield site


@pytest.fixture
def settings(installed: Path, server: Server, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Any:
    """Dragonflow's settings, from the example of the manual."""
    assert installed
    monkeypatch.setenv("TENURE_API_KEY", KEY)
    found = re.search(r"```ini\n(\[df\].*?)```", PAGE.read_text(), re.DOTALL)
    assert found
    file = tmp_path / "dragonflow.ini"
    file.write_text(re.sub(r"locks\d:7420", server.url.removeprefix("http://"), found[1]))
    settings = importlib.import_module("oslo_config.cfg").CONF
    settings(args=["--config-file", str(file)], project="dragonflow")
    return settings.df


@pytest.mark.usefixtures("settings")
def test_cases_of_dragonflow_pass(installed: Path) -> None:
    path = installed / "dragonflow/tests/fullstack/test_db_api.py"
    spec = importlib.util.spec_from_file_location("test_db_api", path)
    assert spec
    assert spec.loader
    cases = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(cases)
    suite = unittest.defaultTestLoader.loadTestsFromTestCase(cases.TestDbApi)
    assert suite.countTestCases() == 8
    result = unittest.TestResult()
    suite.run(result)
    assert result.testsRun == 8
    assert [text for _, text in result.errors + result.failures + result.skipped] == []


@pytest.mark.usefixtures("installed")
def test_drivers_have_the_methods_of_dragonflow() -> None:
    database = importlib.import_module("dragonflow.db.db_api")
    events = importlib.import_module("dragonflow.db.pub_sub_api")
    for ours, interface, base in (
        (DbDriver, database.DbApi, None),
        (PubSub, events.PubSubApi, None),
        (Publisher, events.PublisherApi, events.PublisherAgentBase),
        (Subscriber, events.SubscriberApi, events.SubscriberAgentBase),
    ):
        for name, method in inspect.getmembers(interface, inspect.isfunction):
            assert parameters(getattr(ours, name)) == parameters(method), name
        public = {name for name in dir(base or interface) if not name.startswith("_")}
        assert public <= set(dir(ours))


def parameters(method: Callable[..., Any]) -> list[tuple[str, Any]]:
    return [(one.name, one.default) for one in inspect.signature(method).parameters.values()]


@pytest.fixture
def driver(settings: Any) -> DbDriver:
    driver = DbDriver()
    driver.initialize("127.0.0.1", 1, config=settings)
    return driver


def test_topics_select_rows(driver: DbDriver) -> None:
    driver.create_key("lport", "p1", "v1", "tenant-1")
    driver.create_key("lport", "p2", "v2", "tenant-2")
    assert driver.get_all_keys("lport", "tenant-1") == ["p1"]
    assert driver.get_all_entries("lport", "tenant-2") == ["v2"]
    assert driver.get_key("lport", "p1", "tenant-1") == "v1"
    driver.create_key("lport", "p1", "v3", "tenant-1")
    assert driver.get_key("lport", "p1") == "v3"
    for call in (driver.delete_key, lambda table, key: driver.set_key(table, key, "v")):
        with pytest.raises(importlib.import_module("dragonflow.common.exceptions").DBKeyNotFound, match="p3"):
            call("lport", "p3")


def test_lock_is_released_only_with_its_token(driver: DbDriver) -> None:
    first = driver.acquire_lock("n1")
    assert not driver.release_lock("n1", first + 1)
    with pytest.raises(tenure.LockHeldError, match="dragonflow/n1"):
        driver.acquire_lock("n1", wait=0)
    assert driver.release_lock("n1", first)
    second = driver.acquire_lock("n1", wait=0)
    assert second > first
    assert not driver.release_lock("n1", first)
    assert driver.release_lock("n1", second)


def test_lost_lock_stops_writes_until_its_release(driver: DbDriver) -> None:
    driver.create_key("lost", "n2", "before")
    token = driver.acquire_lock("n2", at_most=1)
    eventually(lambda: not driver._grants["n2", token][0].valid_for)
    for write, arguments in (
        (driver.create_key, ["n3", "late"]),
        (driver.set_key, ["n2", "late"]),
        (driver.delete_key, ["n2"]),
        (driver.delete_table, []),
    ):
        with pytest.raises(tenure.LockLostError):
            write("lost", *arguments)
    assert driver.get_all_entries("lost") == ["before"]
    assert not driver.release_lock("n2", token)
    driver.delete_table("lost")


@pytest.fixture
def short_sessions(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Shortens the default TTL of the drivers' clients, and closes them."""
    with contextlib.ExitStack() as clients:

        def connect(url: str, session_ttl: float = 2) -> tenure.Tenure:
            return clients.enter_context(tenure.Tenure(url, session_ttl=session_ttl))

        monkeypatch.setattr("tenure.dragonflow.Tenure", connect)
        yield


@pytest.mark.usefixtures("short_sessions")
def test_call_that_is_cut_off_keeps_its_lock_for_the_ttl_of_dragonflow(
    driver: DbDriver, proxy: Proxy, monkeypatch: pytest.MonkeyPatch
) -> None:
    locks = replace_lock_module(monkeypatch)
    cut_off = LockingDbDriver()
    cut_off.initialize("", 0, config=SimpleNamespace(remote_db_hosts=[proxy.url], distributed_lock_ttl=6))
    began = time.monotonic()
    token = locks._acquire_lock("cut")
    proxy.silence()
    was_renewed = b"/keepalive" in proxy.received
    assert driver.release_lock("cut", driver.acquire_lock("cut", wait=SOON))
    assert time.monotonic() - began >= 6
    assert was_renewed
    proxy.silence_open_connections()
    with pytest.raises(tenure.LockLostError):
        cut_off.create_key("cut", "n1", "late")
    assert not locks._release_lock("cut", token)


@pytest.mark.parametrize(
    ("line", "ttl"), [("", 125), ("tenure_quick_release = false", 125), ("tenure_quick_release = true", 30)]
)
def test_quick_release_shortens_the_ttl_of_locks(
    settings: Any, server: Server, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, line: str, ttl: int
) -> None:
    file = tmp_path / "locks.ini"
    file.write_text(f"[df]\nremote_db_hosts = {server.url}\n{line}\n")
    importlib.import_module("oslo_config.cfg").CONF(args=["--config-file", str(file)], project="dragonflow")
    locks = replace_lock_module(monkeypatch)
    LockingDbDriver().initialize("", 0, config=settings)
    token = locks._acquire_lock("quick")
    found = ttl_of(server, "quick")
    assert locks._release_lock("quick", token)
    assert found == ttl


@pytest.mark.usefixtures("installed")
@pytest.mark.parametrize(("max_ttl", "is_quick"), [(60, False), (20, False), (20, True)])
def test_max_ttl_shortens_locks_with_one_warning(
    server: Server, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, max_ttl: int, is_quick: bool
) -> None:
    monkeypatch.setenv("TENURE_API_KEY", key_with_max_ttl(server, max_ttl))
    locks, driver = replace_lock_module(monkeypatch), LockingDbDriver()
    config = SimpleNamespace(remote_db_hosts=[server.url], distributed_lock_ttl=120, tenure_quick_release=is_quick)
    driver.initialize("", 0, config=config)
    token = locks._acquire_lock("limited")
    ttl = ttl_of(server, "limited")
    assert locks._release_lock("limited", token)
    assert ttl == max_ttl
    assert driver.release_lock("limited", driver.acquire_lock("limited"))
    eventually(lambda: f"only {max_ttl} s" in caplog.text)
    assert sum("max_ttl" in message for message in caplog.messages) == 1


def ttl_of(server: Server, lock: str) -> float:
    with tenure.Tenure(server.url) as client:
        [holder] = client.why(f"dragonflow/{lock}")["holders"]
        return float(client.call("GET", f"/v1/sessions/{holder['session']}")["ttl"])


def replace_lock_module(monkeypatch: pytest.MonkeyPatch) -> ModuleType:
    # The real module needs Neutron.
    locks = module("locks", LOCK_MAX_RETRIES=SOON, LOCK_MAX_RETRY_INTERVAL=1, wrap_db_lock=SimpleNamespace())
    monkeypatch.setitem(sys.modules, "dragonflow.db.neutron.lockedobjects_db", locks)
    return locks


class Events:
    """What a subscriber was told."""

    def __init__(self) -> None:
        self.seen: list[tuple[Any, ...]] = []
        self._is_new = threading.Condition()

    def __call__(self, *event: Any) -> None:
        with self._is_new:
            self.seen.append(event)
            self._is_new.notify_all()

    def wait_for(self, is_there: Callable[[list[tuple[Any, ...]]], bool]) -> None:
        with self._is_new:
            assert self._is_new.wait_for(lambda: is_there(self.seen), SOON), self.seen


def listener(*topics: str) -> tuple[Subscriber, Events]:
    subscriber, events = PubSub().get_subscriber(), Events()
    subscriber.initialize(events)
    for topic in topics:
        assert subscriber.register_topic(topic)
    assert subscriber.register_listen_address("tcp://127.0.0.1:8866")
    assert not subscriber.register_listen_address("tcp://127.0.0.1:8866")
    subscriber.daemonize()
    return subscriber, events


def update(*fields: Any, **named: Any) -> Any:
    return importlib.import_module("dragonflow.db.db_common").DbUpdate(*fields, **named)


@pytest.mark.usefixtures("settings")
def test_objects_are_stored_and_announced() -> None:
    """By Dragonflow's own class for its database, which loads both drivers by name."""
    api, core = (importlib.import_module(f"dragonflow.db.{name}") for name in ("api_nb", "models.core"))
    subscriber, events = listener("D")
    nb_api = api.NbApi.get_instance(is_neutron_server=True)
    chassis = core.Chassis(id="host-1", ip="10.0.0.1", tunnel_types=["vxlan"])
    nb_api.create(chassis)
    nb_api.update(core.Chassis(id="host-1", ip="10.0.0.2"))
    assert str(nb_api.get(core.Chassis(id="host-1")).ip) == "10.0.0.2"
    assert [one.id for one in nb_api.get_all(core.Chassis)] == ["host-1"]
    nb_api.delete(chassis)
    assert nb_api.get_all(core.Chassis) == []
    events.wait_for(lambda seen: len(seen) == 3)
    assert [event[:3] for event in events.seen] == [
        ("chassis", "host-1", action) for action in ("create", "set", "delete")
    ]
    assert [event[4] for event in events.seen] == ["D"] * 3
    subscriber.close()


@pytest.mark.usefixtures("settings")
def test_topics_can_change_while_a_subscriber_listens() -> None:
    subscriber, events = listener("D")
    publisher = PubSub().get_publisher()
    publisher.initialize()
    assert subscriber.register_topic("topic")
    assert not subscriber.register_topic("topic")
    publisher.send_event(update("info", "log", "log", "1"), "topic")
    events.wait_for(lambda seen: [event[3] for event in seen] == ["1"])
    publisher.send_event(update("info", "log", "log", "2"), "other")
    subscriber.unregister_topic("topic")
    publisher.send_event(update("info", "log", "log", "3"), "topic")
    publisher.send_event(update("info", "log", "log", "4"))
    events.wait_for(lambda seen: [event[3] for event in seen] == ["1", "4"])
    subscriber.close()
    assert not subscriber.is_daemonize
    publisher.close()


@pytest.mark.usefixtures("settings")
def test_large_event_makes_controllers_read_the_database() -> None:
    subscriber, events = listener("D")
    publisher = PubSub().get_publisher()
    publisher.send_event(update("lport", "p1", "create", "x" * 70_000))
    events.wait_for(bool)
    assert events.seen == [(None, None, "sync", None, None)]
    subscriber.close()


@pytest.mark.usefixtures("settings")
def test_gap_makes_a_controller_read_the_database(
    start: Callable[..., Server], monkeypatch: pytest.MonkeyPatch
) -> None:
    first = start("--durability", "memory")
    monkeypatch.setattr(tenure.dragonflow, "_connect", lambda _: tenure.Tenure(first.url, api_key=KEY))
    subscriber, events = listener("D")
    first.stop()
    first.arguments.append("--data=empty")
    first.start()
    events.wait_for(bool)
    assert events.seen == [(None, None, "sync", None, None)]
    subscriber.close()
