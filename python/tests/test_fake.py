"""The fake server. Each test with `backend` also runs against a real one."""

import asyncio
import contextlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from conftest import KEY, SOON, await_waiters, break_lock

import tenure
from tenure import aio
from tenure.testing import FakeServer


class RealServer:
    """The methods of `FakeServer`, by an operator's client."""

    def __init__(self, url: str, operator: tenure.Tenure) -> None:
        self.url, self._operator = url, operator

    def hold(self, name: str, permits: int | None = None) -> tenure.Lock:
        return self._operator.lock(name, permits=permits, weight=permits or 1, note="FakeServer.hold")

    def lose(self, name: str) -> None:
        break_lock(self._operator, name)

    def recall(self, name: str) -> None:
        path = f"/v1/locks/{self._operator.why(name)['name']}/recall"
        self._operator.call("POST", path, {"within": 60, "reason": "test"})


Backend = FakeServer | RealServer


@pytest.fixture
def fake(monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeServer]:
    monkeypatch.delenv("TENURE_BIN")
    monkeypatch.setenv("PATH", "")
    with FakeServer() as running:
        yield running


@pytest.fixture(params=["fake", "real"])
def backend(request: pytest.FixtureRequest) -> Any:
    get = request.getfixturevalue
    return get("fake") if request.param == "fake" else RealServer(get("url"), get("locks"))


@pytest.fixture
def client(backend: Backend) -> Iterator[tenure.Tenure]:
    with tenure.Tenure(backend.url, api_key=KEY) as opened:
        yield opened


@pytest.mark.parametrize("permits", [None, 3])
def test_busy_lock_is_refused(backend: Backend, client: tenure.Tenure, permits: int | None) -> None:
    with backend.hold("a/1", permits):
        for wait in (0, 0.05):
            with pytest.raises(tenure.LockHeldError, match="a/1 is held by FakeServer"):
                client.lock("a/1", wait=wait, permits=permits).acquire()
        assert client.lock("b", "a/1", permits=permits).try_acquire() is None
        assert [client.lock(name).locked() for name in ("a/1", "b")] == [True, False]
    with client.lock("b", "a/1", wait=0) as grant:
        assert set(grant.tokens) == {"a/1", "b"}


def test_waiters_get_rising_tokens_in_order(backend: Backend, client: tenure.Tenure) -> None:
    async def test() -> list[int]:
        async def token() -> int:
            async with locks.lock("a") as grant:
                return grant.token

        async with aio.Tenure(backend.url, api_key=KEY) as locks:
            with backend.hold("a"):
                cancelled, *calls = [asyncio.create_task(token()) for _ in range(5)]
                await asyncio.to_thread(await_waiters, client, "a", 5)
                cancelled.cancel()
                await asyncio.to_thread(await_waiters, client, "a", 4)
            return await asyncio.gather(*calls)

    tokens = asyncio.run(asyncio.wait_for(test(), SOON))
    assert tokens == sorted(set(tokens))


def test_readers_do_not_pass_a_writer(client: tenure.Tenure) -> None:
    reader = client.lock("a", shared=True, wait=0)
    with ThreadPoolExecutor(1) as threads, reader.acquire(), reader.acquire():
        writer = threads.submit(client.lock("a", wait=SOON).acquire)
        await_waiters(client, "a", 1)
        assert reader.try_acquire() is None
    assert writer.result().release()


def test_semaphore_has_one_size(client: tenure.Tenure) -> None:
    with client.lock("a", permits=3, weight=2).acquire(), client.lock("a", permits=3, wait=0).acquire():
        assert client.lock("a", permits=3).try_acquire() is None
        with pytest.raises(tenure.RequestError, match="number of permits"):
            client.lock("a", permits=4).try_acquire()


def test_nested_block_is_an_error(client: tenure.Tenure) -> None:
    with client.lock("a"), pytest.raises(tenure.RequestError, match="holds a already"), client.lock("a", wait=0):
        pass


def test_at_least_outlasts_the_release(client: tenure.Tenure) -> None:
    assert client.lock("a", at_least="1h").acquire().release()
    assert client.lock("a").try_acquire() is None


def test_longest_at_least_counts(client: tenure.Tenure) -> None:
    for grant in [client.lock("a", shared=True, at_least=span).acquire() for span in ("1h", "1ms")]:
        assert grant.release()
    with pytest.raises(tenure.LockHeldError):
        client.lock("a", wait=0.05).acquire()


def test_at_least_outlasts_a_hand_over(client: tenure.Tenure) -> None:
    assert client.resume(client.lock("a", at_least="1h").acquire().hand_over()).release()
    assert client.lock("a").try_acquire() is None


