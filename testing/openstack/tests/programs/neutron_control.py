"""Replaces Tenure's client in the control: it grants everything, stores nothing, and notifies the test directly."""

import contextlib
from typing import Any, Self

from controller import PORT

from calls import call


class Granted(contextlib.AbstractContextManager["Granted"]):
    """A lock or an operation."""

    token, should_stop = 0, None

    def __init__(self, id: str, *_: object) -> None:
        self.id = id

    def __exit__(self, *_: object) -> None:
        pass

    def try_acquire(self) -> Self:
        return self

    def commit(self, value: dict[str, Any]) -> None:
        call(PORT, "notify", value)

    def fail(self, _: str) -> None:
        pass


class NoTenure:
    lock = update = delete = Granted
    list = claim = tuple

    def resources(self, _: str) -> Self:
        return self

    def get(self, _: str) -> None:
        pass
