"""Databases without a server: the program `tenure` runs as a child."""

import asyncio
import os
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from conftest import SOON, Script, await_waiters, eventually

import tenure
from tenure import aio
from tenure._program import Program
from tenure._sync import start_thread

HOLD = """
    import os, subprocess, sys, tenure

    locks = tenure.Tenure()
    with locks.lock("a") as grant:
        print(locks._client.program.pid, flush=True)
        {then}
        sys.stdin.readline()
"""
AN_HOUR_AGO = {
    "LD_PRELOAD": "/usr/$LIB/faketime/libfaketimeMT.so.1",
    "FAKETIME": "-1h",
    "FAKETIME_DONT_FAKE_MONOTONIC": "1",
}


@pytest.fixture(params=["sqlite:locks.db", "memory:", "file:data"])
def database(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    """The URL of a database of this test."""
    monkeypatch.chdir(tmp_path)
    return str(request.param)


@pytest.fixture
def sqlite(tmp_path: Path) -> str:
    """The URL of a database that several programs can use."""
    return f"sqlite:{tmp_path}/locks.db"


def child(locks: tenure.Tenure) -> int:
    """The process of the program `tenure`."""
    program = locks._client.program
    assert program
    assert program.pid
    return program.pid


def is_running(process: int) -> bool:
    try:
        state = Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()[0]
    except (FileNotFoundError, ProcessLookupError):
        return False
    return state != "Z"


def test_database_is_used_without_a_server(database: str, capfd: pytest.CaptureFixture[str]) -> None:
    tokens = []
    for _ in range(2):
        with tenure.Tenure(f"{database}?prefix=x.") as locks:
            with locks.lock("a", "b") as grant:
                tokens.append(grant.token)
                assert locks.lock("a").try_acquire() is None
            locks.table("t").put("key", 1)
            process = child(locks)
        assert not is_running(process)
    assert tokens[0] < tokens[1] or database == "memory:"
    assert capfd.readouterr() == ("", "")
    with pytest.raises(tenure.UnavailableError, match="the client was closed"):
        locks.why("a")


def test_locks_of_a_killed_program_are_free_at_once(run: Callable[..., Script], sqlite: str) -> None:
    # Neither the program `tenure` nor other programs keep the lock.
    other = "subprocess.Popen(['cat'], stdout=-3, stderr=-3); print('started', flush=True)"
    holder = run(HOLD.replace("Tenure()", "Tenure(session_ttl='1h')").format(then=other), sqlite)
    process = int(holder.line())
    assert holder.line() == "started"
    with tenure.Tenure(sqlite) as locks:
        assert locks.lock("a").try_acquire() is None
        holder.signal(signal.SIGKILL)
        with locks.lock("a", wait=SOON):
            pass
    eventually(lambda: not is_running(process))


def crash_an_hour_ago(run: Callable[..., Script], url: str, decorator: str, ttl: str) -> None:
    """Kills a holder together with its program `tenure`, whose clock is an hour behind."""
    code = f"""
        import sys, tenure

        locks = tenure.Tenure(session_ttl="{ttl}")

        @locks.{decorator}
        def work():
            print(locks._client.program.pid, flush=True)
            sys.stdin.readline()

        work()
    """
    holder = run(code, url, **AN_HOUR_AGO)
    process = int(holder.line())
    holder.signal(signal.SIGSTOP)
    os.kill(process, signal.SIGKILL)
    holder.signal(signal.SIGKILL)
    eventually(lambda: not is_running(process))


@pytest.mark.parametrize("url", ["sqlite:{}/locks.db", "file:{}/data"])
def test_lock_of_an_old_crash_is_not_skipped(run: Callable[..., Script], tmp_path: Path, url: str) -> None:
    url = url.format(tmp_path)
    crash_an_hour_ago(run, url, 'lock("a")', "2s")
    crash_an_hour_ago(run, url, 'lock("b")', "10m")
    with tenure.Tenure(url) as locks:
        assert locks.lock("a").skip_if_held(lambda: "done")() == "done"
        with pytest.raises(tenure.RequestError, match=r"wait=\d+, or end it with `tenure break`"):
            locks.lock("b").skip_if_held(lambda: "done")()


def test_job_is_not_skipped_after_an_old_crash(run: Callable[..., Script], sqlite: str) -> None:
    crash_an_hour_ago(run, sqlite, 'once("a", every="1m", ttl="2s")', "2s")
    with tenure.Tenure(sqlite) as locks:
        assert locks.once("a", every="1m")(lambda: "done")() == "done"


def test_holder_with_a_wrong_clock_keeps_its_lock(run: Callable[..., Script], sqlite: str) -> None:
    holder = run(HOLD.format(then=""), sqlite, **AN_HOUR_AGO)
    holder.line()
    with tenure.Tenure(sqlite) as locks:
        assert locks.lock("a").try_acquire() is None


def test_forked_processes_use_the_same_program(run: Callable[..., Script]) -> None:
    parent = run(
        """
        import os, sys, tenure

        locks = tenure.Tenure()
        with locks.lock("a"):
            print(locks._client.program.pid, flush=True)
            if not os.fork():
                print(os.getpid(), locks.lock("a").try_acquire(), flush=True)
                sys.stdin.readline()
                with locks.lock("b"):
                    print("its own", flush=True)
                    sys.stdin.readline()
            os.wait()
        """,
        "memory:",
        PYTHONWARNINGS="ignore",
    )
    process = int(parent.line())
    forked, got = parent.line().split()
    assert got == "None"
    parent.signal(signal.SIGKILL)
    eventually(lambda: not is_running(parent.process.pid))
    parent.tell()
    assert parent.line() == "its own"
    assert is_running(process)
    os.kill(int(forked), signal.SIGKILL)
    eventually(lambda: not is_running(process))


def test_killed_program_is_started_again(database: str, caplog: pytest.LogCaptureFixture) -> None:
    with tenure.Tenure(database) as locks:
        grant = locks.lock("a").acquire()
        first = child(locks)
        os.kill(first, signal.SIGKILL)
        with locks.lock("b"):
            assert child(locks) != first
        if database == "memory:":
            eventually(lambda: not grant.valid_for)
            with pytest.raises(tenure.LockLostError):
                grant.check()
        else:
            assert locks.why("a")["holders"][0]["token"] == grant.token
            grant.check()
    assert "the program tenure has ended with status -9" in caplog.text


def test_program_ignores_the_signals_for_its_parent(sqlite: str) -> None:
    with tenure.Tenure(sqlite) as locks:
        with locks.lock("a"):
            process = child(locks)
            for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
                os.kill(process, number)
            assert os.getsid(process) != os.getsid(0)
        with locks.lock("a"):
            assert child(locks) == process


def test_database_is_used_with_asyncio(sqlite: str) -> None:
    async def enter() -> None:
        async with aio.Tenure(sqlite) as locks, locks.lock("a") as grant:
            assert grant.valid_for > 0

    asyncio.run(enter())


def test_variables_for_other_servers_are_ignored(sqlite: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("TENURE_LISTEN", "127.0.0.1:1")
    monkeypatch.setenv("TENURE_NODE_ID", "7")
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "none"))
    with tenure.Tenure(sqlite) as locks, locks.lock("a"):
        environment = Path(f"/proc/{child(locks)}/environ").read_text()
    assert "HOME=" in environment
    for name in ("TENURE_LISTEN", "TENURE_NODE_ID", "NOTIFY_SOCKET"):
        assert name not in environment


