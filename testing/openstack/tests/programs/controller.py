"""The client for the controller that the tests run."""

import os
from typing import Any

from calls import call


def put(kind: str, value: dict[str, Any], token: int | None) -> None:
    call(int(os.environ["CONTROLLER_PORT"]), "put", kind, value, token)


def delete(kind: str, id: str, token: int | None) -> None:
    call(int(os.environ["CONTROLLER_PORT"]), "delete", kind, id, token)
