"""Row locks under forks, pauses, signals and the end of the process. These do not depend on the kind of database."""

import contextlib
import functools
import gc
import itertools
import pickle
import random
import signal
import sqlite3
import sys
import textwrap
import threading
from collections.abc import Callable, Iterator
from datetime import timedelta
from pathlib import Path
from types import FrameType
from typing import Any

import pytest
from conftest import SOON, Script, eventually
from test_rowlock import Heat, Sqlite

import tenure
from tenure import _clock
from tenure.rowlock import RowLocks, Rows

PACKAGE = str(Path(tenure.__file__).parent)
Program = Callable[..., Script]


class Connection(sqlite3.Connection):
    """Calls a function after it has updated a resource."""

    def __init__(self, file: str, after_update: Callable[[], object] = int) -> None:
        super().__init__(file)
        self._after_update = after_update
        self._statements: list[str] = []
        self.set_trace_callback(self._statements.append)

    def commit(self) -> None:
        super().commit()
        if any(text.startswith('UPDATE "resource"') for text in self._statements):
            self._after_update()


@pytest.fixture
def heat(tmp_path: Path) -> Heat:
    heat = Heat(Sqlite(tmp_path / "heat.db"))
    heat.change("INSERT INTO resource (id, status) VALUES (17, 'COMPLETE'), (42, 'COMPLETE')")
    return heat


@pytest.fixture
def connect(heat: Heat) -> Callable[..., Connection]:
    return functools.partial(Connection, heat.arguments["database"])


@pytest.fixture
def rows(connect: Callable[..., Connection]) -> Iterator[Rows]:
    with RowLocks(connect, ttl=3600) as locks:
        yield locks.table("resource")


@pytest.fixture
def program(heat: Heat) -> Iterator[Program]:
    """Starts a program that has `rows`, after the code `first`."""
    running: list[Script] = []

    def start(code: str, first: str = "") -> Script:
        opening = f"""
            import os, sqlite3, sys, threading
            from tenure.rowlock import RowLocks
            rows = RowLocks(lambda: sqlite3.connect(**{heat.arguments}), ttl=3600).table("resource")
        """
        running.append(Script("\n".join(map(textwrap.dedent, (first, opening, code))), ""))
        return running[-1]

    yield start
    for script in running:
        if script.process.returncode is None:
            script.kill()


@pytest.fixture
def pause(monkeypatch: pytest.MonkeyPatch) -> Callable[[], None]:
    """Moves the clock as if the process had been suspended for longer than its `ttl`."""
    pauses, now = [0.0], _clock.now
    monkeypatch.setattr("tenure.rowlock._engine.now", lambda: now() + sum(pauses))
    # Otherwise the next heartbeat could come before the call that is tested.
    monkeypatch.setattr("tenure.rowlock._engine.CLOCK_CHECK_INTERVAL", SOON)
    return lambda: pauses.append(4000.0)


def declare_dead(heat: Heat) -> None:
    heat.change("UPDATE tenure_engines SET state = 'dead'")


def states(heat: Heat) -> list[str]:
    return [state for (state,) in heat.read("SELECT state FROM tenure_engines")]


@pytest.mark.parametrize("is_dead", [False, True])
def test_lock_after_a_pause_is_valid(heat: Heat, pause: Callable[[], None], rows: Rows, is_dead: bool) -> None:
    rows.lock(42).release()
    pause()
    if is_dead:
        declare_dead(heat)
    with rows.lock(42) as row:
        assert row.valid_for > 0
        assert heat.read("SELECT id FROM tenure_engines WHERE state = 'live'") == [(heat.row()[1],)]
        assert row.token == 3


@pytest.mark.parametrize("is_dead", [False, True])
def test_pause_during_the_lock_is_overcome(
    heat: Heat, connect: Callable[..., Connection], pause: Callable[[], None], is_dead: bool
) -> None:
    updates = itertools.count()

    def after_update() -> None:
        if next(updates) == 0:
            pause()
            if is_dead:
                declare_dead(heat)

    with RowLocks(lambda: connect(after_update)) as locks, locks.table("resource").lock(42, token=0) as row:
        assert row.valid_for > 0
        assert row.taken_from is None
        assert heat.row()[1:] == (locks.engine_id, row.token)


def test_heartbeat_differs_from_one_that_a_crash_has_undone(heat: Heat, pause: Callable[[], None], rows: Rows) -> None:
    rows.lock(42).release()
    beats = set()
    for _ in range(3):
        heat.change("UPDATE tenure_engines SET beat = 0")
        pause()
        rows.lock(42).release()
        beats.update(heat.read("SELECT beat FROM tenure_engines"))
    assert len(beats) > 1