@pytest.mark.parametrize("directory", ["gone", "x" * 120])
def test_socket_is_elsewhere_if_there_is_no_place(sqlite: str, monkeypatch: pytest.MonkeyPatch, directory: str) -> None:
    monkeypatch.setattr("tempfile.tempdir", f"/tmp/{directory}")
    with tenure.Tenure(sqlite) as locks, locks.lock("a"):
        pass


@pytest.mark.parametrize(
    ("url", "why", "is_final"),
    [
        ("sqlite:/no/such/directory/locks.db", "No such file or directory", True),
        ("redis://:secret@127.0.0.1:1", "cannot reach redis:.*Connection refused", False),
        ("file:/proc/none", "/proc/none", True),
    ],
)
def test_reason_of_a_failed_start_is_reported(
    url: str, why: str, is_final: bool, capfd: pytest.CaptureFixture[str]
) -> None:
    locks = tenure.Tenure(url, retry=0)
    with pytest.raises(tenure.UnavailableError, match=why) as caught:
        locks.lock("a").acquire()
    assert caught.value.is_final == is_final
    assert "secret" not in str(caught.value)
    assert capfd.readouterr() == ("", "")


def test_wrong_url_of_a_database_is_reported() -> None:
    with pytest.raises(tenure.SettingsError, match="an-option"):
        tenure.Tenure("redis://127.0.0.1:1?an-option=1").lock("a").acquire()


