"""The driver for tooz."""

import contextlib
import re
import subprocess
import sys
import threading
import time
import warnings
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest
from conftest import KEY, SOON, Proxy, Server, await_waiters, end_session_of_holder, eventually, key_with_max_ttl
from oslo_utils import netutils

import tenure

with warnings.catch_warnings():
    # tooz imports eventlet where it is installed, which warns of itself.
    warnings.simplefilter("ignore")
    import tooz
    from tooz import coordination

    from tenure.tooz import TenureDriver, client_settings

Coordinate = Callable[..., TenureDriver]


@pytest.fixture
def url(server: Server, request: pytest.FixtureRequest) -> str:
    """A URL whose names belong to this test alone."""
    prefix = re.sub(r"[^a-zA-Z0-9.]", "-", request.node.name)[:60]
    return f"tenure://:{KEY}@{server.url.removeprefix('http://')}?prefix={prefix}."


@pytest.fixture
def coordinate(url: str) -> Iterator[Coordinate]:
    """Starts coordinators for one test."""
    with contextlib.ExitStack() as running:

        def start(member_id: bytes, url: str = url, **options: Any) -> TenureDriver:
            driver = coordination.get_coordinator(url, member_id, **options)
            assert isinstance(driver, TenureDriver)
            driver.start()
            running.callback(driver.stop)
            return driver

        yield start


