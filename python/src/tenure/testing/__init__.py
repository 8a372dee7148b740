"""A substitute for the server in unit tests. It needs no installed program.

    with tenure.testing.FakeServer() as fake, tenure.Tenure(fake.url) as locks:
        grant = locks.lock("a").acquire()
        fake.lose("a")
        assert grant.should_stop

Clients of `tenure.aio` and of other processes can use it, too.
"""

from __future__ import annotations

import contextlib
import json
import socketserver
import threading
from collections.abc import Iterator
from functools import partial
from http.server import BaseHTTPRequestHandler
from typing import TYPE_CHECKING, Any

from tenure import Duration, Name, Tenure, _arguments
from tenure.testing._queue import RefusedError
from tenure.testing._routes import POLL_INTERVAL, Routes

if TYPE_CHECKING:
    from typing_extensions import Self

__all__ = ["FakeServer"]


class FakeServer:
    """Has locks, semaphores, elections, hand-overs and jobs in memory, on a free port of 127.0.0.1. It accepts any key.

    Other calls, such as those of tables and `leaders()`, raise a `RequestError` with the code `not_supported`. Sessions
    do not expire, `lock_delay` has no effect, and deadlocks are not found. A `schedule` is not checked, and its job is
    due once, at its first call. No job waits for an earlier run.

    Its methods take full names, with the prefix of a client's URL.
    """

    def __init__(self) -> None:
        self._routes = Routes()
        self._listener = _Listener(("127.0.0.1", 0), partial(_Connection, self._routes))
        self.url = f"http://127.0.0.1:{self._listener.server_address[1]}"
        """For `Tenure(url)` or `TENURE_URL`."""
        serve = partial(self._listener.serve_forever, POLL_INTERVAL)
        threading.Thread(target=serve, name="tenure-fake", daemon=True).start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @contextlib.contextmanager
    def hold(self, name: Name, permits: int | None = None) -> Iterator[None]:
        """Another client holds a free lock inside `with`; of a semaphore, all its `permits`."""
        with Tenure(self.url, note="FakeServer.hold") as other:
            grant = other.lock(name, wait=0, permits=permits, weight=permits or 1).acquire()
            try:
                yield
            finally:
                grant.release()

    def lose(self, name: Name) -> None:
        """Breaks a lock as an operator does, and returns when its holders know. Raises `LookupError` if it is free."""
        self._routes.lose(_arguments.name(name, "name"))

    def recall(self, name: Name, within: Duration = 60.0) -> None:
        """As `lose`, but only asks the holders for the lock. They keep it, also after `within`."""
        self._routes.recall(_arguments.name(name, "name"), _arguments.seconds(within, "within"))

    def reset_jobs(self) -> None:
        """Makes each job due again."""
        self._routes.jobs.clear()

    def close(self) -> None:
        """Accepts no further connection. Close the clients first."""
        self._listener.shutdown()
        self._listener.server_close()


# Not `HTTPServer`, whose look-up of its own name can take seconds.
class _Listener(socketserver.ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 128


class _Connection(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def __init__(self, routes: Routes, *arguments: Any) -> None:
        self._routes = routes
        # A client closes the connection of a request that it gives up.
        with contextlib.suppress(ConnectionError):
            super().__init__(*arguments)

    def _respond(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "{}")
        try:
            status, answer = 200, self._routes.respond(self.command, self.path, body)
        except RefusedError as error:
            status, answer = error.problem["status"], error.problem
        data = json.dumps(answer).encode()
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    do_DELETE = do_GET = do_POST = do_PUT = _respond  # noqa: N815
