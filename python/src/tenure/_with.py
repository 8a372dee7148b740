"""Tells a context manager which `with` block ends, and when one has ended without a complete `__exit__`.

A manager that threads share cannot tell its blocks apart by thread, because frameworks resume generators on any thread
or task. And an exception of a signal handler can arrive before the first line of `__exit__`, which no `try` covers.

Python looks up `__exit__` before it calls `__enter__`, and keeps the result exactly as long as the block runs.
`exit_method` returns a new object for each lookup. That object identifies the block, and a weak reference to it shows
the end of the block.
"""

import functools
import inspect
import opcode
import sys
import threading
import weakref
from collections.abc import Awaitable, Callable
from types import CoroutineType, FrameType
from typing import Any, Concatenate, ParamSpec, TypeVar, cast

M = TypeVar("M")
P = ParamSpec("P")
R = TypeVar("R")

# The instructions that look up `__exit__` for a `with` statement, in Python 3.10 to 3.14.
_WITH = {
    opcode.opmap[name]
    for name in ("SETUP_WITH", "BEFORE_WITH", "BEFORE_ASYNC_WITH", "LOAD_SPECIAL")
    if name in opcode.opmap
}

_GENERATOR = inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR
_CAN_SUSPEND = _GENERATOR | inspect.CO_COROUTINE
# Functions that enter a context manager for their caller.
_ENTERING = ("__enter__", "__aenter__", "enter_context", "enter_async_context")

# Has the `block` of this thread from the lookup of `__exit__` to the call of `__enter__`.
_looked_up = threading.local()


class Frame:
    """A call of a function, which may be suspended or over."""

    __slots__ = ("_id", "_kept", "is_generator")

    def __init__(self, frame: FrameType) -> None:
        self._id, self.is_generator = id(frame), _is_generator(frame)
        # Kept, so that no later call gets its ID. A suspended call has to stay collectable, and keeps the ID itself.
        self._kept = None if frame.f_code.co_flags & _CAN_SUSPEND else frame

    def is_running(self) -> bool:
        """Whether it is one of the callers of this function."""
        caller: FrameType | None = sys._getframe(1)
        while caller and id(caller) != self._id:
            caller = caller.f_back
        return caller is not None


class Block:
    """One use of a context manager."""

    __slots__ = ("_exit", "_frame", "_is_abandoned", "_manager", "_on_abandoned", "has_begun", "is_statement", "user")

    def __init__(self) -> None:
        self.user: Frame | None = None
        """The call that has to be running for code to be inside the block; `None`: any on the same thread or task."""
        self.has_begun = False
        """False in `__exit__`: the caller has looked it up after `__enter__`, so the block is unknown."""
        self.is_statement = False
        """Whether it is a `with` statement. Other code, such as `ExitStack`, may drop `__exit__` and still go on."""
        self._frame: Frame | None = None
        self._exit: weakref.ref[Any] | None = None
        # Its `id`, if `__exit__` was looked up in an instance.
        self._manager: int | None = None
        self._on_abandoned: Callable[[], object] | None = None
        self._is_abandoned = False

    def watch(self, on_abandoned: Callable[[], object]) -> None:
        """Calls a function, which must not block, if the statement is over before `end` was called."""
        if self.is_statement and self._exit:
            self._on_abandoned = on_abandoned
            self._exit = weakref.ref(self._exit(), self._exit_dropped)

    def is_abandoned(self) -> bool:
        """Whether the statement is over without `end`. Also true if the function of `watch` was interrupted."""
        frame, reference = self._frame, self._exit
        if not (self.is_statement and frame and reference):
            return False
        return self._is_abandoned or (reference() is None and not frame.is_generator)

    def is_in_plain_generator(self) -> bool:
        """Whether it is in a generator whose caller is outside the block, unlike that of a context manager."""
        return self.user is not None and self.user is self._frame and self.user.is_generator

    def end(self) -> None:
        """Records that `__exit__` has done its work, or that `__enter__` has failed."""
        self._exit = self._on_abandoned = self._frame = self.user = None

    def _exit_dropped(self, _: object) -> None:
        frame, on_abandoned = self._frame, self._on_abandoned
        # The garbage collector clears the reference of a suspended generator before it lets the generator finish.
        if frame and on_abandoned and (not frame.is_generator or frame.is_running()):
            self._is_abandoned = True
            on_abandoned()


def exit_method(method: Callable[Concatenate[M, Block, P], R]) -> Callable[Concatenate[M, P], R]:
    """A decorator for `__exit__`, which gets the block as its first argument."""
    return cast("Callable[Concatenate[M, P], R]", _ExitMethod(method))


def async_exit_method(
    method: Callable[Concatenate[M, Block, P], Awaitable[R]],
) -> "Callable[Concatenate[M, P], CoroutineType[Any, Any, R]]":
    """The same for `__aexit__`. Python drops the result of the lookup before it awaits, so the method calls `end`
    before it returns."""
    return cast("Callable[Concatenate[M, P], CoroutineType[Any, Any, R]]", _ExitMethod(method))


class _ExitMethod:
    def __init__(self, method: Callable[..., Any]) -> None:
        self._method = method

    def __get__(self, manager: object, _: object = None) -> Callable[..., Any]:
        block, method = Block(), self._method
        if manager is None:
            # `ExitStack` looks it up in the class.
            def bound(manager: object, *error: object) -> Any:
                return method(manager, block, *error)
        else:
            # No frame refers to a `partial`, so no traceback keeps it alive.
            bound = functools.partial(method, manager, block)
            caller = sys._getframe(1)
            block.is_statement = caller.f_code.co_code[caller.f_lasti] in _WITH
            block._manager = id(manager)
        block._exit = weakref.ref(bound)
        _looked_up.block = block
        return bound


def begin(manager: object) -> Block:
    """The block that begins. `__enter__` calls this itself, before anything that can wait."""
    block: Block | None = _looked_up.__dict__.pop("block", None)
    if not (block and block._exit and block._exit() and block._manager in (None, id(manager))):
        block = Block()
    # A task can begin with `__aenter__`.
    entering = sys._getframe(1)
    caller = entering.f_back or entering
    block._frame, block.has_begun = Frame(caller), True
    if block._frame.is_generator or not block.is_statement or caller.f_code.co_name in _ENTERING:
        user = _user_of(caller)
        block.user = block._frame if user is caller else user and Frame(user)
    return block


def _user_of(frame: FrameType) -> FrameType | None:
    """The generator whose code runs in a block, behind any managers that wrap it; or else the job of a thread pool."""
    while caller := frame.f_back:
        if not (frame.f_code.co_name in _ENTERING or (_is_generator(frame) and caller.f_code.co_name in _ENTERING)):
            break
        frame = caller
    if _is_generator(frame):
        return frame
    job: FrameType | None = frame
    while job and job.f_globals.get("__name__") != "concurrent.futures.thread":
        job = job.f_back
    return job


def _is_generator(frame: FrameType) -> bool:
    """Whether other threads and tasks can resume the frame."""
    return bool(frame.f_code.co_flags & _GENERATOR)
