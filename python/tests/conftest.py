"""Servers, programs and a proxy for tests. Each test gets real ones, on free ports."""

import asyncio
import contextlib
import gc
import math
import os
import pwd
import re
import secrets
import signal
import socket
import subprocess
import sys
import textwrap
import threading
from collections.abc import Callable, Coroutine, Iterator
from pathlib import Path
from typing import Any

import pytest
from harness.servers import KEY, PROGRAM, Server
from harness.waiting import SOON, eventually

import tenure
from tenure import aio

# Most tests need these, and import them from here.
__all__ = ["KEY", "PROGRAM", "SOON", "Server", "eventually"]

_PROBLEM = b'{"type":"urn:tenure:unavailable","code":"unavailable","reason":"no_quorum","detail":"no majority"}'
NO_QUORUM = b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: %d\r\n\r\n%s" % (len(_PROBLEM), _PROBLEM)
_NO_ROUTE = b'{"type":"urn:tenure:not_found","code":"not_found","status":404,"detail":"no such route"}'
_NOT_FOUND = b"HTTP/1.1 404 Not Found\r\nContent-Length: %d\r\n\r\n%s" % (len(_NO_ROUTE), _NO_ROUTE)

AsyncTest = Callable[[aio.Tenure], Coroutine[object, object, None]]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--full-size", action="store_true", help="run the costly tests at their full size")


def pytest_report_header(config: pytest.Config) -> list[str]:
    if config.getoption("--full-size"):
        return []
    return ["a tenth of the interrupts and of the 10,000 waiters; for all: --full-size, or cargo xtask python --all"]


def pytest_collection_finish() -> None:
    # Many tests collect garbage, which would visit all imported modules each time.
    gc.collect()
    gc.freeze()


def await_waiters(locks: tenure.Tenure, name: str, count: int) -> None:
    """Waits until so many requests wait for a lock."""
    eventually(lambda: locks.why(name)["queue_length"] == count)


def is_being_read(events: Any) -> bool:
    """Whether a thread or a task waits for the next event of a stream."""
    return bool(events._stream._events._stream._is_waiting)


def holders(locks: tenure.Tenure, name: str) -> list[int]:
    """The tokens of those who hold a lock."""
    return [holder["token"] for holder in locks.why(name)["holders"]]


def break_lock(locks: tenure.Tenure, name: str, reason: str = "test") -> None:
    """Ends all grants of a lock, as an operator does."""
    full = locks.why(name)["name"]
    locks.call("POST", f"/v1/locks/{full}/break", {"reason": reason, "any": True})


def end_session_of_holder(locks: tenure.Tenure, name: str) -> None:
    """As an operator."""
    locks.call("POST", f"/v1/sessions/{locks.why(name)['holders'][0]['session']}/end", {"reason": "test"})


def key_with_max_ttl(server: Server, seconds: float) -> str:
    """A new API key."""
    with tenure.Tenure(server.url, api_key=KEY) as operator:
        body = {"name": f"key-{secrets.token_hex(8)}", "roles": ["write"], "max_ttl": seconds}
        return str(operator.call("POST", "/v1/keys", body)["key"])


