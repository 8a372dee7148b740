"""Which grant the end of `with` releases, and which blocks are nested in each other."""

import asyncio
import contextlib
import contextvars
import logging
from collections.abc import AsyncIterator, Callable, Generator, Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import KEY, SOON, AsyncTest, await_waiters, break_lock, eventually, holders

import tenure
from tenure import aio


def hold(lock: tenure.Lock) -> Generator[tenure.Grant, None, None]:
    with lock as grant:
        yield grant


def hold_by_stack(lock: tenure.Lock) -> Generator[tenure.Grant, None, None]:
    with contextlib.ExitStack() as stack:
        yield stack.enter_context(lock)


class Wrapper:
    def __init__(self, lock: tenure.Lock) -> None:
        self._lock = lock

    def __enter__(self) -> tenure.Grant:
        return self._lock.__enter__()

    def __exit__(self, *_: object) -> None:
        self._lock.__exit__(None, None, None)


def hold_by_wrapper(lock: tenure.Lock) -> Generator[tenure.Grant, None, None]:
    with Wrapper(lock) as grant:
        yield grant


held = contextlib.contextmanager(hold)


@pytest.mark.parametrize("generate", [hold, hold_by_stack, hold_by_wrapper])
def test_block_releases_its_own_grant_on_any_thread(
    locks: tenure.Tenure, generate: Callable[[tenure.Lock], Generator[tenure.Grant, None, None]]
) -> None:
    lock = locks.lock("a", permits=3)
    blocks = [generate(lock) for _ in range(3)]
    tokens = [next(block).token for block in blocks]
    with ThreadPoolExecutor(1) as pool:
        pool.submit(blocks[1].close).result()
    assert holders(locks, "a") == [tokens[0], tokens[2]]
    blocks[0].close()
    assert holders(locks, "a") == [tokens[2]]
    blocks[2].close()


def test_manual_exit_finds_the_grant(locks: tenure.Tenure) -> None:
    lock = locks.lock("a")
    # As a framework does that looks at the methods first.
    methods = [lock.__enter__, lock.__exit__]
    grant = lock.__enter__()
    del methods
    assert grant.valid_for
    with ThreadPoolExecutor(1) as pool:
        pool.submit(lambda: lock.__exit__(None, None, None)).result()
    assert not lock.locked()
    with pytest.raises(RuntimeError, match="was not acquired"):
        lock.__exit__(None, None, None)


@pytest.mark.parametrize("reentrant", [False, True])
@pytest.mark.parametrize("is_context_copied", [False, True])
def test_requests_on_one_thread_of_a_pool_wait_for_each_other(
    locks: tenure.Tenure, reentrant: bool, is_context_copied: bool
) -> None:
    first, second = (held(locks.lock("a", reentrant=reentrant)) for _ in range(2))

    def enter(manager: contextlib.AbstractContextManager[tenure.Grant]) -> tenure.Grant:
        return contextvars.copy_context().run(manager.__enter__) if is_context_copied else manager.__enter__()

    with ThreadPoolExecutor(1) as pool:
        token = pool.submit(enter, first).result().token
        waiting = pool.submit(enter, second)
        await_waiters(locks, "a", 1)
        first.__exit__(None, None, None)
        assert waiting.result(SOON).token > token
    second.__exit__(None, None, None)
    assert holders(locks, "a") == []


def test_block_behind_a_wrapper_is_nested(locks: tenure.Tenure) -> None:
    def take(stack: contextlib.ExitStack) -> tenure.Grant:
        return stack.enter_context(locks.lock("a"))

    def nest() -> None:
        with held(locks.lock("a")), pytest.raises(tenure.RequestError, match="reentrant=True"):
            held(locks.lock("a")).__enter__()
        with contextlib.ExitStack() as stack:
            token = take(stack).token
            with locks.lock("a", reentrant=True, wait=0) as inner:
                assert inner.token == token
        with locks.lock("a").acquire(), locks.lock("a", reentrant=True, wait=0):
            pass

    nest()
    with ThreadPoolExecutor(1) as pool:
        pool.submit(nest).result(SOON)


