"""The client for the controller that the tests run."""

import os
from collections.abc import Iterator
from typing import Any

from calls import call

PORT = int(os.environ["CONTROLLER_PORT"])


def put(kind: str, value: dict[str, Any], token: int) -> None:
    call(PORT, "put", kind, value, token)


def delete(kind: str, id: str, token: int) -> None:
    call(PORT, "delete", kind, id, token)


def revisions(kind: str) -> Iterator[tuple[str, int]]:
    offset = 0
    while page := call(PORT, "page", kind, offset):
        yield from page
        offset += len(page)
