"""The lock with the methods of `threading.Lock` and of redis-py's."""

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from conftest import SOON, AsyncTest, break_lock, holders

import tenure
from tenure import aio


@pytest.fixture(params=["threading", "tenure"])
def create(request: pytest.FixtureRequest, locks: tenure.Tenure) -> Callable[[bool], Any]:
    if request.param == "threading":
        return lambda reentrant: threading.RLock() if reentrant else threading.Lock()
    return lambda reentrant: locks.mutex("a", reentrant=reentrant)


def test_it_behaves_as_a_lock_of_threading(create: Callable[[bool], Any]) -> None:
    lock = create(False)
    assert lock.acquire() is True
    assert lock.locked()
    assert lock.acquire(False) is False
    assert lock.acquire(timeout=0.01) is False
    with pytest.raises(ValueError, match="timeout"):
        lock.acquire(False, 1)
    with ThreadPoolExecutor(1) as pool:
        pool.submit(lock.release).result()
    with pytest.raises(RuntimeError):
        lock.release()
    with lock:
        lock.release()
        assert not lock.locked()
        lock.acquire()
    assert not lock.locked()


def test_it_behaves_as_a_reentrant_lock_of_threading(create: Callable[[bool], Any]) -> None:
    lock = create(True)
    with ThreadPoolExecutor(1) as pool:
        with lock:
            assert lock.acquire(False)
            with lock, pytest.raises(RuntimeError):
                pool.submit(lock.release).result()
            lock.release()
            assert not pool.submit(lock.acquire, False).result()
        assert pool.submit(lock.acquire, False).result()
        pool.submit(lock.release).result()


@pytest.mark.parametrize("reentrant", [False, True])
def test_it_can_be_the_lock_of_a_condition(create: Callable[[bool], Any], reentrant: bool) -> None:
    condition = threading.Condition(create(reentrant))

    def notify() -> None:
        with condition:
            condition.notify()

    with ThreadPoolExecutor(1) as pool, condition:
        pool.submit(notify)
        assert condition.wait(SOON)


def test_it_has_the_methods_of_redis_py(locks: tenure.Tenure) -> None:
    lock = locks.mutex("a", at_most=10, wait=0)
    assert lock.acquire(blocking=True, blocking_timeout=5)
    assert lock.owned()
    assert holders(locks, "a") == [lock.grant.token]
    assert not lock.acquire()
    assert lock.extend(10)
    assert 10 < lock.grant.valid_for <= 20
    assert lock.reacquire()
    assert lock.grant.valid_for <= 10
    lock.release()
    assert not lock.owned()


def test_release_after_a_loss_leaves_the_next_holder_alone(locks: tenure.Tenure) -> None:
    lock = locks.mutex("a")
    lock.acquire()
    break_lock(locks, "a")
    with ThreadPoolExecutor(1) as pool:
        pool.submit(lock.acquire).result()
        with pytest.raises(tenure.LockLostError):
            lock.release()
        assert pool.submit(lock.owned).result()
        assert lock.locked()
        pool.submit(lock.release).result()


def test_tasks_have_it_too(work: Callable[[AsyncTest], None]) -> None:
    async def test(locks: aio.Tenure) -> None:
        lock = locks.mutex("a")
        # As `wait_for` does before Python 3.12.
        assert await asyncio.ensure_future(lock.acquire())
        assert await lock.owned()
        assert not await lock.acquire(blocking=False)
        await lock.release()
        async with lock:
            assert await lock.locked()
        assert not await lock.locked()

    work(test)


def test_other_threads_do_not_release_by_mistake(locks: tenure.Tenure) -> None:
    lock = locks.mutex("a")
    with ThreadPoolExecutor(1) as pool:
        with lock, pytest.raises(RuntimeError):
            pool.submit(lock.release).result()
        lock.acquire()
        assert not pool.submit(lock.acquire, False).result()
        for use in (lock.release, lambda: lock.grant):
            with pytest.raises(RuntimeError):
                pool.submit(use).result()
    assert lock.owned()
    lock.release()


def test_grant_that_has_expired_is_forgotten(locks: tenure.Tenure) -> None:
    lock = locks.mutex("a")
    lock.acquire()
    break_lock(locks, "a")
    lock.grant.wait_lost(SOON)
    lock.acquire()
    with ThreadPoolExecutor(1) as pool:
        pool.submit(lock.release).result()
    assert not lock.locked()