def test_blocking_lock_of_another_task_is_not_waited_for(locks: tenure.Tenure) -> None:
    async def enter() -> None:
        with locks.lock("a"):
            await asyncio.sleep(0)

    async def main() -> tuple[object, ...]:
        return await asyncio.gather(enter(), enter(), return_exceptions=True)

    assert [getattr(result, "code", None) for result in asyncio.run(main())] == [None, "already_held"]


def test_async_block_can_end_in_another_task(work: Callable[[AsyncTest], None], locks: tenure.Tenure) -> None:
    async def test(client: aio.Tenure) -> None:
        async def rows() -> AsyncIterator[int]:
            async with client.lock("a"):
                yield 1
                yield 2

        async for _ in rows():
            break
        async with client.lock("a"):
            pass
        # The task that has left the loop is not cancelled.
        async for _ in rows():
            break
        await client.close()
        await asyncio.sleep(0)

    work(test)
    # `close` does not wait for a block of its own task.
    eventually(lambda: not holders(locks, "a"))


def test_lost_grant_cannot_be_entered(locks: tenure.Tenure) -> None:
    grant = locks.lock("a").acquire()
    break_lock(locks, "a")
    grant.wait_lost(SOON)
    with pytest.raises(tenure.LockLostError, match="an operator"), grant:
        pytest.fail("it runs without the lock")
    with locks.lock("a") as released:
        pass
    with pytest.raises(tenure.LockLostError, match="released"), released:
        pytest.fail("it runs without the lock")


def test_reentrant_lock_is_held_until_the_last_block_ends(locks: tenure.Tenure) -> None:
    lock = locks.lock("a", reentrant=True)
    with lock as outer:
        with lock as inner, locks.lock("a", shared=True, reentrant=True) as reader, lock.acquire() as kept:
            assert outer.token == inner.token == reader.token == kept.token
        assert not inner.valid_for
        assert holders(locks, "a") == [outer.token]
        with ThreadPoolExecutor(1) as pool:
            assert pool.submit(lock.try_acquire).result() is None
        late = hold(lock)
        next(late)
    assert holders(locks, "a") == [outer.token]
    late.close()
    assert holders(locks, "a") == []


def test_reentrant_lock_does_not_share_a_weaker_or_lost_grant(locks: tenure.Tenure) -> None:
    lock = locks.lock("a", reentrant=True)
    with locks.lock("a", shared=True), pytest.raises(tenure.RequestError, match="does not cover"), lock:
        pytest.fail("it writes under a shared lock")
    outer = lock.acquire()
    break_lock(locks, "a")
    outer.wait_lost(SOON)
    with pytest.raises(tenure.LockLostError), lock:
        pytest.fail("it runs without the lock")
    outer.release()


def test_reentrant_lock_excludes_other_tasks(work: Callable[[AsyncTest], None]) -> None:
    async def test(locks: aio.Tenure) -> None:
        lock = locks.lock("a", reentrant=True)
        async with lock as outer, lock as inner:
            assert inner.token == outer.token
            assert await asyncio.create_task(lock.try_acquire()) is None

    work(test)


@pytest.fixture
def warned(caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[], bool]]:
    monkeypatch.setattr("tenure._self_wait.RELATED_WAIT_MAX", 0.0)
    with caplog.at_level(logging.WARNING, "tenure"):
        yield lambda: "for the lock a, which it holds itself" in caplog.text


def test_task_that_waits_for_its_parent_is_reported(
    work: Callable[[AsyncTest], None], warned: Callable[[], bool], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tenure._self_wait.UNRELATED_WAIT_MAX", 2 * SOON)

    async def test(locks: aio.Tenure) -> None:
        async with locks.lock("a"):
            child = asyncio.create_task(locks.lock("a").acquire())
            await asyncio.to_thread(eventually, warned)
        await (await child).release()

    work(test)


def test_wait_for_another_thread_and_client_is_reported(
    url: str, locks: tenure.Tenure, warned: Callable[[], bool], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tenure._self_wait.UNRELATED_WAIT_MAX", 0.0)
    with tenure.Tenure(url, api_key=KEY) as other, ThreadPoolExecutor(1) as pool:
        with locks.lock("a"):
            waiting = pool.submit(other.lock("a").acquire)
            eventually(warned)
        waiting.result().release()
