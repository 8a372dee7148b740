"""What the server learns about the runs of scheduled jobs."""

import asyncio
import contextlib
import threading
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from conftest import KEY, SOON, AsyncTest, Proxy, await_waiters, break_lock, holders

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
