"""What the server learns about the runs of scheduled jobs."""

import asyncio
import contextlib
import secrets
import socket
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from conftest import KEY, SOON, AsyncTest, Proxy, Script, Server, await_waiters, break_lock, eventually, holders

import tenure
from tenure import aio

# Its periods do not end during a test.
LEAP_DAYS = "0 12 29 2 *"


def throw(error: BaseException) -> None:
    raise error


def last_grant(locks: tenure.Tenure, name: str) -> Any:
    return locks.why(name)["history"][0]


def job_view(locks: tenure.Tenure, name: str) -> Any:
    return locks.call("GET", f"/v1/jobs/{locks.why(name)['name']}")


def outcomes(locks: tenure.Tenure, name: str) -> list[str]:
    return [run["outcome"] for run in job_view(locks, name)["runs"]]


def key_with_sessions(locks: tenure.Tenure, count: int) -> str:
    fields = {"name": secrets.token_hex(8), "roles": ["lock"], "sessions": count}
    return str(locks.call("POST", "/v1/keys", fields)["key"])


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
@pytest.mark.parametrize("sessions", [2, 1], ids=["jobs", "lock"])
def test_run_records_its_outcome(
    url: str, locks: tenure.Tenure, sessions: int, error: BaseException, note: str, run: dict[str, object]
) -> None:
    with tenure.Tenure(url, api_key=key_with_sessions(locks, sessions), note="here") as client, client.lock("other"):
        with pytest.raises(type(error)) as caught:
            client.once("job", every="1h")(throw)(error)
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


def test_interval_uses_the_session_of_the_client_if_it_gets_no_other(url: str, locks: tenure.Tenure) -> None:
    with tenure.Tenure(url, api_key=key_with_sessions(locks, 1)) as limited, limited.lock("other") as other:
        locks.once("done", every="1h")(list)()
        assert limited.once("done", every="1h")(list)() is None
        assert [limited.once("job", every="1h")(list)() for _ in range(2)] == [[], None]
        with pytest.raises(KeyError):
            limited.once("bad", every="1h")(throw)(KeyError())
        assert outcomes(locks, "job") + outcomes(locks, "bad") == ["finished", "failed"]
        for once in (limited.once("new", schedule=LEAP_DAYS), limited.once("new", every="1h", ttl="1m")):
            with pytest.raises(tenure.RequestError, match="sessions"):
                once(list)()
        assert holders(locks, "other") == [other.token]


def test_interval_of_a_task_uses_the_session_of_the_client(url: str, locks: tenure.Tenure) -> None:
    async def job() -> str:
        return "ran"

    async def test(key: str) -> list[str | None]:
        async with aio.Tenure(url, api_key=key) as limited, limited.lock("other"):
            return [await limited.once("job", every="1h")(job)() for _ in range(2)]

    assert asyncio.run(test(key_with_sessions(locks, 1))) == ["ran", None]
    assert outcomes(locks, "job") == ["finished"]


def test_job_with_a_lock_delay_does_not_run_twice_for_lack_of_a_session(url: str, locks: tenure.Tenure) -> None:
    locks.once("job", every="1h")(list)()
    limited = tenure.Tenure(url, api_key=key_with_sessions(locks, 1), lock_delay=1)
    with limited, limited.lock("other"), pytest.raises(tenure.RequestError, match="sessions"):
        limited.once("job", every="1h")(list)()


def test_long_note_is_shortened(url: str) -> None:
    with tenure.Tenure(url, api_key=KEY, note="x" + "é" * 511) as locks:
        with pytest.raises(KeyError):
            locks.once("job", every="1h")(throw)(KeyError())
        assert last_grant(locks, "job")["note"] == "failed: x" + "é" * 507


def test_scheduled_job_is_retried_skipped_and_rerun(start: Callable[..., Server]) -> None:
    threads = set(threading.enumerate())
    with tenure.Tenure(start("--durability", "memory").url, api_key=KEY) as locks:

        def ttls() -> list[float]:
            return [session["ttl"] for session in locks.call("GET", "/v1/sessions")["sessions"]]

        once = locks.once("job", schedule=LEAP_DAYS, time_zone=ZoneInfo("Asia/Tokyo"), retries=2, hung_after="1h")
        with pytest.raises(KeyError):
            once(throw)(KeyError())
        assert 600 in (once(ttls)() or [])
        assert once(ttls)() is None
        assert 99 in (locks.once("job", schedule=LEAP_DAYS, time_zone="Asia/Tokyo", rerun=True, ttl=99)(ttls)() or [])
        runs = job_view(locks, "job")["runs"]
        assert [run["kind"] for run in runs] == ["rerun", "retry", "scheduled"]
        assert (runs[2]["detail"], runs[2]["host"]) == ("KeyError", socket.gethostname())
        eventually(lambda: not ttls())
        eventually(lambda: not [each for each in set(threading.enumerate()) - threads if "tenure" in each.name])