def test_break_ends_at_least_only_for_its_lock(backend: Backend, client: tenure.Tenure) -> None:
    grant = client.lock("a", "b", at_least="1h").acquire()
    backend.lose("a")
    assert not grant.release()
    assert client.lock("b").try_acquire() is None
    assert client.lock("a", wait=0).acquire().release()


def test_waiters_are_cancelled_together(backend: Backend, client: tenure.Tenure) -> None:
    async def test() -> None:
        async with aio.Tenure(backend.url, api_key=KEY) as locks:
            calls = [asyncio.create_task(locks.lock("a").acquire()) for _ in range(50)]
            await asyncio.to_thread(await_waiters, client, "a", len(calls))
            for call in calls:
                call.cancel()
            await asyncio.to_thread(await_waiters, client, "a", 0)

    with backend.hold("a"):
        asyncio.run(test())


@pytest.mark.parametrize(("method", "reason"), [("lose", "broken"), ("recall", "recalled")])
def test_holder_is_told(backend: Backend, client: tenure.Tenure, method: str, reason: str) -> None:
    grant = client.lock("a").acquire()
    getattr(backend, method)("a")
    stop = grant.should_stop if isinstance(backend, FakeServer) else grant.wait_stop(SOON)
    assert stop
    assert stop.reason == reason
    assert client.lock("a").locked() == grant.release() == (method == "recall")


def test_loss_cancels_a_task(backend: Backend) -> None:
    async def test() -> None:
        async with aio.Tenure(backend.url, api_key=KEY) as locks, locks.lock("a"):
            backend.lose("a")
            await asyncio.Event().wait()

    with pytest.raises(tenure.LockLostError):
        asyncio.run(asyncio.wait_for(test(), SOON))


def test_handle_works_once_and_expires(client: tenure.Tenure) -> None:
    first = client.lock("a").acquire()
    handle = first.hand_over()
    assert client.lock("a").try_acquire() is None
    second = client.resume(handle)
    assert second.token > first.token
    with pytest.raises(tenure.LockLostError):
        client.resume(handle)
    second.hand_over(good_for=0.1)
    assert client.lock("a", wait=SOON).acquire().release()


def test_leader_announces_its_value(client: tenure.Tenure) -> None:
    election = client.election("a")
    with election.campaign("first") as grant:
        assert election.leader() == tenure.Leader("first", grant.token)
        grant.set_note("second")
        assert election.leader() == tenure.Leader("second", grant.token)
    assert election.leader() is None


@pytest.mark.parametrize("timing", [{"every": "1h"}, {"schedule": "0 0 1 1 *"}])
def test_job_runs_once(client: tenure.Tenure, timing: dict[str, Any]) -> None:
    def job() -> bool:
        return tenure.scheduled_at() is not None

    results = [client.once("a", rerun=rerun, **timing)(job)() for rerun in (False, False, True)]
    assert results == ["schedule" in timing, None, "schedule" in timing]


def test_failed_job_is_retried(client: tenure.Tenure) -> None:
    job = client.once("a", every="1h", retries=1)(lambda: 1 / 0)
    for _ in range(2):
        with pytest.raises(ZeroDivisionError):
            job()
    assert job() is None


def test_run_can_be_lost(backend: Backend, client: tenure.Tenure) -> None:
    with pytest.raises(tenure.LockLostError):
        client.once("a", every="1h")(backend.lose)("a")


def test_jobs_can_be_reset(fake: FakeServer, cleanup: contextlib.ExitStack) -> None:
    job = cleanup.enter_context(tenure.Tenure(fake.url)).once("a", schedule="0 0 1 1 *")(lambda: 1)
    assert [job(), job()] == [1, None]
    fake.reset_jobs()
    assert job() == 1


def test_free_lock_cannot_be_lost(fake: FakeServer) -> None:
    with pytest.raises(LookupError, match="nobody holds the lock a"):
        fake.lose("a")


@pytest.mark.parametrize(
    "call",
    [
        "locks.table('t').get('k')",
        "locks.table('t').create('k', 1)",
        "locks.resources('r').create('a', 1)",
        "locks.publish('t', 1)",
        "locks.subscribe('t')",
        "locks.changes()",
        "list(locks.election('a').leaders())",
    ],
)
def test_other_calls_name_the_fake(fake: FakeServer, call: str) -> None:
    with tenure.Tenure(fake.url) as locks, pytest.raises(tenure.RequestError, match="FakeServer does not support"):
        eval(call, {"locks": locks})
