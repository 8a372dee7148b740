"""Locks as threads use them."""

import os
import re
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import KEY, SOON, Server, await_waiters, break_lock

import tenure


def test_lock_is_held_and_released(locks: tenure.Tenure) -> None:
    with locks.lock("a", note="invoice run") as grant:
        assert grant.name == "a"
        assert 25 < grant.valid_for <= 30
        assert locks.why("a")["holders"][0]["note"] == "invoice run"
        assert locks.lock("a").try_acquire() is None
    assert grant.valid_for == 0
    assert locks.why("a")["holders"] == []


def test_tokens_rise(locks: tenure.Tenure) -> None:
    tokens = []
    for _ in range(3):
        with locks.lock("a") as grant:
            tokens.append(grant.token)
    assert tokens == sorted(set(tokens))


def test_end_of_a_wait_names_the_holder(url: str, locks: tenure.Tenure) -> None:
    # Opens the session, which could take all of the wait on a busy machine.
    locks.lock("b").acquire().release()
    lock = locks.lock("a", wait=0.2)
    with (
        tenure.Tenure(url, api_key=KEY) as other,
        other.lock("a", note="invoice run"),
        pytest.raises(tenure.LockHeldError, match="a is held by invoice run for") as caught,
    ):
        lock.acquire()
    assert isinstance(caught.value, TimeoutError)
    assert caught.value.code == "timed_out"
    assert locks.why("a")["queue_length"] == 0


def test_process_that_waits_for_itself_is_told(locks: tenure.Tenure) -> None:
    lock = locks.lock("a", wait=0)
    with lock.acquire(), pytest.raises(tenure.LockHeldError, match="a is held by this process for"):
        lock.acquire()
    with locks.lock("a", note="invoice run"), pytest.raises(tenure.LockHeldError, match=r"process \(invoice run\)"):
        lock.acquire()


def test_lock_tells_its_names_and_whether_it_is_held(locks: tenure.Tenure) -> None:
    both = locks.lock("a", "b")
    assert repr(both) == "<Lock a, b>"
    assert not both.locked()
    with locks.lock("b"):
        assert both.locked()


def test_grant_that_nothing_can_release_is_reported(locks: tenure.Tenure, caplog: pytest.LogCaptureFixture) -> None:
    lock = locks.lock("a")
    with pytest.warns(ResourceWarning, match="the lock a stays held"):
        lock.acquire()
    assert lock.locked()
    assert "the lock a stays held" in caplog.text
    with pytest.raises(AttributeError, match="call it on the grant"):
        lock.release()  # type: ignore[attr-defined]
    # None of these is held when it is forgotten.
    locks.lock("b").acquire().release()
    locks.lock("b").acquire().hand_over()
    grant = locks.lock("c").acquire()
    locks.close()
    del grant


def test_waiter_gets_the_lock(locks: tenure.Tenure) -> None:
    first = locks.lock("a").acquire()
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(locks.lock("a", wait=SOON).acquire)
        await_waiters(locks, "a", 1)
        first.release()
        with waiting.result() as second:
            assert second.token > first.token


def test_thread_that_waits_for_itself_is_told(locks: tenure.Tenure) -> None:
    lock = locks.lock("a")
    with lock, pytest.raises(tenure.RequestError, match="this thread holds a already") as caught:
        lock.__enter__()
    assert caught.value.code == "already_held"
    with lock, pytest.raises(tenure.RequestError, match="this thread holds a already"):
        locks.lock("b", "a").__enter__()


def test_threads_that_wait_for_each_other_are_told(locks: tenure.Tenure) -> None:
    both_hold = threading.Barrier(2)
    errors: list[tenure.TenureError] = []

    def work(first: str, second: str) -> None:
        try:
            with locks.lock(first, note="" if first == "a" else None):
                both_hold.wait(SOON)
                with locks.lock(second):
                    pass
        except tenure.DeadlockError as error:
            errors.append(error)

    threads = [threading.Thread(target=work, args=names) for names in (("a", "b"), ("b", "a"))]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(SOON)
    assert len(errors) == 1
    assert f" {locks.why('a')['history'][-1]['owner']} has a and waits for b" in str(errors[0])
    assert re.search(rf"\S+@\S+:{os.getpid()} \S+ has b and waits for a", str(errors[0]))


def test_shared_holders_exclude_an_exclusive_one(locks: tenure.Tenure) -> None:
    shared = locks.lock("a", shared=True)
    with shared, locks.lock("a", shared=True).acquire():
        assert locks.lock("a").try_acquire() is None


def test_semaphore_has_as_many_holders_as_permits(locks: tenure.Tenure) -> None:
    slots = locks.lock("a", permits=2)
    with slots.acquire():
        with slots.acquire():
            assert slots.try_acquire() is None
        grant = slots.try_acquire()
        assert grant
        grant.release()
        with pytest.raises(tenure.RequestError, match="a is in use with another kind or number of permits"):
            locks.lock("a").try_acquire()


def test_several_locks_are_all_or_none(locks: tenure.Tenure) -> None:
    with locks.lock("b"):
        assert locks.lock("a", "b").try_acquire() is None
        assert locks.why("a")["holders"] == []
    with locks.lock("a", "b") as grant:
        assert set(grant.tokens) == {"a", "b"}
    with locks.lock('b"\\ü', "a", shared=True, at_least=0.001, note='"') as grant:
        assert locks.why('b"\\ü')["holders"][0]["note"] == '"'
        assert set(grant.tokens) == {'b"\\ü', "a"}


def test_lock_is_handed_over(locks: tenure.Tenure) -> None:
    lost: list[object] = []
    grant = locks.lock("a").acquire()
    grant.on_lost(lost.append)
    handle = grant.hand_over()
    assert not grant.release()
    with pytest.raises(tenure.LockLostError) as caught:
        grant.check()
    assert caught.value.reason == "handed_over"
    taken = locks.resume(handle)
    assert taken.token > grant.token
    assert taken.release()
    assert lost == []
    with pytest.raises(tenure.LockLostError) as caught:
        taken.check()
    assert caught.value.reason == "released"
    with pytest.raises(tenure.LockLostError):
        locks.resume(handle)


def test_error_of_the_work_is_raised_and_not_the_loss(locks: tenure.Tenure) -> None:
    def work() -> None:
        with locks.lock("a"):
            break_lock(locks, "a")
            raise KeyError("mine")

    with pytest.raises(KeyError, match="mine"):
        work()


def test_all_holders_of_a_lock_have_one_full_name(server: Server) -> None:
    for query, name in (("?prefix=billing/", "acct/42"), ("", "billing/acct/42")):
        with tenure.Tenure(server.url + query, api_key=KEY) as locks, locks.lock(name, "billing/b") as grant:
            assert (grant.name, grant.full_name) == (name, "billing/acct/42")