def test_wrong_or_changed_schedule_is_reported(locks: tenure.Tenure, caplog: pytest.LogCaptureFixture) -> None:
    with pytest.raises(ValueError, match="Europe/Bern"):
        locks.once("job", schedule=LEAP_DAYS, time_zone="Europe/Bern")(int)()
    with pytest.raises(TypeError, match="either every or schedule"):
        locks.once("job", schedule=LEAP_DAYS, every="1h")
    locks.once("job", every="1h")(int)()
    locks.once("job", schedule=LEAP_DAYS)(int)()
    eventually(lambda: "give all machines the same one" in caplog.text)


def test_due_job_waits_for_its_lock_until_close(proxy: Proxy, server: Server) -> None:
    with tenure.Tenure(server.url, api_key=KEY) as rival, rival.lock("never-free"), ThreadPoolExecutor() as pool:
        with tenure.Tenure(proxy.url, api_key=KEY) as locks:
            with rival.lock("soon-free"):
                served = pool.submit(locks.once("soon-free", schedule=LEAP_DAYS)(lambda: "done"))
                closed = pool.submit(locks.once("never-free", schedule=LEAP_DAYS)(lambda: "done"))
                eventually(lambda: proxy.received.count(b'"continuation"') > 1)
            assert served.result(SOON) == "done"
        with pytest.raises(tenure.UnavailableError, match="closed"):
            closed.result(SOON)


def test_start_outlasts_its_session(start: Callable[..., Server]) -> None:
    proxy = Proxy(start("--durability", "memory").url)
    proxy.lose_requests("POST /v1/jobs/job/start", 1000)
    with (
        contextlib.closing(proxy),
        ThreadPoolExecutor() as pool,
        tenure.Tenure(proxy.url, api_key=KEY, retry=SOON) as locks,
    ):
        call = pool.submit(locks.once("job", every="1h")(lambda: "done"))
        eventually(lambda: b"/start" in proxy.received)
        locks.call("POST", "/v1/sessions/s-1/end", {"reason": "test"})
        proxy.lose_requests("POST /v1/jobs/job/start", 1)
        assert call.result(SOON) == "done"


def test_cancelled_start_leaves_the_job_due(
    work: Callable[[AsyncTest], None], locks: tenure.Tenure, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tenure._pending.Pending._accept", lambda *_: throw(asyncio.CancelledError()))

    async def test(client: aio.Tenure) -> None:
        with pytest.raises(asyncio.CancelledError):
            await client.once("job", every="1h")(asyncio.Event().wait)()
        eventually(lambda: outcomes(locks, "job") == [])

    work(test)


def test_broken_run_reports_its_loss(locks: tenure.Tenure, caplog: pytest.LogCaptureFixture) -> None:
    with pytest.raises(tenure.LockLostError) as caught:
        locks.once("job", every="1h")(break_lock)(locks, "job")
    assert (caught.value.reason, caught.value.why) == ("broken", "test")
    eventually(lambda: "the outcome of job is not recorded" in caplog.text)


def test_failure_of_a_run_without_a_session_is_repeated(url: str, locks: tenure.Tenure, proxy: Proxy) -> None:
    proxy.lose_requests("POST /v1/renew", 4)
    limited = tenure.Tenure(f"{proxy.url}?{url.partition('?')[2]}", api_key=key_with_sessions(locks, 1), retry=SOON)
    with limited, limited.lock("other"), pytest.raises(KeyError):
        limited.once("job", every="1h")(throw)(KeyError())
    assert outcomes(locks, "job") == ["failed"]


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
    assert outcomes(locks, "job") == ["stopped"]
    view = locks.why("job")
    assert view["history"][0]["run"] == view["last_run"]["run"] == {"outcome": "stopped"}
    assert locks.once("job", every="1h")(int)() is None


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


def test_close_waits_for_an_outcome_that_the_call_has_left(
    proxy: Proxy, server: Server, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("tenure._jobs.ANSWER_MAX", 0.0)
    proxy.lose_requests("POST /v1/jobs/overtaken/finish", 1000)
    closing = tenure.Tenure(proxy.url, api_key=KEY, retry=0)
    with pytest.raises(KeyError):
        closing.once("overtaken", every="1h")(throw)(KeyError())
    assert "the outcome of overtaken is not recorded yet" in caplog.text
    proxy.lose_requests("POST /v1/jobs/overtaken/finish", 3)
    closing.close(SOON)
    with tenure.Tenure(server.url, api_key=KEY) as locks:
        assert outcomes(locks, "overtaken") == ["failed"]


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
    rival.join(SOON)


def test_generator_that_raises_has_failed(locks: tenure.Tenure) -> None:
    @locks.once("job", every="1h")
    def job() -> Iterator[int]:
        yield 1
        raise KeyError

    with pytest.raises(KeyError):
        list(job())
    assert last_grant(locks, "job")["note"].startswith("failed: ")