def test_own_tests_of_tooz_pass(server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TOOZ_TEST_URL", f"tenure://:{KEY}@{server.url.removeprefix('http://')}")
    # One test waits for a server that does not exist.
    monkeypatch.setenv("TENURE_CONNECT_TIMEOUT", "1")
    modules = ["tooz.tests.test_coordination", "tooz.tests.test_partitioner"]
    # In its package there are also tests of two other drivers.
    options = ["-p", "no:cacheprovider", "-k", "not IPC and not File", "--junit-xml", "results.xml"]
    run = subprocess.run(
        [sys.executable, "-m", "pytest", *options, "--pyargs", *modules],
        cwd=tmp_path,
        stdout=subprocess.PIPE,
        text=True,
        timeout=5 * SOON,
        check=False,
    )
    cases = list(ElementTree.parse(tmp_path / "results.xml").iter("testcase"))
    skipped = {case.get("name") for case in cases if case.find("skipped") is not None}
    assert run.returncode == 0, run.stdout
    assert skipped == {
        # Only for drivers whose members disappear when they do not call `heartbeat`.
        "test_timeout",
        # Only for three drivers that it names, because it calls a private method of theirs.
        "test_watch_join_group_disappear",
    }
    assert len(cases) - len(skipped) >= 86


def test_lock_that_is_not_acquired_is_reported(coordinate: Coordinate, url: str) -> None:
    one, other = (coordinate(member).get_lock(b"volume") for member in (b"a", b"b"))
    assert one.acquire()
    assert other.acquire(blocking=False) is False
    assert other.acquire(blocking=0.1) is False
    assert other.acquire(timeout=0.1) is False
    with pytest.raises(coordination.LockAcquireFailed), other(0.1):
        pass
    # Cinder's `@synchronized(blocking=0.1)` ignores the result, and releases what it does not have.
    assert other.release() is False
    assert one.acquired
    with ThreadPoolExecutor(1) as pool, tenure.Tenure(**client_settings(netutils.urlsplit(url))) as locks:
        waiting = pool.submit(other.acquire, blocking=SOON)
        await_waiters(locks, "tooz/lock/volume", 1)
        one.release()
        assert waiting.result() is True
    assert other.release()


def test_lost_lock_is_reported(coordinate: Coordinate) -> None:
    lost, unlucky, operator = (coordinate(member).get_lock(b"volume") for member in (b"a", b"b", b"c"))
    assert lost.acquire()
    assert operator.break_()
    eventually(lambda: not lost.acquired)
    assert not lost.is_still_owner()
    assert not lost.heartbeat()
    assert lost.release() is False
    assert operator.break_() is False

    def work() -> None:
        with unlucky:
            assert operator.break_()

    with pytest.raises(tooz.ToozError, match=r"lost: an operator ended it .*break_\(\) of tooz"):
        work()


def test_lost_lock_of_one_thread_does_not_release_that_of_another(coordinate: Coordinate) -> None:
    lock = coordinate(b"a").get_lock(b"volume")
    assert lock.acquire()
    assert lock.break_()
    other = threading.Thread(target=lock.acquire)
    other.start()
    other.join()
    assert lock.release() is False
    assert lock.acquired
    assert lock.release()


def test_unreachable_server_is_no_refusal(
    coordinate: Coordinate, start: Callable[..., Server], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TENURE_CONNECT_TIMEOUT", "0.2")
    server = start()
    driver = coordinate(b"a", f"tenure://:{KEY}@{server.url.removeprefix('http://')}")
    server.stop()
    with pytest.raises(coordination.ToozConnectionError):
        driver.get_lock(b"volume").acquire(blocking=False)
    with pytest.raises(coordination.ToozConnectionError):
        driver.get_groups().get()


def test_locks_and_members_need_no_heartbeat(coordinate: Coordinate, url: str) -> None:
    driver = coordinate(b"a", f"{url}&timeout=2")
    driver.join_group_create(b"group")
    with driver.get_lock(b"volume") as lock:
        # Real time: twice the TTL passes without a call.
        time.sleep(4)
        assert lock.acquired
        assert driver.get_members(b"group").get() == {b"a"}


def test_lock_begins_with_the_whole_timeout(coordinate: Coordinate, url: str, proxy: Proxy) -> None:
    # So long that no periodic renewal is due during the test.
    driver = coordinate(b"a", f"{_through(proxy, url)}&timeout=3600")
    proxy.received.clear()
    with driver.get_lock(b"volume"):
        sent = bytes(proxy.received)
        session = _session_of(driver, "volume")
    assert session["ttl"] == 3600
    assert f"{session['id']}/keepalive".encode() in sent.partition(b"volume")[2]


def test_lock_timeout_counts_from_the_last_heartbeat(coordinate: Coordinate, url: str, proxy: Proxy) -> None:
    driver = coordinate(b"a", f"{_through(proxy, url)}&timeout=600", lock_timeout=3600)
    with driver.get_lock(b"volume"):
        session = _session_of(driver, "volume")
        assert session["ttl"] == 3600
        proxy.received.clear()
        driver.heartbeat()
        eventually(lambda: f"{session['id']}/keepalive".encode() in proxy.received)


def test_heartbeat_is_due_within_the_shortest_timeout(url: str) -> None:
    assert coordination.get_coordinator(f"{url}&timeout=2&lock_timeout=9", b"a").heartbeat() == 2


def _session_of(driver: TenureDriver, lock: str) -> Any:
    [holder] = driver.client().why(f"tooz/lock/{lock}")["holders"]
    return driver.client().call("GET", f"/v1/sessions/{holder['session']}")


def _through(proxy: Proxy, url: str) -> str:
    return re.sub(r"@[^?]*", proxy.url.replace("http://", "@"), url)


@pytest.mark.parametrize(
    ("place", "options", "ttls"),
    [
        ("//", {}, [30, 30, 30]),
        ("//", {"timeout": 90}, [90, 90, 90]),
        ("//?timeout=40&lock_timeout=600", {"timeout": 90}, [40, 600, 600]),
        ("//?membership_timeout=20&leader_timeout=1m", {}, [20, 30, 60]),
        ("sqlite:{}/locks.db?timeout=20&lock_timeout=600", {}, [30, 600, 600]),
        ("file:{}/locks?lock_timeout=600", {}, [600, 600, 600]),
    ],
)
def test_timeouts_of_other_drivers_apply(
    start: Callable[..., Server],
    coordinate: Coordinate,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    place: str,
    options: dict[str, int],
    ttls: list[int],
) -> None:
    monkeypatch.setenv("TENURE_URL", start("--durability", "memory").url)
    monkeypatch.setenv("TENURE_API_KEY", KEY)
    assert _ttls_of(coordinate(b"a", f"tenure:{place.format(tmp_path)}", **options)) == ttls


@pytest.mark.parametrize(("max_ttl", "ttls"), [(60, [30, 60, 60]), (20.5, [20.5, 20.5, 20.5])], ids=["locks", "all"])
def test_max_ttl_shortens_timeouts_with_one_warning(
    proxy: Proxy,
    coordinate: Coordinate,
    server: Server,
    url: str,
    caplog: pytest.LogCaptureFixture,
    max_ttl: float,
    ttls: list[float],
) -> None:
    limited = _through(proxy, url).replace(KEY, key_with_max_ttl(server, max_ttl))
    driver = coordinate(b"a", limited, lock_timeout=600, leader_timeout=900)
    assert _ttls_of(driver) == ttls
    eventually(lambda: "max_ttl" in caplog.text)
    assert sum("max_ttl" in message for message in caplog.messages) == 1


def _ttls_of(driver: TenureDriver) -> list[float]:
    """Those of a member, a lock and a leader."""
    driver.join_group_create(b"a")
    driver.watch_elected_as_leader(b"a", lambda _: None)
    driver.run_watchers()
    with driver.get_lock(b"a"):
        client = driver.client()
        holders = [client.why(f"tooz/{kind}/a")["holders"][0] for kind in ("member", "lock", "leader")]
    return [client.call("GET", f"/v1/sessions/{holder['session']}")["ttl"] for holder in holders]


@pytest.mark.parametrize("value", ["soon", "0", "400d"])
def test_wrong_timeout_is_named(url: str, value: str) -> None:
    with pytest.raises(tooz.ToozError, match="lock_timeout"):
        coordination.get_coordinator(f"{url}&lock_timeout={value}", b"a")


def test_killed_member_leaves_everything(coordinate: Coordinate, url: str) -> None:
    program = """if True:
        import sys
        from tooz import coordination
        driver = coordination.get_coordinator(sys.argv[1], b"killed")
        driver.start()
        driver.join_group_create(b"group")
        assert driver.get_lock(b"volume").acquire()
        print("ready", flush=True)
        sys.stdin.read()
    """
    command = [sys.executable, "-W", "ignore", "-c", program, f"{url}&timeout=2"]
    driver = coordinate(b"a")
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as killed:
        assert killed.stdout
        assert killed.stdout.readline() == "ready\n"
        assert driver.get_members(b"group").get() == {b"killed"}
        killed.kill()
    with driver.get_lock(b"volume")(blocking=SOON):
        pass
    assert driver.get_members(b"group").get() == set()


def test_member_joins_again_after_its_session_has_ended(coordinate: Coordinate) -> None:
    driver, operator = coordinate(b"a"), coordinate(b"b").client()
    driver.join_group_create(b"group", {"weight": 2})
    end_session_of_holder(operator, "tooz/member/a")
    assert driver.get_members(b"group").get() == set()

    def has_joined() -> bool:
        driver.heartbeat()
        return driver.get_members(b"group").get() == {b"a"}

    eventually(has_joined)
    assert driver.get_member_capabilities(b"group", b"a").get() == {"weight": 2}


def test_group_is_not_deleted_while_a_member_joins(coordinate: Coordinate) -> None:
    member, other = coordinate(b"a"), coordinate(b"b")
    member.create_group(b"group").get()
    with _before("delete", lambda: member.join_group(b"group").get()), pytest.raises(coordination.GroupNotEmpty):
        other.delete_group(b"group").get()
    assert member.get_members(b"group").get() == {b"a"}


def test_member_does_not_join_a_group_that_is_deleted_meanwhile(coordinate: Coordinate) -> None:
    member, other = coordinate(b"a"), coordinate(b"b")
    member.create_group(b"group").get()
    with _before("create", lambda: other.delete_group(b"group").get()), pytest.raises(coordination.GroupNotCreated):
        member.join_group(b"group").get()
    member.create_group(b"group").get()
    assert member.get_members(b"group").get() == set()


@contextlib.contextmanager
def _before(method: str, action: Callable[[], object]) -> Iterator[None]:
    """Runs the action just before the next call of this method of any table."""
    with pytest.MonkeyPatch.context() as patch:

        def call(table: tenure.Table, *arguments: object, **options: object) -> object:
            patch.undo()
            action()
            return getattr(table, method)(*arguments, **options)

        patch.setattr(tenure.Table, method, call)
        yield


@pytest.mark.parametrize(
    "capabilities", [None, {}, {"a": [1, "é", None]}, {"raw": b"\xff\0"}, {"since": datetime(2026, 1, 1)}]
)
def test_capabilities_come_back_as_they_were(coordinate: Coordinate, capabilities: dict[str, object] | None) -> None:
    driver = coordinate(b"a")
    driver.create_group(b"group").get()
    driver.join_group(b"group", capabilities).get()
    assert driver.get_members_with_capabilities(b"group").get() == {b"a": capabilities}


def test_ids_are_any_bytes(coordinate: Coordinate) -> None:
    ids = [b"a/b", b"a", b"\xff\0%2F", "чупакабра".encode(), b".."]
    drivers = [coordinate(member_id) for member_id in ids]
    for group_id in ids:
        drivers[0].create_group(group_id).get()
    for driver in drivers:
        driver.join_group(b"a").get()
        with driver.get_lock(driver._member_id)(blocking=False):
            pass
    assert sorted(drivers[0].get_groups().get()) == sorted(ids)
    assert drivers[0].get_members(b"a").get() == set(ids)
    assert drivers[0].get_members(b"a/b").get() == set()


def test_key_for_names_of_tooz_is_enough(coordinate: Coordinate, server: Server) -> None:
    with tenure.Tenure(server.url, api_key=KEY) as operator:
        body = {"name": "cinder", "roles": ["write"], "prefixes": ["tooz/"]}
        key = operator.call("POST", "/v1/keys", body)["key"]
    driver = coordinate(b"a", f"tenure://cinder:{key}@{server.url.removeprefix('http://')}")
    driver.join_group_create(b"limited")
    driver.watch_elected_as_leader(b"limited", lambda _: None)
    driver.run_watchers()
    assert driver.get_leader(b"limited").get() == b"a"
    assert b"limited" in driver.get_groups().get()
    with driver.get_lock(b"volume") as lock, pytest.raises(tooz.ToozError, match="operator"):
        lock.break_()


def test_settings_are_found_where_the_command_line_finds_them(
    coordinate: Coordinate, server: Server, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("TENURE_URL", server.url)
    monkeypatch.setenv("TENURE_API_KEY", KEY)
    lock = coordinate(b"a", "tenure://").get_lock(b"settings")
    assert lock.acquire(blocking=False)
    monkeypatch.delenv("TENURE_API_KEY")
    (tmp_path / "key").write_text(f"{KEY}\n")
    monkeypatch.setenv("TENURE_API_KEY_FILE", str(tmp_path / "key"))
    driver = coordinate(b"b", f"tenure://{server.url.removeprefix('http://')}")
    assert driver.get_lock(b"settings").acquire(blocking=False) is False
    assert lock.release()


def test_wrong_key_is_reported_at_the_start(url: str) -> None:
    with pytest.raises(tooz.ToozError, match="key"):
        coordination.get_coordinator(url.replace(KEY, "wrong-key"), b"a").start()
    with pytest.raises(tooz.ToozError, match="the API key is the password"):
        coordination.get_coordinator(url.replace(f":{KEY}", KEY), b"a")


@pytest.mark.parametrize(
    ("url", "settings"),
    [
        ("tenure://", {"url": None, "api_key": None}),
        ("tenure://host", {"url": "http://host:7420", "api_key": None}),
        ("tenure://:a%2Fb@h1:80,h2", {"url": "http://h1:80,http://h2:7420", "api_key": "a/b"}),
        ("tenure://[::1]", {"url": "http://[::1]:7420", "api_key": None}),
        (
            "tenure+https://host/base?timeout=5&prefix=x",
            {"url": "https://host:7420/base?prefix=x", "api_key": None, "session_ttl": 5.0},
        ),
        ("tenure+unix:/run/tenure/socket", {"url": "unix:/run/tenure/socket", "api_key": None}),
        ("tenure+unix://:key@/run/socket", {"url": "unix:/run/socket", "api_key": "key"}),
        ("tenure:etcd://h1,h2?timeout=5", {"url": "etcd://h1,h2?timeout=5", "api_key": None}),
        ("tenure:postgres://me:a%23b@host/db", {"url": "postgres://me:a%23b@host/db", "api_key": None}),
        ("tenure:sqlite:/var/lib/locks.db", {"url": "sqlite:/var/lib/locks.db", "api_key": None}),
    ],
)
def test_url_of_tooz_is_understood(url: str, settings: dict[str, object]) -> None:
    assert client_settings(netutils.urlsplit(url)) == settings


@pytest.mark.parametrize(
    "patch", ["import eventlet; eventlet.monkey_patch()", "import gevent.monkey as m; m.patch_all()"]
)
def test_patched_threads_work(url: str, patch: str) -> None:
    program = f"""if True:
        {patch}
        import sys, threading, time
        from tooz import coordination
        driver = coordination.get_coordinator(sys.argv[1], b"green")
        driver.start(start_heart=True)
        driver.join_group_create(b"group")
        inside = []

        def work():
            with driver.get_lock(b"volume"):
                inside.append(1)
                assert len(inside) == 1
                # Real time: other greenlets run while this one has the lock.
                time.sleep(0.001)
                inside.pop()
                done.append(1)

        done = []
        threads = [threading.Thread(target=work) for _ in range(50)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        assert driver.get_members(b"group").get() == {{b"green"}}
        driver.stop()
        print(len(done))
    """
    command = [sys.executable, "-W", "ignore", "-c", program, url]
    run = subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=SOON, check=True)
    assert run.stdout == "50\n"


@pytest.mark.parametrize("has_arguments", [False, True])
def test_block_can_end_on_another_thread(coordinate: Coordinate, has_arguments: bool) -> None:
    lock = coordinate(b"one").get_lock(b"a")

    def hold() -> Iterator[None]:
        with lock(5) if has_arguments else lock:
            yield

    block = hold()
    next(block)
    thread = threading.Thread(target=list, args=(block,))
    thread.start()
    thread.join(SOON)
    assert not lock.acquired
    assert lock.acquire(False)
    lock.release()