def test_with_enters_only_a_valid_row(heat: Heat, pause: Callable[[], None], rows: Rows) -> None:
    first, second = rows.lock(17), rows.lock(42)
    pause()
    with first:
        assert first.valid_for > 0
    with pytest.raises(tenure.LockLostError), first:
        pytest.fail("it was released")
    pause()
    declare_dead(heat)
    with pytest.raises(tenure.LockLostError, match="expired"), second:
        pytest.fail("its engine is dead")


@contextlib.contextmanager
def interrupt(step: int, error: type[BaseException]) -> Iterator[list[str]]:
    """Raises an exception at a step of this thread in the package. The list gets the place, if it is reached."""
    steps, places = itertools.count(), list[str]()

    def trace(frame: FrameType, event: str, _: object) -> Any:
        if not frame.f_code.co_filename.startswith(PACKAGE):
            return None
        frame.f_trace_opcodes = True
        if event in ("call", "opcode") and next(steps) == step:
            places.append(f"{frame.f_code.co_name} in {frame.f_code.co_filename}:{frame.f_lineno}")
            raise error
        return trace

    # Python 3.12 reports opcodes only if a frame has asked for them before.
    sys._getframe().f_trace_opcodes = True
    # Finalizers of other tests would add steps.
    gc.disable()
    sys.settrace(trace)
    try:
        yield places
    finally:
        sys.settrace(None)
        gc.enable()


# Python reports an exception in the callback of a weak reference, and drops it.
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.parametrize("has_write", [False, True])
def test_exception_at_any_step_leaves_no_row_locked(heat: Heat, rows: Rows, has_write: bool, size_divisor: int) -> None:
    seed = random.randrange(2**32)
    sys.stdout.write(f"seed {seed}\n")
    errors = random.Random(seed)
    # The first call also reads the table and registers the engine.
    rows.lock(42).release()
    for step in itertools.count(seed % size_divisor, size_divisor):
        error = errors.choice([KeyboardInterrupt, SystemExit, TimeoutError, RuntimeError, ValueError])
        # `row` outlives the statement, as in a program that goes on.
        with contextlib.suppress(error), interrupt(step, error) as places, rows.lock(42, {"work": step}) as row:
            if has_write:
                row.write({"status": "HALF"})
        if not places:
            break
        try:
            rows.lock(42, wait=SOON).release()
        except tenure.LockHeldError:
            pytest.fail(f"locked after {error.__name__} at {places}")
        assert heat.row()[1] is None
    assert step > 100


def test_dropped_row_stays_locked_with_a_warning(heat: Heat, rows: Rows, caplog: pytest.LogCaptureFixture) -> None:
    rows.lock(17).release()
    with rows.lock(17):
        pass
    rows.lock(42)
    [record] = caplog.records
    assert record.levelname == "WARNING"
    assert "resource/42" in record.getMessage()
    with pytest.raises(tenure.LockHeldError):
        rows.lock(42, wait=0.1)
    assert heat.row()[1]


@contextlib.contextmanager
def handler(handle: Callable[[], object]) -> Iterator[Callable[[], None]]:
    """Yields a function for any thread. It sends a signal to the main thread, and waits until the handler runs."""
    has_begun = threading.Event()

    def on_signal(*_: object) -> None:
        if not has_begun.is_set():
            has_begun.set()
            handle()

    def send() -> None:
        # A signal that arrives just before a thread blocks does not wake it.
        while not has_begun.wait(0.01):
            signal.pthread_kill(main, signal.SIGUSR1)

    main, before = threading.get_ident(), signal.signal(signal.SIGUSR1, on_signal)
    try:
        yield send
    finally:
        signal.signal(signal.SIGUSR1, before)


def test_exception_of_a_handler_is_no_failure_of_the_database(connect: Callable[..., Connection]) -> None:
    def time_out() -> None:
        raise TimeoutError("mine")

    def connect_slowly() -> Connection:
        send()
        return connect()

    with handler(time_out) as send, RowLocks(connect_slowly) as locks, pytest.raises(TimeoutError, match="mine"):
        locks.table("resource").lock(42)


