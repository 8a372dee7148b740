"""Synchronization that is safe in signal handlers and finalizers.

Python can run a handler between any two steps of the main thread, and the handler can call this package or raise an
exception. So the package has no mutex, which the handler would wait for or the exception would leave locked. That rules
out `threading.Event`, `Thread.join` and `concurrent.futures`, too. State changes in single operations on dictionaries
and lists, which are atomic, and threads wait by the classes here. They also work with gevent and eventlet.
"""

import _thread
import contextlib
import threading
from collections import OrderedDict
from collections.abc import Callable
from itertools import islice
from typing import Generic, TypeVar

from tenure import _process, _uwsgi

T = TypeVar("T")


class Wakeup:
    """Wakes one thread. If it is set while the thread does not wait, the next wait ends at once."""

    def __init__(self) -> None:
        self._unset = threading.Lock()
        self._unset.acquire()

    def set(self) -> None:
        """Never blocks."""
        if self._unset.locked():
            # Another thread can be faster.
            with contextlib.suppress(RuntimeError):
                self._unset.release()

    def wait(self, seconds: float | None = None) -> None:
        """Returns when it is set, or after so many seconds."""
        self._unset.acquire(True, -1 if seconds is None else min(max(seconds, 0.0), threading.TIMEOUT_MAX))


class Latch(Generic[T]):
    """A value or an error that is set once. Any number of threads and tasks can wait for it."""

    def __init__(self) -> None:
        self._outcomes: list[tuple[T] | BaseException] = []
        self._listeners: dict[Callable[[], object], None] = {}

    def set(self, value: T) -> None:
        """Only the first value or error counts."""
        self._settle((value,))

    def fail(self, error: BaseException) -> None:
        """Makes `result` raise the error."""
        self._settle(error)

    def set_from(self, work: Callable[[], T]) -> None:
        """Calls a function, and takes its result or its exception."""
        try:
            self.set(work())
        except BaseException as error:
            self.fail(error)

    def is_done(self) -> bool:
        """Whether it has a value or an error."""
        return bool(self._outcomes)

    def has_failed(self) -> bool:
        """Whether it has an error."""
        return self.is_done() and isinstance(self._outcomes[0], BaseException)

    def result(self) -> T:
        """Returns the value or raises the error. It must be done."""
        outcome = self._outcomes[0]
        if isinstance(outcome, BaseException):
            raise outcome
        return outcome[0]

    def wait(self, seconds: float | None = None) -> bool:
        """Blocks until it is done, at most so many seconds. Returns whether it is."""
        wakeup = Wakeup()
        try:
            self.listen(wakeup.set)
            wakeup.wait(seconds)
        finally:
            self.unlisten(wakeup.set)
        return self.is_done()

    def listen(self, notify: Callable[[], object]) -> None:
        """Calls `notify` at least once when it is done, on any thread. It must neither block nor fail."""
        self._listeners[notify] = None
        if self._outcomes:
            notify()

    def unlisten(self, notify: Callable[[], object]) -> None:
        """Removes a listener."""
        self._listeners.pop(notify, None)

    def _settle(self, outcome: tuple[T] | BaseException) -> None:
        if not self._outcomes:
            self._outcomes.append(outcome)
        for notify in list(self._listeners):
            notify()


def start_thread(name: str, work: Callable[[], T]) -> Latch[T]:
    """Calls a function on a new daemon thread, and returns its outcome. Raises `RuntimeError` if no thread starts."""
    outcome: Latch[T] = Latch()
    process = _process.current()

    def run() -> None:
        outcome.set_from(work)
        if process is not _process.current() and threading.get_ident() != threading.main_thread().ident:
            # A greenlet that a fork has copied. `threading` has forgotten it, and would print an error at its end.
            Wakeup().wait()

    def start() -> None:
        try:
            threading.Thread(target=run, name=name, daemon=True).start()
        except RuntimeError:
            run()

    # `Thread.start` shares a mutex with the new thread, so it runs on a thread that gets no signals.
    start_bare_thread(start)
    return outcome


def start_bare_thread(work: Callable[[], object]) -> None:
    """Starts a thread that has no name and that `threading` does not know. Raises `RuntimeError` if none starts."""
    _uwsgi.prepare_for_threads()
    _thread.start_new_thread(work, ())


class Turns:
    """Lets a limited number of calls go on at once, first come, first served.

    The caller makes the turn, any object, and can end it any number of times. So no turn leaks if the caller ends it as
    its last step and again in `except BaseException`.
    """

    def __init__(self, count: int) -> None:
        self._count = count
        # The first `count` of them go on.
        self._queue: OrderedDict[object, None] = OrderedDict()
        self._waiting: dict[object, Latch[None]] = {}

    def take(self, turn: object) -> Latch[None] | None:
        """`None`: the call can go on now. Otherwise it can when the latch is done."""
        self._queue[turn] = None
        if len(self._queue) <= self._count:
            return None
        latch = self._waiting[turn] = Latch()
        self._admit()
        return latch

    def end(self, turn: object) -> None:
        """Ends a turn, also one that has not come yet."""
        self._queue.pop(turn, None)
        if self._waiting:
            self._waiting.pop(turn, None)
            self._admit()

    def _admit(self) -> None:
        for turn in first_keys(self._queue, self._count):
            if latch := self._waiting.get(turn):
                latch.set(None)
                self._waiting.pop(turn, None)


def first_keys(ordered: "OrderedDict[T, None]", count: int | None = None) -> list[T]:
    """The first keys, or all, of a dictionary that other threads change."""
    while True:
        try:
            return list(islice(ordered, count))
        except RuntimeError:
            # It has changed before the iterator was read.
            continue


def first_key(ordered: "OrderedDict[T, None]") -> T | None:
    """The first key, if there is one, of a dictionary that other threads change."""
    while True:
        try:
            return next(iter(ordered), None)
        except RuntimeError:
            continue
