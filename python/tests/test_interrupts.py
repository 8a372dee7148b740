"""Exceptions and calls of signal handlers, which can come between any two steps."""

import asyncio
import contextlib
import gc
import itertools
import operator
import random
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from types import FrameType
from typing import Any

import pytest
from conftest import KEY, SOON, Script, eventually, holders

import tenure
from tenure import aio

SEED = 1
# An exception between the creation of a coroutine or a socket and its first use leaves it to the garbage collector.
pytestmark = pytest.mark.filterwarnings("ignore::RuntimeWarning", "ignore::ResourceWarning")

Stride = Callable[[int], int]


def at_step(step: int, handler: Callable[[], object], work: Callable[[], object]) -> bool:
    """Calls `handler` before one instruction of the work, as Python does for a signal. False: it has fewer steps."""
    steps, package = itertools.count(), tenure.__path__[0]
    was_called = False

    def trace(frame: FrameType, event: str, _: object) -> Any:
        nonlocal was_called
        code = frame.f_code
        # Python ignores exceptions in generator expressions that it finalizes.
        if was_called or code.co_name == "<genexpr>" or not code.co_filename.startswith((package, __file__)):
            return None
        frame.f_trace, frame.f_trace_opcodes = trace, True
        if event == "opcode" and next(steps) == step:
            was_called = True
            handler()
        return trace

    def run_traced() -> None:
        sys.settrace(trace)
        try:
            work()
        finally:
            sys.settrace(None)

    # On its own thread, because an exception between the instructions of `except` leaves the old one current.
    with ThreadPoolExecutor(1) as pool:
        pool.submit(run_traced).result()
    return was_called


@pytest.fixture(autouse=True)
def collect_garbage_afterwards() -> Iterator[None]:
    """Finalizers would be counted as steps, and Python ignores exceptions in them."""
    gc.disable()
    yield
    gc.enable()
    gc.collect()


@pytest.fixture
def stride(size_divisor: int) -> Stride:
    """Chooses the number of steps to the next interrupt, given its limit at full size."""
    rng = random.Random(SEED)
    return lambda steps_max: rng.randint(1, (steps_max + 1) * size_divisor - 1)


def interrupt() -> None:
    raise KeyboardInterrupt


def interrupt_each(prepare: Callable[[str], Callable[[], object]], stride: Callable[[], int]) -> list[object]:
    """Interrupts work at each step in turn, each time with another name. Returns the work and the exceptions, whose
    tracebacks a notebook would keep, too."""
    kept: list[object] = []
    step = 0
    while True:
        kept.append(work := prepare(f"step-{step}"))
        try:
            assert not at_step(step, interrupt, work), f"the exception at step {step} was lost"
            assert step > 500
            return kept
        except KeyboardInterrupt as error:
            kept.append(error)
        step += stride()


def assert_all_free(locks: tenure.Tenure) -> None:
    prefix = locks.why("step-")["name"]
    eventually(lambda: not locks.call("GET", f"/v1/locks?prefix={prefix}&state=held")["locks"])


def with_statement(lock: contextlib.AbstractContextManager[object]) -> Callable[[], None]:
    def work() -> None:
        with lock:
            pass

    return work


def in_generator(lock: tenure.Lock) -> Callable[[], object]:
    def generate() -> Iterator[None]:
        with lock:
            yield

    return lambda: list(generate())


def nested(lock: tenure.Lock) -> Callable[[], None]:
    def work() -> None:
        with lock, lock:
            pass

    return work


FORMS: dict[str, Callable[[tenure.Tenure, str], Callable[[], object]]] = {
    "with": lambda locks, name: with_statement(locks.lock(name)),
    "mutex": lambda locks, name: with_statement(locks.mutex(name)),
    "decorator": lambda locks, name: locks.lock(name).skip_if_held(lambda: None),
    "generator": lambda locks, name: in_generator(locks.lock(name)),
    "reentrant": lambda locks, name: nested(locks.lock(name, reentrant=True)),
}


@pytest.mark.parametrize("form", FORMS)
def test_no_lock_stays_held_after_an_exception_at_any_step(
    locks: tenure.Tenure, form: str, stride: Stride, size_divisor: int
) -> None:
    FORMS[form](locks, "first")()
    kept = interrupt_each(lambda name: FORMS[form](locks, name), lambda: stride(1 if form == "with" else 5))
    assert_all_free(locks)
    transport = locks._client.transport()
    assert not any(turns._queue for turns in transport.acquiring)
    assert not transport._calls._queue
    assert len(kept) > 200 // size_divisor


def test_lock_can_be_taken_again_at_once_after_an_exception(locks: tenure.Tenure, stride: Stride) -> None:
    lock = locks.lock("a", wait=0)

    def prepare(_: str) -> Callable[[], None]:
        with lock:
            return with_statement(lock)

    interrupt_each(prepare, lambda: stride(40))


