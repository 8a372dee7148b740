"""Calls between the tests and the programs that they start: one line of JSON each way, on a loopback connection."""

import json
import os
import socket
import socketserver
import sys
import traceback
from collections.abc import Callable
from typing import Any

Function = Callable[..., object]


class CallError(Exception):
    """The function has raised an exception. The text begins with its class."""


class Listener(socketserver.ThreadingTCPServer):
    """Runs each call on a thread of its own; under eventlet, on a green one."""

    daemon_threads = True

    def __init__(self, *functions: Function) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.port = self.server_address[1]
        self._functions = {function.__name__: function for function in functions}

    def finish_request(self, request: Any, _: object) -> None:
        with request.makefile() as lines:
            name, arguments = json.loads(lines.readline())
        try:
            response = {"result": self._functions[name](*arguments)}
        except Exception as error:
            traceback.print_exc()
            response = {"error": f"{type(error).__name__}: {error}"}
        request.sendall(json.dumps(response).encode() + b"\n")


def call(port: int, name: str, *arguments: object) -> Any:
    with socket.create_connection(("127.0.0.1", port)) as connection, connection.makefile() as lines:
        connection.sendall(json.dumps([name, arguments]).encode() + b"\n")
        response = json.loads(lines.readline())
    if "error" in response:
        raise CallError(response["error"])
    return response["result"]


def fork_workers(initialize: Function, *functions: Function) -> None:
    """For each line of the input, forks a worker that passes the line to `initialize` and then serves the functions."""
    for line in sys.stdin:
        if os.fork() == 0:
            try:
                initialize(*json.loads(line))
                listener = Listener(*functions)
                _report({"pid": os.getpid(), "port": listener.port})
                listener.serve_forever()
            except Exception:
                _report({"error": traceback.format_exc()})
            finally:
                os._exit(1)


def _report(facts: dict[str, object]) -> None:
    """The input is a socket. The output is the service's log."""
    os.write(sys.stdin.fileno(), json.dumps(facts).encode() + b"\n")
