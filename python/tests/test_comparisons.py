"""How a client and its server find the writes that the storage has lost, and find none otherwise."""

import asyncio
import contextlib
import os
import shutil
import signal
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from conftest import KEY, SOON, Proxy, Server, await_waiters, eventually, holders

import tenure
from tenure import aio
from tenure._comparison import page
from tenure._lease import GrantState, Lease

# No grant runs out during a test, which causes the keep-alives itself.
TTL = 2 * SOON


class Storage:
    """A server behind a proxy, whose data can go back in time."""

    def __init__(self, start: Callable[..., Server], directory: Path) -> None:
        self._data = directory / "data"
        self._backup = directory / "backup"
        self.server = start(f"--data={self._data}")
        self.proxy = Proxy(self.server.url)

    def back_up(self) -> None:
        self.server.process.send_signal(signal.SIGSTOP)
        os.waitpid(self.server.process.pid, os.WUNTRACED)
        shutil.copytree(self._data, self._backup)
        self.server.process.send_signal(signal.SIGCONT)

    def restore(self) -> None:
        self.server.stop()
        shutil.rmtree(self._data)
        self._backup.rename(self._data)
        self.server.start()

    def has_warned(self) -> bool:
        return "writes_lost" in self.server.log.read_text()

    def await_comparisons(self, client: tenure.Tenure | aio.Tenure) -> None:
        """Waits until each session has begun and completed two comparisons."""
        for session in client._client.state().live_sessions():
            path = f"/v1/sessions/{session.id}/compare".encode()
            self._await_requests(client, path, self.proxy.received.count(path) + 4)

    def _await_requests(self, client: tenure.Tenure | aio.Tenure, path: bytes, count: int) -> None:
        renew_until(client, lambda: self.proxy.received.count(path) >= count)


def renew_until(client: tenure.Tenure | aio.Tenure, condition: Callable[[], object]) -> None:
    def renew() -> object:
        for session in client._client.state().live_sessions():
            session.renew_now()
        return condition()

    eventually(renew)


@pytest.fixture
def storage(start: Callable[..., Server], tmp_path: Path) -> Iterator[Storage]:
    running = Storage(start, tmp_path)
    with contextlib.closing(running.proxy):
        yield running


@pytest.fixture
def other(storage: Storage) -> Iterator[tenure.Tenure]:
    with tenure.Tenure(storage.server.url, api_key=KEY, session_ttl=TTL) as client:
        yield client


@pytest.fixture
def direct(storage: Storage) -> Iterator[tenure.Tenure]:
    with tenure.Tenure(storage.server.url, api_key=KEY, session_ttl=TTL) as client:
        yield client


@pytest.fixture
def proxied(storage: Storage) -> Iterator[tenure.Tenure]:
    with tenure.Tenure(storage.proxy.url, api_key=KEY, session_ttl=TTL) as client:
        yield client


def test_pages_go_downwards_and_begin_again() -> None:
    requests = {number: {"number": number} for number in range(2, 602)}
    below = 700
    for numbers, lowest in [(range(601, 345, -1), 346), (range(345, 89, -1), 90), (range(89, 1, -1), 0)]:
        listed = [requests[number] for number in numbers]
        assert page(requests, below, []) == {"requests": listed, "from": lowest, "below": below, "differences": []}
        below = lowest
    assert page(requests, 258, [])["from"] == 0


def test_page_counts_locks_and_adds_the_open_requests_that_differ() -> None:
    names = [str(number) for number in range(128)]
    waiter = {"number": 5, "waits": names}
    holder = {"number": 4, "holds": [{"name": name, "token": 1} for name in names]}
    differences = [{"number": 9}, {"number": 4}, {"number": 2}, {"number": 1}]
    body = page({1: {"number": 1}, 3: {"number": 3}, 4: holder, 5: waiter, 9: {"number": 9}}, 6, differences)
    assert body["requests"] == [waiter, holder, {"number": 9}, {"number": 1}]
    assert (body["from"], body["differences"]) == (4, differences)


