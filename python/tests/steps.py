"""Lets a test see where the work of another process is, and decide when it goes on.

The programs under test import this module, so it imports only the standard library.
"""

import json
import os
import socket
from typing import Any

VARIABLE = "STEPS_PORT"


def pause(**facts: object) -> None:
    """In the program: reports these facts and its process ID to the test, and waits until the test resumes it."""
    with socket.create_connection(("127.0.0.1", int(os.environ[VARIABLE]))) as connection:
        connection.sendall(json.dumps({"pid": os.getpid(), **facts}).encode() + b"\n")
        connection.recv(1)


class Step:
    """A call of `pause`."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection
        with connection.makefile() as lines:
            self.facts: dict[str, Any] = json.loads(lines.readline())

    def resume(self) -> None:
        """Lets the call return."""
        self._connection.close()


class Steps:
    """In the test: receives the calls of `pause`."""

    def __init__(self, timeout: float) -> None:
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._listener.settimeout(timeout)
        self._received: list[Step] = []
        self.variables = {VARIABLE: str(self._listener.getsockname()[1])}
        """For the environment of the program."""

    def next(self) -> Step:
        """Waits for the next call."""
        self._received.append(Step(self._listener.accept()[0]))
        return self._received[-1]

    def close(self) -> None:
        """Resumes all calls."""
        self._listener.close()
        for step in self._received:
            step.resume()
