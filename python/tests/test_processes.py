"""Locks in programs that start other processes."""

import asyncio
import multiprocessing
import pickle
import signal
import ssl
import threading
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import pytest
from conftest import KEY, SOON, Script, eventually

import tenure
from tenure import aio

# Python 3.12 and later warn of a fork while there are other threads. These tests show that it works here.
pytestmark = pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")

methods = pytest.mark.parametrize("method", ["fork", "spawn"])


def test_forked_process_does_not_hold_the_lock(run: Callable[..., Script]) -> None:
    script = run(
        """
        import os, tenure

        locks, told = tenure.Tenure(), []
        try:
            with locks.lock("a") as grant:
                grant.on_lost(told.append)
                input("holds\\n")
                child = os.fork()
                if child:
                    assert os.waitpid(child, 0)[1] == 0
                    grant.check()
                    print("held by the parent:", locks.why("a")["holders"][0]["token"] == grant.token)
                else:
                    files = [os.path.realpath(f"/proc/self/fd/{fd}") for fd in os.listdir("/proc/self/fd")]
                    print("sockets of the parent:", sum("socket:" in file for file in files))
                    print("valid in the child:", grant.valid_for, told)
                    with locks.lock("b") as own:
                        print("its own:", own.valid_for > 0, flush=True)
        except tenure.LockLostError as error:
            print("its end:", error.reason, flush=True)
            os._exit(0)
        """,
        PYTHONWARNINGS="ignore",
    )
    assert script.line() == "holds"
    # The child cannot know of a socket that another thread is creating at the moment of the fork.
    eventually(script.is_idle)
    script.tell()
    printed = [script.line() for _ in range(5)]
    assert printed == [
        "sockets of the parent: 0",
        "valid in the child: 0.0 []",
        "its own: True",
        "its end: forked",
        "held by the parent: True",
    ]
    assert script.end() == (0, "")


def test_forked_process_does_not_renew_the_lock(run: Callable[..., Script], locks: tenure.Tenure) -> None:
    script = run(
        """
        import os, tenure

        locks = tenure.Tenure(session_ttl=1)
        grant = locks.lock("a").acquire()
        child = os.fork()
        if child:
            print(child, flush=True)
            os.waitpid(child, 0)
        else:
            os.read(0, 1)
        """,
        PYTHONWARNINGS="ignore",
    )
    child = int(script.line())
    script.signal(signal.SIGKILL)
    with locks.lock("a", wait=SOON):
        assert Path(f"/proc/{child}").exists()


def count(url: str, file: Path) -> None:
    with tenure.Tenure(url, api_key=KEY) as locks:
        for _ in range(5):
            with locks.lock("a"):
                file.write_text(str(int(file.read_text()) + 1))


@methods
def test_processes_exclude_each_other(url: str, locks: tenure.Tenure, tmp_path: Path, method: str) -> None:
    file = tmp_path / "count"
    file.write_text("0")
    context = multiprocessing.get_context(method)
    with locks.lock("a"):
        processes = [context.Process(target=count, args=(url, file)) for _ in range(3)]  # type: ignore[attr-defined]
        for process in processes:
            process.start()
    for process in processes:
        process.join()
        assert process.exitcode == 0
    assert file.read_text() == "15"


def fail(url: str) -> None:
    with tenure.Tenure(url, api_key=KEY) as locks:
        locks.lock("a", wait=0).acquire()


def keep(url: str, file: Path) -> None:
    """Ends without a release, while another thread still works."""
    locks = tenure.Tenure(url, api_key=KEY)
    kept.append(locks.lock("a").acquire())

    def work() -> None:
        with locks.lock("b") as grant:
            # It ends when `multiprocessing` begins to wait for this thread.
            threading.main_thread().join()
            file.write_text(str(grant.valid_for > 0))

    threading.Thread(target=work).start()


kept: list[tenure.Grant] = []


@pytest.mark.parametrize("method", ["fork", "spawn", "forkserver"])
def test_locks_end_with_a_child(url: str, locks: tenure.Tenure, tmp_path: Path, method: str) -> None:
    process = multiprocessing.get_context(method).Process(target=keep, args=(url, tmp_path / "file"))  # type: ignore[attr-defined]
    process.start()
    process.join()
    assert process.exitcode == 0
    assert (tmp_path / "file").read_text() == "True"
    assert not locks.lock("a", "b").locked()