def test_end_of_a_lost_grant_leaves_a_later_one_with_the_same_token() -> None:
    lease = Lease(10, 10)
    lost = GrantState(lease)
    lease.add(lost, {"a": 1})
    lease.add(GrantState(lease), {"a": 1})
    lease.remove(lost)
    assert lease.name_of(1) == "a"


def test_lost_grant_release_and_waiter_are_found(storage: Storage, direct: tenure.Tenure, other: tenure.Tenure) -> None:
    with ThreadPoolExecutor(1) as pool, direct.lock("kept") as kept:
        with other.lock("wanted"):
            with direct.lock("released"):
                storage.back_up()
            grant = direct.lock("granted").acquire()
            waiter = pool.submit(direct.lock("wanted", wait=SOON).acquire)
            await_waiters(other, "wanted", 1)
            # The session's wait would report the restart, and the waiter would send its request without a comparison.
            kept._entry.ticket.session.waiters.repeat_all = lambda: None  # type: ignore[method-assign]
            storage.restore()
            renew_until(direct, lambda: grant.should_stop and not holders(other, "released"))
            renew_until(direct, lambda: other.why("wanted")["queue_length"])
        assert waiter.result(SOON).release()
        with pytest.raises(tenure.LockLostError, match="does not know it any more"):
            grant.check()
        assert holders(other, "kept") == [kept.token]
    assert storage.has_warned()


def test_run_of_a_job_learns_that_its_session_is_lost(storage: Storage, direct: tenure.Tenure) -> None:
    @direct.once("job", every="1h")
    def job() -> None:
        storage.restore()
        renew_until(direct, storage.has_warned)

    storage.back_up()
    with pytest.raises(tenure.LockLostError):
        job()


def test_nothing_is_lost_or_freed_without_a_lost_write(
    storage: Storage, proxied: tenure.Tenure, other: tenure.Tenure
) -> None:
    @proxied.once("job", every="1h")
    def job() -> list[int]:
        storage.await_comparisons(proxied)
        return holders(other, "job")

    unreachable = proxied.lock("unreachable").acquire()
    # As if a renewal had been late, but in time for the server.
    unreachable._entry.ticket.session.validity.until = 0.0
    assert unreachable.wait_lost()
    several = proxied.lock("a", "b").acquire()
    resumed = proxied.resume(other.lock("resumed").acquire().hand_over())
    handle = proxied.lock("handed").acquire().hand_over()
    proxied.lock("reserved", at_least="1h").acquire().release()
    released = proxied.lock("released").acquire()
    other.call("POST", "/v1/release", released._entry.ticket.target())
    with ThreadPoolExecutor(1) as pool, proxied.resources("disks").create("d", 1) as operation:
        with other.lock("wanted"):
            waiter = pool.submit(proxied.lock("wanted", wait=SOON).acquire)
            await_waiters(other, "wanted", 1)
            assert job()
        assert waiter.result(SOON).release()
        operation.check()
    assert holders(other, "unreachable") == [unreachable.token]
    assert not released.should_stop
    assert not other.lock("reserved").try_acquire()
    assert all(grant.release() for grant in (several, resumed, other.resume(handle)))
    assert not storage.has_warned()
    unreachable.release()
    released.release()


def test_blocked_event_loop_keeps_the_grant_that_it_has_not_seen(storage: Storage, other: tenure.Tenure) -> None:
    async def test() -> None:
        async with aio.Tenure(storage.proxy.url, api_key=KEY, session_ttl=TTL) as client:
            with other.lock("a"):
                waiter = asyncio.create_task(client.lock("a").acquire())
                await asyncio.to_thread(await_waiters, other, "a", 1)
            storage.await_comparisons(client)
            assert await (await waiter).release()

    asyncio.run(test())
    assert not storage.has_warned()


def test_failed_comparison_causes_no_move(storage: Storage) -> None:
    with tenure.Tenure(f"{storage.proxy.url},{storage.server.url}", api_key=KEY, session_ttl=TTL) as client:
        route = client._client.state().transport.route
        choice = route.choice
        with client.lock("a"):
            storage.proxy.lose_answer(r"POST \S+/compare")
            storage.await_comparisons(client)
        assert storage.proxy.losses == 1
        assert route.choice is choice