def test_handler_releases_a_row_that_is_being_written(heat: Heat, connect: Callable[..., Connection]) -> None:
    updates = itertools.count()

    def stop() -> None:
        row.release({"status": "STOPPED"})
        locks.close()

    with handler(stop) as send:
        locks = RowLocks(lambda: connect(lambda: next(updates) == 1 and send()))
        with locks.table("resource").lock(42) as row:
            row.write({"status": "HALF"})
    assert heat.row() == ("STOPPED", None, 3)
    assert states(heat) == ["dead"]


def test_handler_at_exit_can_lock_whatever_the_order_of_imports(heat: Heat, program: Program) -> None:
    first = "import atexit; atexit.register(lambda: rows.lock(42).release({'status': 'FLUSHED'}))"
    assert program("rows.lock(17).release()", first).end() == (0, "")
    assert heat.row() == ("FLUSHED", None, 2)
    assert states(heat) == ["dead"]


def test_first_lock_can_be_at_exit(heat: Heat, program: Program) -> None:
    assert program("import atexit; atexit.register(lambda: rows.lock(42).release())").end() == (0, "")
    assert states(heat) == ["dead"]


def test_row_of_a_daemon_thread_is_not_given_up_at_exit(heat: Heat, program: Program) -> None:
    code = """
        def work(row):
            threading.Event().wait()
        threading.Thread(target=work, args=(rows.lock(42),), daemon=True).start()
    """
    assert program(code).end() == (0, "")
    assert states(heat) == ["live"]


def test_child_of_multiprocessing_ends_its_engine(heat: Heat, program: Program) -> None:
    code = """
        import multiprocessing
        kept = []
        child = multiprocessing.get_context("fork").Process(target=lambda: kept.append(rows.lock(42)))
        child.start()
        child.join()
    """
    assert program(code).end() == (0, "")
    assert states(heat) == ["dead"]


def test_engine_ends_when_nothing_refers_to_it(heat: Heat, connect: Callable[..., Connection]) -> None:
    RowLocks(connect).table("resource").lock(42).release()
    gc.collect()
    eventually(lambda: states(heat) == ["dead"])


@pytest.mark.parametrize("duration", [5, 5.0, "5s", timedelta(seconds=5)])
def test_durations_have_three_forms(heat: Heat, duration: Any) -> None:
    with RowLocks(heat.connect, ttl=duration, retry=duration) as locks:
        locks.table("resource").lock(42, wait=duration).release()
    assert heat.read("SELECT ttl_ms FROM tenure_engines") == [(5000,)]


@pytest.mark.skipif(sys.version_info < (3, 12), reason="sqlite3 has no option `autocommit`")
def test_connection_that_is_always_in_a_transaction_works(heat: Heat) -> None:
    with RowLocks(lambda: heat.module.connect(**heat.arguments, autocommit=False), retry=0) as locks:
        locks.table("resource").lock(42).release()
    assert heat.row() == ("COMPLETE", None, 2)


def test_wrong_arguments_are_named_at_the_call(heat: Heat, rows: Rows) -> None:
    locks, row = RowLocks(heat.connect), rows.lock(17)
    calls: list[tuple[Callable[..., object], dict[str, Any], dict[str, list[Any]]]] = [
        (RowLocks, {}, {"connect": ["sqlite:heat.db", None]}),
        (RowLocks, {"connect": heat.connect}, {"ttl": [0, None, "soon"], "retry": [-1, None], "note": [42, "a\0"]}),
        (locks.table, {"name": "resource"}, {"name": ["", None], "id": ["", 42]}),
        (rows.lock, {"id": 42}, {"id": [None, 1.5, "abc"], "values": [["status"], {1: 2}], "wait": ["soon", []]}),
        (rows.lock, {"id": 42}, {"token": ["1", 1.5, True], "take_over": ["no"]}),
        (row.write, {}, {"values": [None, "status"]}),
        (row.release, {}, {"values": ["status"]}),
    ]
    for call, right, wrong in calls:
        for argument, values in wrong.items():
            for value in values:
                with pytest.raises((TypeError, ValueError), match=f"^{argument} "):
                    call(**{**right, argument: value})
    row.release()


def test_locks_are_pickled_as_their_settings(heat: Heat, connect: Callable[..., Connection]) -> None:
    with RowLocks(connect, ttl=7, note="mine") as locks, locks.table("resource").lock(42) as row:
        with pytest.raises(TypeError, match="resource/42 belongs to this process"):
            pickle.dumps(row)
        other_locks, rows = pickle.loads(pickle.dumps((locks, locks.table("resource"))))
        with other_locks, rows.lock(17):
            assert heat.read("SELECT ttl_ms, note FROM tenure_engines") == [(7000, "mine")] * 2