@methods
def test_error_in_another_process_is_reported(url: str, locks: tenure.Tenure, method: str) -> None:
    with locks.lock("a", note="invoice run"), ProcessPoolExecutor(1, multiprocessing.get_context(method)) as pool:
        error = pool.submit(fail, url).exception()
    assert isinstance(error, tenure.LockHeldError)
    assert error.code == "held"
    assert error.holders[0]["note"] == "invoice run"


@pytest.mark.parametrize(
    "error",
    [
        tenure.ConflictError("a", code="conflict", fields={"revision": 7}),
        tenure.DeadlockError("a", code="deadlock", fields={"cycle": []}),
        tenure.LockHeldError("a", code="held", fields={"retry_after": 0.5}),
        tenure.LockLostError("a", reason="broken", by="ops", why="host died"),
        tenure.OutcomeUnknownError("a", retry_after=3.0),
        tenure.RequestError("a", code="forbidden"),
        tenure.SettingsError("a"),
        tenure.UnavailableError("a", retry_after=3.0, is_final=True),
    ],
    ids=lambda error: type(error).__name__,
)
def test_errors_survive_pickling(error: tenure.TenureError) -> None:
    copy = pickle.loads(pickle.dumps(error))
    assert type(copy) is type(error)
    assert str(copy) == "a"
    assert vars(copy) == vars(error)


def test_child_that_is_forked_without_hooks_has_its_own_session(run: Callable[..., Script]) -> None:
    script = run(
        """
        import os, tenure
        from forks import fork_from_c

        locks = tenure.Tenure(session_ttl="1h")
        lock = locks.lock("a", reentrant=True)
        grant, operation = lock.acquire(), locks.resources("network").create("n", 1)
        changes = locks.changes(table="t", consumer="c", after="0")
        locks.table("t").create("first", 1)
        locks.table("t").create("second", 1)
        next(changes), next(changes)
        if child := fork_from_c():
            assert os.waitpid(child, 0)[1] == 0
            locks.table("t").create("third", 1)
            print(next(changes).name, changes.close(), operation.commit() > 0, grant.release())
            print(locks.lock("b").locked())
        else:
            print(grant.valid_for, grant.wait_lost().reason, lock.try_acquire(), grant.release())
            own = locks.lock("b").acquire()
            print(locks.why("a")["holders"][0]["session"] != locks.why("b")["holders"][0]["session"])
            changes.close()
            try:
                operation.commit()
            except tenure.LockLostError as error:
                print(error.reason, flush=True)
        """
    )
    assert script.end() == (0, "0.0 forked None False\nTrue\nforked\nthird None True True\nFalse\n")


def is_free(lock: tenure.Lock) -> bool:
    grant = lock.try_acquire()
    return bool(grant and grant.release())


@pytest.mark.parametrize("database", [None, "memory:?prefix=x."])
def test_lock_travels_as_its_settings(url: str, database: str | None) -> None:
    with tenure.Tenure(database or url, api_key=KEY) as locks:
        lock = locks.lock("a")
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            with lock:
                assert not pool.submit(is_free, lock).result()
            assert pool.submit(is_free, lock).result()


def test_objects_of_a_client_can_be_pickled(url: str, locks: tenure.Tenure) -> None:
    locks.table("t").create("k", 1)
    with locks.mutex("a") as mutex:
        objects = (locks, mutex, locks.table("t"), locks.election("a"), aio.Tenure(url, api_key=KEY).lock("a"))
        client, copy, table, election, of_tasks = pickle.loads(pickle.dumps(objects))
        with client:
            assert not copy.owned()
            assert not copy.acquire(False)
            assert table.get("k").value == 1
            assert election.leader()
            assert asyncio.run(of_tasks.locked())
        with pytest.raises(TypeError, match="hand_over"):
            pickle.dumps(mutex.grant)
    with pytest.raises(TypeError, match="TENURE_CA"):
        pickle.dumps(tenure.Tenure(url, tls=ssl.create_default_context()))
