"""Dragonflow's own mechanism driver and `wrap_db_lock`, installed and configured as the page says.

A worker has no database of Neutron, unless a control gives it one. A control asserts the harm that Tenure prevents.
"""

import contextlib
import re
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from conftest import KEY, SOON, Server, await_waiters, break_lock, eventually, holders
from steps import Steps

import tenure
from calls import CallError
from harness.databases import MariaDb
from page import block
from services import PROGRAMS, Environment, Service, Worker, create_database

Fork = Callable[..., Worker]
# With this driver, Dragonflow keeps its own locks.
WITHOUT_LOCKS = "tenure_nb_db_driver"


@pytest.fixture(scope="module")
def service(environment: Environment, steps: Steps, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Service]:
    environment.run(block("dragonflow==4.0.0"), tmp_path_factory.mktemp("dragonflow"))
    with Service(environment, PROGRAMS / "dragonflow_server.py", **steps.variables) as service:
        yield service


@pytest.fixture
def fork(service: Service, server: Server, tmp_path: Path) -> Iterator[Fork]:
    """Forks a worker with the settings of the page, and further ones."""

    def fork_one(url: str = server.url, **settings: object) -> Worker:
        hosts = re.sub("locks1.*", url.removeprefix("http://"), block("remote_db_hosts"))
        further = "[df]\n" + "".join(f"{name} = {value}\n" for name, value in settings.items())
        files = {"common.ini": hosts, "locks.ini": block("tenure_locking_nb_db_driver"), "further.ini": further}
        for name, text in files.items():
            (tmp_path / name).write_text(text)
        return stack.enter_context(service.fork(*(str(tmp_path / name) for name in files)))

    with contextlib.ExitStack() as stack:
        yield fork_one


def create_network(worker: Worker) -> str:
    network = str(uuid.uuid4())
    worker.call("create_network", network)
    return network


def test_only_locks_in_tenure_work_without_the_database_of_neutron(fork: Fork) -> None:
    create_network(fork())
    with pytest.raises(CallError, match="No sql_connection"):
        create_network(fork(nb_db_class=WITHOUT_LOCKS))


@pytest.mark.parametrize("is_one_process", [False, True], ids=["processes", "green threads"])
def test_control_without_locks_loses_changes_of_one_object(fork: Fork, steps: Steps, is_one_process: bool) -> None:
    workers = [fork()] * 3 if is_one_process else [fork() for _ in range(3)]
    network, changes = create_network(workers[0]), []
    for number, worker in enumerate(workers):
        worker.call("remove_locks")
        changes.append((worker.begin("create_subnet", network, f"s{number}"), steps.next()))
    for change, step in changes:
        step.resume()
        change.result(SOON)
    assert workers[0].call("subnets", network) == ["s2"]


@pytest.mark.parametrize("is_one_process", [False, True], ids=["processes", "green threads"])
def test_changes_of_one_object_take_turns(fork: Fork, steps: Steps, locks: tenure.Tenure, is_one_process: bool) -> None:
    workers = [fork()] * 3 if is_one_process else [fork() for _ in range(3)]
    network = create_network(workers[0])
    changes = [workers[0].begin("create_subnet", network, "s0")]
    first = steps.next()
    for number in (1, 2):
        changes.append(workers[number].begin("create_subnet", network, f"s{number}"))
        await_waiters(locks, f"dragonflow/{network}", number)
    first.resume()
    for waiting in (1, 0):
        step = steps.next()
        assert locks.why(f"dragonflow/{network}")["queue_length"] == waiting
        step.resume()
    for change in changes:
        change.result(SOON)
    assert workers[0].call("subnets", network) == ["s0", "s1", "s2"]
    assert holders(locks, f"dragonflow/{network}") == []


def test_lock_of_a_killed_process_expires(fork: Fork, steps: Steps, locks: tenure.Tenure) -> None:
    killed, other = fork(distributed_lock_ttl=20), fork()
    network = create_network(killed)
    killed.begin("create_subnet", network, "killed")
    steps.next()
    change = other.begin("create_subnet", network, "other")
    await_waiters(locks, f"dragonflow/{network}", 1)
    killed.kill()
    steps.next().resume()
    change.result(SOON)
    assert other.call("subnets", network) == ["other"]


def test_inner_call_takes_no_lock(fork: Fork, steps: Steps, locks: tenure.Tenure) -> None:
    worker, router = fork(), str(uuid.uuid4())
    network = create_network(worker)
    change = worker.begin("create_subnet_for_router", router, network, "s1")
    step = steps.next()
    assert [locks.lock(f"dragonflow/{name}").locked() for name in (router, network)] == [True, False]
    step.resume()
    change.result(SOON)
    assert worker.call("are_calls_nested") == [False, True]


