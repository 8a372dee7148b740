"""Tells the exceptions of signal handlers from those of the call that they interrupt.

A handler can raise any exception in any call of the main thread, and time limits often raise `TimeoutError`. It belongs
to the caller. So code that catches `OSError`, or an error of this package in order to try again, first calls
`raise_if_from_handler`.
"""

import inspect
import signal
import sys
import traceback
from functools import partial
from itertools import pairwise
from types import CodeType, FrameType


def raise_if_from_handler(error: BaseException) -> None:
    """Raises an exception that was just caught again, unless the call itself has failed with it."""
    # `PyThreadState_SetAsyncExc` raises a bare class, and leaves no frame. Sockets always give a reason, except those
    # of eventlet when they are closed.
    if not error.args and type(error) is not EOFError and not type(error).__module__.startswith("eventlet"):
        raise error
    if _has_handler([frame for frame, _ in traceback.walk_tb(error.__traceback__)]):
        raise error


def is_in_handler() -> bool:
    """Whether a signal handler is one of the callers."""
    return _has_handler([frame for frame, _ in traceback.walk_stack(sys._getframe(1))][::-1])


def _has_handler(frames: list[FrameType]) -> bool:
    """`frames`: the outermost first."""
    installed = {_code_of(signal.getsignal(number)) for number in range(1, signal.NSIG)}
    # Both tests are needed: a handler can replace itself, and it can delete its arguments.
    return any(frame.f_code in installed or _has_argument(frame, caller) for caller, frame in pairwise(frames))


def _has_argument(frame: FrameType, interrupted: FrameType) -> bool:
    """Python passes the interrupted frame to a handler."""
    names, rest, _, values = inspect.getargvalues(frame)
    arguments = [values.get(name) for name in names]
    if rest and isinstance(more := values.get(rest), tuple):
        arguments += more
    return any(argument is interrupted for argument in arguments)


def _code_of(handler: object) -> CodeType | None:
    while isinstance(handler, partial):
        handler = handler.func
    if not callable(handler):
        return None
    return getattr(handler, "__code__", None) or getattr(type(handler).__call__, "__code__", None)
