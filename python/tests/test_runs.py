"""What the server learns about the runs of scheduled jobs."""

import asyncio
import contextlib
import threading
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from conftest import KEY, SOON, AsyncTest, Proxy, Script, Server, await_waiters, break_lock, eventually, holders

import tenure
from tenure import aio


def throw(error: BaseException) -> None:
    raise error


def last_grant(locks: tenure.Tenure, name: str) -> Any:
    return locks.why(name)["history"][0]


@pytest.mark.parametrize(
    ("error", "note", "run"),
    [
        (ValueError(), "failed: here", {"outcome": "failed"}),
        (SystemExit(3), "failed, exit status 3: here", {"outcome": "failed", "exit_status": 3}),
        (SystemExit("text"), "failed: here", {"outcome": "failed"}),
        (SystemExit(0), "here", {"outcome": "finished"}),
        (KeyboardInterrupt(), "stopped, cancelled: here", {"outcome": "stopped"}),
    ],
    ids=["exception", "status", "text", "success", "interrupt"],
)
def test_run_records_its_outcome(url: str, error: BaseException, note: str, run: dict[str, object]) -> None:
    with tenure.Tenure(url, api_key=KEY, note="here") as locks:
        with pytest.raises(type(error)) as caught:
            locks.once("job", every="1h")(throw)(error)
        assert caught.value is error
        assert last_grant(locks, "job")["note"] == note
        view = locks.why("job")
        assert (view["purpose"], view["last_run"]["run"]) == ("job", run)


def test_cancelled_run_is_stopped(work: Callable[[AsyncTest], None]) -> None:
    async def test(locks: aio.Tenure) -> None:
        has_begun = asyncio.Event()

        @locks.once("job", every="1h")
        async def job() -> None:
            has_begun.set()
            await asyncio.Event().wait()

        task = asyncio.create_task(job())
        await has_begun.wait()
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert (await locks.why("job"))["history"][0]["note"].startswith("stopped, cancelled: ")

    work(test)


def test_long_note_is_shortened(url: str) -> None:
    with tenure.Tenure(url, api_key=KEY, note="x" + "é" * 511) as locks:
        with pytest.raises(KeyError):
            locks.once("job", every="1h")(throw)(KeyError())
        assert last_grant(locks, "job")["note"] == "failed: x" + "é" * 507


def test_failed_run_is_released_if_its_outcome_gets_no_response(proxy: Proxy) -> None:
    proxy.lose_requests("POST /v1/renew", 100)
    with tenure.Tenure(proxy.url, api_key=KEY) as locks:
        with pytest.raises(KeyError):
            locks.once("unrecorded", every="1h")(throw)(KeyError())
        assert b"POST /v1/renew" in proxy.received
        assert holders(locks, "unrecorded") == []


def test_close_records_an_open_run_as_stopped(url: str, locks: tenure.Tenure) -> None:
    closing, has_begun, may_end = tenure.Tenure(url, api_key=KEY, note="here"), threading.Event(), threading.Event()

    @closing.once("job", every="1h")
    def job() -> None:
        has_begun.set()
        may_end.wait(SOON)

    thread = threading.Thread(target=pytest.raises, args=(tenure.LockLostError, job))
    thread.start()
    assert has_begun.wait(SOON)
    closing.close(timeout=0)
    may_end.set()
    thread.join(SOON)
    eventually(lambda: not holders(locks, "job"))
    last = last_grant(locks, "job")
    assert (last["run"]["outcome"], last["note"]) == ("stopped", "stopped, client closed: here")


def test_close_records_the_run_of_a_task_as_stopped(work: Callable[[AsyncTest], None], locks: tenure.Tenure) -> None:
    async def test(closing: aio.Tenure) -> None:
        has_begun = asyncio.Event()

        @closing.once("job", every="1h")
        async def job() -> None:
            has_begun.set()
            await asyncio.Event().wait()

        task = asyncio.create_task(job())
        await has_begun.wait()
        await closing.close(timeout=0)
        with pytest.raises(tenure.LockLostError):
            await task

    work(test)
    last = last_grant(locks, "job")
    assert last["run"]["outcome"] == "stopped"
    assert last["note"].startswith("stopped, client closed: ")


@pytest.mark.parametrize(
    "start",
    [
        "threading.Thread(target=asyncio.run, args=[job()], daemon=True).start(); has_begun.wait()",
        "loop = asyncio.new_event_loop(); task = loop.create_task(job()); loop.run_until_complete(begun())",
    ],
    ids=["thread", "task"],
)
def test_run_is_stopped_at_the_exit(run: Callable[..., Script], locks: tenure.Tenure, start: str) -> None:
    script = run(
        f"""
        import asyncio, threading
        from tenure import aio

        has_begun = threading.Event()

        @aio.Tenure().once("job", every="1h")
        async def job():
            has_begun.set()
            await asyncio.Event().wait()

        async def begun():
            await asyncio.to_thread(has_begun.wait)

        {start}
        """
    )
    assert script.end()[0] == 0
    eventually(lambda: not holders(locks, "job"))
    assert last_grant(locks, "job")["run"]["outcome"] == "stopped"
    assert locks.lock("job").try_acquire() is None