def test_call_that_hangs_loses_its_lock_and_cannot_write(fork: Fork, steps: Steps) -> None:
    other = fork()
    network = create_network(other)
    late = fork(distributed_lock_ttl=5).begin("create_subnet", network, "late")
    hanging = steps.next()
    change = other.begin("create_subnet", network, "other")
    steps.next().resume()
    change.result(SOON)
    hanging.resume()
    with pytest.raises(CallError, match="LockLostError"):
        late.result(SOON)
    assert other.call("subnets", network) == ["other"]


def test_control_with_the_locks_of_dragonflow_lets_a_hanging_call_write(
    fork: Fork, steps: Steps, mariadb: MariaDb
) -> None:
    database = create_database(mariadb, "dragonflow")
    slow, other = (fork(nb_db_class=WITHOUT_LOCKS, distributed_lock_ttl=0) for _ in range(2))
    for worker in (slow, other):
        worker.call("use_database", f"mysql+pymysql://{database}")
    network = create_network(other)
    slow.begin("create_subnet", network, "late")
    hanging = steps.next()
    change = other.begin("create_subnet", network, "other")
    steps.next().resume()
    change.result(SOON)
    assert other.call("subnets", network) == ["other"]
    hanging.resume()
    eventually(lambda: other.call("subnets", network) == ["late"])


def test_lost_lock_stops_no_other_green_thread(fork: Fork, steps: Steps, locks: tenure.Tenure) -> None:
    worker = fork()
    network = create_network(worker)
    late = worker.begin("create_subnet", network, "late")
    hanging = steps.next()
    break_lock(locks, f"dragonflow/{network}")
    eventually(lambda: worker.call("has_lost_a_lock"))
    change = worker.begin("create_subnet", network, "other")
    steps.next().resume()
    change.result(SOON)
    hanging.resume()
    with pytest.raises(CallError, match="LockLostError"):
        late.result(SOON)
    assert worker.call("subnets", network) == ["other"]


def test_failed_call_releases_its_lock(fork: Fork, locks: tenure.Tenure) -> None:
    with pytest.raises(CallError, match="AttributeError"):
        fork().call("create_subnet", "missing", "s1")
    assert not locks.lock("dragonflow/missing").locked()


def test_call_fails_without_a_server(fork: Fork, start: Callable[..., Server]) -> None:
    stopped = start("--durability", "memory")
    worker = fork(stopped.url)
    network = create_network(worker)
    worker.call("limit_retries", 1)
    stopped.stop()
    with pytest.raises(CallError, match="UnavailableError"):
        worker.call("create_subnet", network, "s1")


def test_call_waits_through_a_restart_of_the_server(fork: Fork, steps: Steps, start: Callable[..., Server]) -> None:
    server = start()
    holder, waiter = fork(server.url), fork(server.url)
    network = create_network(holder)
    changes = [holder.begin("create_subnet", network, "s1")]
    step = steps.next()
    changes.append(waiter.begin("create_subnet", network, "s2"))
    with tenure.Tenure(server.url, api_key=KEY) as locks:
        await_waiters(locks, f"dragonflow/{network}", 1)
    server.stop()
    server.start()
    step.resume()
    steps.next().resume()
    for change in changes:
        change.result(SOON)
    assert waiter.call("subnets", network) == ["s1", "s2"]


def test_call_fails_as_in_dragonflow_when_its_wait_is_over(fork: Fork, locks: tenure.Tenure) -> None:
    worker = fork()
    worker.call("limit_retries", 1)
    with locks.lock("dragonflow/held"), pytest.raises(CallError, match=r"DBLockFailed.*object=held"):
        worker.call("create_network", "held")
    assert locks.table("lswitch").get("held") is None


def test_own_code_has_the_same_locks(fork: Fork, steps: Steps, locks: tenure.Tenure) -> None:
    worker = fork()
    network = create_network(worker)
    renaming = fork().begin("rename_network", block("acquire_lock"), network, "blue")
    step = steps.next()
    change = worker.begin("create_subnet", network, "s1")
    await_waiters(locks, f"dragonflow/{network}", 1)
    step.resume()
    renaming.result(SOON)
    steps.next().resume()
    change.result(SOON)
    row = locks.table("lswitch").get(network)
    assert row
    assert '"blue"' in row.value
    assert worker.call("subnets", network) == ["s1"]