def test_missing_program_is_reported(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("TENURE_BIN", "/no/such/program")
    with pytest.raises(tenure.UnavailableError, match="TENURE_BIN=/no/such/program: install it with") as caught:
        tenure.Tenure("memory:").lock("a").acquire()
    assert "URL" not in str(caught.value)
    monkeypatch.delenv("TENURE_BIN")
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr("sysconfig.get_path", lambda _: str(tmp_path))
    with pytest.raises(tenure.UnavailableError, match="needs the program tenure, which is not in PATH"):
        tenure.Tenure("memory:").lock("a").acquire()
    (tmp_path / "tenure").write_text("no program")
    (tmp_path / "tenure").chmod(0o755)
    with pytest.raises(tenure.UnavailableError, match="Exec format error"):
        tenure.Tenure("memory:").lock("a").acquire()
    (tmp_path / "tenure").write_text("#!/bin/sh\necho tenure: too old >&2\nexit 2\n")
    with pytest.raises(tenure.UnavailableError, match=r"^too old$"):
        tenure.Tenure("memory:").lock("a").acquire()


def test_waiting_program_is_seen_by_others(run: Callable[..., Script], sqlite: str) -> None:
    with tenure.Tenure(sqlite) as locks:
        with locks.lock("a"):
            waiter = run(HOLD.format(then=""), sqlite)
            await_waiters(locks, "a", 1)
        waiter.line()
        waiter.tell()
        assert waiter.end() == (0, "")


def test_nobody_else_can_reach_the_socket(sqlite: str) -> None:
    with tenure.Tenure(sqlite) as locks:
        locks.why("a")
        program = locks._client.program
        assert program
        assert program.pid
        assert os.stat(os.path.dirname(program.find_socket(None).result())).st_mode & 0o077 == 0
        command = Path(f"/proc/{child(locks)}/cmdline").read_text()
        assert program._key not in command
        assert subprocess.run(["pgrep", "-f", "--", program._key], check=False, capture_output=True).stdout == b""


@pytest.mark.parametrize("missing", ["os.getuid", "signal.pthread_sigmask", "socket.AF_UNIX"])
def test_database_on_windows_is_reported(database: str, monkeypatch: pytest.MonkeyPatch, missing: str) -> None:
    monkeypatch.delattr(missing)
    with pytest.raises(tenure.SettingsError, match="does not run on Windows: start a server"):
        tenure.Tenure(database, note="a").lock("a").acquire()


def test_threads_start_one_program() -> None:
    program = Program("memory:")
    assert program.pid is None
    threads = [start_thread("finder", lambda: program.find_socket(None)) for _ in range(16)]
    assert all(thread.wait(SOON) and thread.result().wait(SOON) for thread in threads)
    assert len({thread.result().result() for thread in threads}) == 1
    assert program.close().wait(SOON)


def test_close_does_not_block() -> None:
    assert Program("memory:").close().is_done()
    starting = Program("memory:")
    found = starting.find_socket(None)
    assert starting.close().wait(SOON)
    assert found.is_done()
    program = Program("memory:")
    assert program.find_socket(None).wait(SOON)
    process = program.pid
    assert process
    os.kill(process, signal.SIGSTOP)
    closed = program.close()
    assert not closed.is_done()
    os.kill(process, signal.SIGCONT)
    assert closed.wait(SOON)
    assert not is_running(process)


@pytest.mark.parametrize("fork", ["os.fork", "fork_from_c"])
@pytest.mark.parametrize("closer", ["parent", "child"])
def test_close_leaves_the_program_to_other_processes(run: Callable[..., Script], fork: str, closer: str) -> None:
    script = run(
        f"""
        import os
        from forks import fork_from_c
        from tenure import _http, _io, _program, _transport

        def ask():
            transport = _transport.blocking((program.server,), program.settings, None, 0)
            return _io.run(transport.call(_http.Request("GET", "/v1"))).status

        program = _program.Program("memory:")
        ask()
        first = program.pid
        closed, tell_closed = os.pipe()
        done, tell_done = os.pipe()
        if ("parent" if {fork}() else "child") == "{closer}":
            ask()
            print(program.close().is_done(), flush=True)
            os.write(tell_closed, b"x")
            os.close(tell_done)
            os.read(done, 1)
        else:
            os.close(tell_closed)
            os.read(closed, 1)
            print(ask(), program.pid == first, program.close().wait({SOON}), first, flush=True)
        os._exit(0)
        """,
        PYTHONWARNINGS="ignore",
    )
    assert script.line() == "True"
    *answers, process = script.line().split()
    assert answers == ["200", "True", "True"]
    eventually(lambda: not is_running(int(process)))
