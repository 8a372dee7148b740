"""Lets a decorated function find its grant."""

import contextlib
from contextlib import AbstractContextManager
from contextvars import ContextVar
from typing import TYPE_CHECKING, TypeVar

from tenure import _arguments

if TYPE_CHECKING:
    from tenure._base import GrantBase

G = TypeVar("G", bound="GrantBase")

# The innermost comes first.
_grants: "ContextVar[tuple[GrantBase, ...]]" = ContextVar("tenure.grants", default=())


def find(kind: type[G], name: object) -> G:
    """The grant of the innermost decorator, or of the innermost one with this lock."""
    lock = None if name is None else _arguments.name(name, "name")
    grant = next((grant for grant in _grants.get() if lock is None or lock in grant.tokens), None)
    if grant is None:
        raise RuntimeError(
            f"current_grant() was called in no function with the decorator of {lock or 'a lock or job'}: "
            "in a `with` block, use `with … as grant`; in another thread, pass the grant as an argument"
        )
    if not isinstance(grant, kind):
        package = "tenure.aio" if grant._entry.ticket.client.is_async else "tenure"
        raise RuntimeError(f"the grant of {grant.name} is from {package}.Tenure: call {package}.current_grant()")
    return grant


class Running:
    """Makes a grant the current one. No generator, which after an interrupt would undo that at any later time."""

    def __init__(self, grant: "GrantBase", schedule: AbstractContextManager[None]) -> None:
        self._grant, self._schedule = grant, schedule

    def __enter__(self) -> None:
        self._schedule.__enter__()
        # A task that starts its successor would otherwise keep all earlier grants.
        self._token = _grants.set((self._grant, *[outer for outer in _grants.get() if outer._entry.is_open()]))

    def __exit__(self, *_: object) -> None:
        # The garbage collector closes a coroutine in another context.
        with contextlib.suppress(ValueError):
            _grants.reset(self._token)
        self._schedule.__exit__(None, None, None)