class Script:
    """A Python program in a process of its own. It prints lines, and reads some. A lock server is in `TENURE_URL`."""

    def __init__(self, code: str, url: str, **variables: str) -> None:
        self.process = subprocess.Popen(
            [sys.executable, "-c", textwrap.dedent(code)],
            env={**os.environ, "TENURE_URL": url, "TENURE_API_KEY": KEY, **variables},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        # A program that hangs must not stop the tests.
        self._timer = threading.Timer(SOON, self.process.kill)
        self._timer.start()

    def line(self) -> str:
        """The next line that it prints."""
        assert self.process.stdout
        line = self.process.stdout.readline().strip()
        if not line:
            raise AssertionError(f"it has ended: {self.end()}")
        return line

    def tell(self, line: str = "") -> None:
        """Sends a line to it."""
        assert self.process.stdin
        self.process.stdin.write(line + "\n")
        self.process.stdin.flush()

    def signal(self, number: signal.Signals) -> None:
        """Sends a signal to it."""
        self.process.send_signal(number)

    def is_sleeping(self) -> bool:
        """Whether its main thread waits in a system call."""
        status = Path(f"/proc/{self.process.pid}/stat").read_text()
        return status.rpartition(")")[2].split()[0] == "S"

    def is_idle(self) -> bool:
        """Whether all of its threads wait in a system call."""
        try:
            statuses = [path.read_text() for path in Path(f"/proc/{self.process.pid}/task").glob("*/stat")]
        except OSError:
            # A thread has just ended.
            return False
        return all(status.rpartition(")")[2].split()[0] == "S" for status in statuses)

    def end(self) -> tuple[int, str]:
        """Waits until it ends. Returns its status, and what it has printed since."""
        output, errors = self.process.communicate(timeout=SOON)
        self._timer.cancel()
        return self.process.returncode, output + errors

    def kill(self) -> None:
        """Ends it at once."""
        self.process.kill()
        self.end()


class Proxy:
    """Stands between a client and a server, and can lose requests and answers."""

    def __init__(self, url: str) -> None:
        host, _, port = url.removeprefix("http://").rpartition(":")
        self._server = (host, int(port))
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.url = "http://{}:{}".format(*self._listener.getsockname())
        self._lost: bytes | None = None
        self._lost_requests: list[bytes] = []
        self.missing_route: bytes | None = None
        """A pattern for the requests that get Tenure's 404."""
        self.missing_fields: list[bytes] = []
        """Those that the responses lack."""
        self.losses = 0
        """How many answers were lost."""
        self.received = bytearray()
        self.connections = 0
        # The connections with lower numbers lead to a node that is silent, or that rejects everything.
        self._silent_below: float = 0
        self._cut_off_below = 0
        threading.Thread(target=self._accept, daemon=True).start()

    def lose_answer(self, request: str) -> None:
        """Loses the answer to the next request with this pattern. The server executes it, and the connection ends."""
        self._lost = request.encode()

    def lose_requests(self, request: str, count: int) -> None:
        """Loses so many requests that begin so. The server does not get them."""
        self._lost_requests = [request.encode()] * count

    def silence(self) -> None:
        """From now on, nothing passes and nothing ends, also on new connections."""
        self._silent_below = math.inf

    def silence_open_connections(self) -> None:
        """Acts as a load balancer whose node falls silent: only new connections work."""
        self._silent_below = self.connections

    def cut_off_open_connections(self) -> None:
        """Acts as a load balancer whose node has no majority: only new connections get something else than 503."""
        self._cut_off_below = self.connections

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                self.connections += 1
                threading.Thread(target=self._serve, args=(client, self.connections - 1), daemon=True).start()

    def _serve(self, client: socket.socket, number: int) -> None:
        with client, socket.create_connection(self._server) as server, contextlib.suppress(OSError):
            is_lost = threading.Event()
            answers = threading.Thread(target=self._answer, args=(server, client, number, is_lost), daemon=True)
            answers.start()
            while data := client.recv(65536):
                self.received += data
                if number < self._silent_below:
                    continue
                if number < self._cut_off_below:
                    client.sendall(NO_QUORUM)
                    continue
                if self.missing_route and re.match(self.missing_route, data):
                    client.sendall(_NOT_FOUND)
                    continue
                if self._lost_requests and data.startswith(self._lost_requests[0]):
                    self._lost_requests.pop()
                    break
                if self._lost and re.match(self._lost, data):
                    self._lost = None
                    is_lost.set()
                server.sendall(data)
            server.shutdown(socket.SHUT_WR)
            answers.join()

    def _answer(self, server: socket.socket, client: socket.socket, number: int, is_lost: threading.Event) -> None:
        with contextlib.suppress(OSError):
            while data := server.recv(65536):
                if number < max(self._silent_below, self._cut_off_below):
                    continue
                if is_lost.is_set():
                    self.losses += 1
                    break
                answer = data
                for name in self.missing_fields:
                    # The length stays the same.
                    answer = answer.replace(b'"%s":' % name, b'"%s":' % name.upper())
                client.sendall(answer)
            client.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Accepts no connection any more."""
        self._listener.close()


@pytest.fixture(autouse=True)
def no_settings(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Tests do not read the settings of the user who runs them."""
    for name in os.environ:
        if name.startswith("TENURE_") and name != "TENURE_BIN":
            monkeypatch.delenv(name)
    monkeypatch.setenv("TENURE_BIN", PROGRAM)
    # For the programs that tests start.
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parent), prepend=os.pathsep)
    for name in ("XDG_CONFIG_HOME", "XDG_STATE_HOME", "SUDO_USER"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))
    real = pwd.getpwuid
    monkeypatch.setattr(pwd, "getpwuid", lambda user: pwd.struct_passwd((*real(user)[:5], str(tmp_path), "/bin/sh")))


@pytest.fixture
def size_divisor(pytestconfig: pytest.Config) -> int:
    """How many times smaller a costly test is in this run."""
    return 1 if pytestconfig.getoption("--full-size") else 10


@pytest.fixture(scope="session")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """A server that most tests share."""
    with contextlib.ExitStack() as cleanup:
        running = Server(cleanup, tmp_path_factory.mktemp("server"), "--durability", "memory")
        running.start()
        yield running


@pytest.fixture
def cleanup() -> Iterator[contextlib.ExitStack]:
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.fixture
def start(cleanup: contextlib.ExitStack, tmp_path: Path) -> Callable[..., Server]:
    """Starts servers for one test."""

    def start_one(*arguments: str) -> Server:
        server = Server(cleanup, tmp_path, *arguments)
        server.start()
        return server

    return start_one


@pytest.fixture
def url(server: Server, request: pytest.FixtureRequest) -> str:
    """The shared server, with names that belong to this test alone."""
    return f"{server.url}?prefix={re.sub(r'[^a-zA-Z0-9.]', '-', request.node.name)[:60]}."


@pytest.fixture
def locks(url: str) -> Iterator[tenure.Tenure]:
    """A client for `url`."""
    with tenure.Tenure(url, api_key=KEY) as client:
        yield client


@pytest.fixture
def work(url: str) -> Callable[[AsyncTest], None]:
    """Runs a coroutine function with a client in an event loop of its own."""

    async def run(test: AsyncTest) -> None:
        async with aio.Tenure(url, api_key=KEY) as locks:
            await asyncio.wait_for(test(locks), SOON)

    return lambda test: asyncio.run(run(test))


@pytest.fixture
def run(url: str) -> Iterator[Callable[..., Script]]:
    """Starts Python programs for one test. They use `url`, unless they get another one."""
    running: list[Script] = []

    def run_one(code: str, url: str = url, **variables: str) -> Script:
        running.append(Script(code, url, **variables))
        return running[-1]

    yield run_one
    for one in running:
        if one.process.returncode is None:
            one.kill()


@pytest.fixture
def proxy(server: Server) -> Iterator[Proxy]:
    """A proxy in front of the shared server."""
    running = Proxy(server.url)
    yield running
    running.close()