def test_overdue_run_of_a_daemon_thread_keeps_its_lock_at_the_exit(
    run: Callable[..., Script], locks: tenure.Tenure
) -> None:
    script = run(
        """
        import threading, tenure

        has_begun = threading.Event()

        @tenure.Tenure().once("job", every="10ms")
        def job():
            has_begun.set()
            threading.Event().wait()

        threading.Thread(target=job, daemon=True).start()
        has_begun.wait()
        """
    )
    assert script.end() == (0, "")
    first = locks.why("job")["history"][-1]
    assert (first["ended"], first["run"]["outcome"]) == ("handed_over", "stopped")


def test_run_has_finished_if_close_overtakes_its_release(proxy: Proxy, server: Server) -> None:
    proxy.lose_requests("POST /v1/release", 1000)
    with tenure.Tenure(proxy.url, api_key=KEY) as closing:
        closing.once("unreleased", every="1h")(lambda: None)()
    assert b"POST /v1/renew" not in proxy.received
    with tenure.Tenure(server.url, api_key=KEY) as locks:
        assert last_grant(locks, "unreleased")["run"]["outcome"] == "finished"


def test_run_has_failed_if_close_overtakes_its_outcome(proxy: Proxy, server: Server) -> None:
    # Both `renew` and `release`.
    proxy.lose_requests("POST /v1/re", 1000)
    with tenure.Tenure(proxy.url, api_key=KEY) as closing:
        with pytest.raises(KeyError):
            closing.once("overtaken", every="1h")(throw)(KeyError())
        proxy.lose_requests("POST /v1/release", 1000)
    with tenure.Tenure(server.url, api_key=KEY) as locks:
        assert last_grant(locks, "overtaken")["run"]["outcome"] == "failed"


def test_close_ends_the_session_if_an_outcome_gets_no_response(proxy: Proxy, server: Server) -> None:
    proxy.lose_requests("POST /v1/renew", 1000)
    closing = tenure.Tenure(proxy.url, api_key=KEY, session_ttl="1h")
    with closing, pytest.raises(KeyError):
        closing.once("unmarked", every="1h")(throw)(KeyError())
    assert b"POST /v1/renew" in proxy.received
    with tenure.Tenure(server.url, api_key=KEY) as locks:
        eventually(lambda: not holders(locks, "unmarked"))


def test_only_the_lock_of_a_job_or_an_election_has_its_prefix(locks: tenure.Tenure) -> None:
    @locks.once("job", every="1h")
    def job() -> None:
        with contextlib.suppress(KeyError), locks.lock("inner"):
            raise KeyError

    with locks.lock("outer"), locks.election("leader").campaign("here"):
        job()
    outer, leader, run, inner = (last_grant(locks, name) for name in ("outer", "leader", "job", "inner"))
    owner = outer["owner"]
    assert (leader["owner"], run["owner"], inner["owner"]) == (f"candidate-{owner}", f"once-{owner}", owner)
    assert run["note"] == inner["note"] == outer["note"]


def test_job_can_enter_its_own_lock_only_as_reentrant(locks: tenure.Tenure) -> None:
    @locks.once("job", every="1h")
    def job() -> str:
        with contextlib.suppress(KeyError), locks.lock("job", reentrant=True):
            raise KeyError
        with pytest.raises(tenure.RequestError, match="holds job already"), locks.lock("job"):
            pass
        assert job() is None
        return "done"

    assert job() == "done"
    assert not last_grant(locks, "job")["note"].startswith("failed")


@pytest.mark.parametrize("wanted_by_rival", ["outer", "job", "inner"])
def test_deadlock_in_a_job_is_reported(locks: tenure.Tenure, wanted_by_rival: str) -> None:
    def wait_as_rival() -> None:
        with locks.lock("b"), contextlib.suppress(tenure.LockLostError), locks.lock(wanted_by_rival):
            pass

    rival = threading.Thread(target=wait_as_rival)

    @locks.once("job", every="1h")
    def job() -> None:
        with locks.lock("inner"):
            rival.start()
            await_waiters(locks, wanted_by_rival, 1)
            with locks.lock("b", wait=SOON / 4):
                pass

    with pytest.raises(tenure.DeadlockError), locks.lock("outer"):
        job()
    # The rival may wait for the next run.
    break_lock(locks, "job")
    rival.join(SOON)


def test_generator_that_raises_has_failed(locks: tenure.Tenure) -> None:
    @locks.once("job", every="1h")
    def job() -> Iterator[int]:
        yield 1
        raise KeyError

    with pytest.raises(KeyError):
        list(job())
    assert last_grant(locks, "job")["note"].startswith("failed: ")