def test_other_threads_go_on_after_an_exception_in_their_sender(
    locks: tenure.Tenure, stride: Stride, monkeypatch: pytest.MonkeyPatch
) -> None:
    others: list[Future[None]] = []
    started = threading.Event()

    def let_another_get_ready(_: object) -> float:
        """The interrupted thread is the first that gets here."""
        if not started.is_set():
            started.set()
            others.append(threads.submit(with_statement(locks.lock("other", wait=SOON))))
            eventually(partial(operator.contains, outbox.lines, other_name))
        return 0.0

    def prepare(name: str) -> Callable[[], None]:
        while others:
            others.pop().result()
        # The exception can also come before `append`.
        threads.submit(started.clear).result()
        return with_statement(locks.lock(name))

    with locks.lock("other") as grant:
        ticket = grant._entry.ticket
        outbox, [other_name] = ticket.session.outboxes(locks._client.transport()).acquires, ticket.names
    monkeypatch.setattr("tenure._outbox.next_send", let_another_get_ready)
    with ThreadPoolExecutor(1) as threads:
        interrupt_each(prepare, lambda: stride(5))
    assert_all_free(locks)
    assert not any([outbox.lines, outbox.ready, outbox.in_flight, outbox.threads])


def test_client_works_after_an_exception_in_its_first_call(url: str, stride: Stride) -> None:
    clients: list[tenure.Tenure] = []

    def prepare(name: str) -> Callable[[], None]:
        if clients:
            with clients.pop() as last, last.lock("again", wait=SOON):
                assert_all_free(last)
        clients.append(tenure.Tenure(url, api_key=KEY))
        return with_statement(clients[0].lock(name))

    interrupt_each(prepare, lambda: stride(150))
    clients.pop().close()


def test_no_lock_of_a_task_stays_held_after_an_exception(
    url: str, locks: tenure.Tenure, stride: Stride, size_divisor: int
) -> None:
    client, loop = aio.Tenure(url, api_key=KEY), asyncio.new_event_loop()
    loop.set_exception_handler(lambda *_: None)

    def prepare(name: str) -> Callable[[], None]:
        lock = client.lock(name)

        async def work() -> None:
            async with lock:
                pass

        return lambda: loop.run_until_complete(work())

    with contextlib.closing(loop):
        prepare("first")()
        kept = interrupt_each(prepare, lambda: stride(5))
        assert_all_free(locks)
        assert len(kept) > 200 // size_divisor
        loop.run_until_complete(client.close())


def test_handler_can_release_at_any_step(locks: tenure.Tenure, stride: Stride, size_divisor: int) -> None:
    step, results = 0, []
    while True:
        leader = locks.lock("leader", wait=0).acquire()
        if not at_step(step, lambda: results.append(leader.release()), with_statement(locks.lock("a"))):  # noqa: B023
            break
        step += stride(5)
    leader.release()
    assert len(results) > 100 // size_divisor
    assert all(results)


def test_handler_can_close_at_any_step(url: str, locks: tenure.Tenure, stride: Stride) -> None:
    step = 0
    while True:
        client = tenure.Tenure(url, api_key=KEY)
        client.lock("a", wait=0).acquire().release()
        with contextlib.suppress(tenure.UnavailableError):
            if not at_step(step, client.close, with_statement(client.lock("a", wait=0))):
                break
        eventually(lambda: not locks.lock("a").locked())
        step += stride(40)
    client.close()
    assert step > 500


def test_real_signals_leave_no_lock_held(run: Callable[..., Script], locks: tenure.Tenure) -> None:
    script = run(
        f"""
        import random, signal, sys, tenure

        signal.signal(signal.SIGALRM, signal.default_int_handler)
        locks, rng = tenure.Tenure(), random.Random({SEED})
        for round in range(500):
            lock = locks.lock(f"step-{{round % 50}}")
            try:
                signal.setitimer(signal.ITIMER_REAL, rng.uniform(0.0001, 0.003))
                # Python ignores the exception if it arrives in a finalizer.
                for _ in range(100):
                    with lock:
                        pass
                signal.setitimer(signal.ITIMER_REAL, 0)
            except KeyboardInterrupt:
                pass
        print("done", flush=True)
        sys.stdin.readline()
        """,
        PYTHONWARNINGS="ignore",
    )
    assert script.line() == "done"
    assert_all_free(locks)


def test_interrupted_operation_does_not_stay_in_progress(locks: tenure.Tenure, stride: Stride) -> None:
    networks = locks.resources("network")

    def prepare(name: str) -> Callable[[], None]:
        operation = networks.create(name, 1)

        def work() -> None:
            with operation:
                entered.append(name)

        return work

    entered: list[str] = []
    interrupt_each(prepare, lambda: stride(10))
    eventually(lambda: not {network.id for network in networks.list("BUILD")} & set(entered))


def test_generator_in_a_cycle_keeps_its_lock_until_it_has_finished(url: str, locks: tenure.Tenure) -> None:
    valid: list[bool] = []

    async def main() -> None:
        async with aio.Tenure(url, api_key=KEY) as client:

            async def rows(cycle: list[object]) -> Any:
                async with client.lock("a") as grant:
                    try:
                        yield len(cycle)
                    finally:
                        valid.append(grant.valid_for > 0)

            cycle: list[Any] = []
            cycle.append(rows(cycle))
            await anext(cycle[0])
            del cycle
            while not valid or holders(locks, "a"):
                gc.collect()
                await asyncio.sleep(0)

    asyncio.run(asyncio.wait_for(main(), SOON))
    assert valid == [True]
