"""Closes clients and row locks at the end of a process, after all other code that may still use them."""

import atexit
import sys
import threading
import weakref
from collections.abc import Callable
from typing import Protocol

from tenure import _process
from tenure._clock import now

# How long a program waits, at its end or in `close`, for servers and databases.
CLOSE_MAX = 2.0


class Closable(Protocol):
    """The state of a client in one process."""

    def close_at_exit(self) -> Callable[[float], object]:
        """Begins to close without blocking. Returns a function that waits for that, at most so many seconds."""


class _Registry:
    """What is open in one process."""

    def __init__(self) -> None:
        self.opened: dict[weakref.ref[Closable], None] = {}
        self.has_hooks = False


_registries = _process.PerProcess(_Registry)
_is_exiting = False


def register(closable: Closable) -> None:
    """Closes it at the end of this process, if it still exists. A forked child leaves it alone."""
    registry = _registries.get()
    registry.opened[weakref.ref(closable, registry.opened.pop)] = None
    if not registry.has_hooks:
        _install_hooks()
        registry.has_hooks = True


class _AfterAllHandlers:
    """The argument of a handler. `atexit` drops it when it has called all handlers, while threads still run."""

    def __del__(self) -> None:
        # `multiprocessing` also drops the handlers at the start of a child.
        if _is_exiting:
            _close_all()


def _record_exit(*_: object) -> None:
    global _is_exiting  # noqa: PLW0603
    _is_exiting = True


def _install_hooks() -> None:
    atexit.register(_record_exit, _AfterAllHandlers())
    # Children of these packages end by `os._exit`. billiard is Celery's copy of `multiprocessing`.
    for name in ("multiprocessing", "billiard"):
        process, util = sys.modules.get(f"{name}.process"), sys.modules.get(f"{name}.util")
        if process and util and process.current_process()._parent_pid:
            # The last of all, so that the results are on their way before others can get the locks.
            util.Finalize(None, _end_child, exitpriority=-1000)
    # The workers of Celery's pool do not even call those.
    if signals := sys.modules.get("celery.signals"):
        signals.worker_process_shutdown.connect(_end_worker)


def _end_child() -> None:
    # Other threads may still work under their locks. `multiprocessing` waits for them in the same way, but later.
    threading._shutdown()  # type: ignore[attr-defined]
    _close_all()


def _end_worker(**_: object) -> None:
    _close_all()


def _close_all() -> None:
    opened = [closable for reference in list(_registries.get().opened) if (closable := reference())]
    # All of them close at once, so this takes no longer than for one.
    waits = [closable.close_at_exit() for closable in opened]
    until = now() + CLOSE_MAX
    for wait in waits:
        wait(max(until - now(), 0.0))


# For a client that is first used in a handler: `atexit` does not call what is registered then.
atexit.register(_record_exit)
