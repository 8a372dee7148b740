"""OpenStack's services in processes of their own, and the environment in which they are installed."""

import contextlib
import importlib
import json
import os
import signal
import socket
import subprocess
import sysconfig
import threading
import venv
from collections.abc import Iterator
from concurrent.futures import Future
from pathlib import Path
from typing import Any, Self

import pytest
from conftest import PROGRAM, SOON, Server
from steps import Steps

import calls
from harness import servers
from harness.databases import MariaDb
from harness.processes import end_with_parent
from page import ROOT

PROGRAMS = Path(__file__).with_name("programs")
# For an installation, a migration or the start of a service.
SETUP_MAX = 10 * SOON
# The programs of the suite's own environment, such as `heat-manage`.
SCRIPTS = Path(sysconfig.get_path("scripts"))


class Environment:
    """A virtual environment for what the page installs. It also has the packages of the suite, and Tenure's."""

    def __init__(self, directory: Path, server: Server) -> None:
        venv.create(directory, symlinks=True)
        self.python = directory / "bin/python"
        [site] = directory.glob("lib/*/site-packages")
        paths = [sysconfig.get_path("purelib"), Path(__file__).parent, ROOT / "python/tests"]
        (site / "suite.pth").write_text("".join(f"{path}\n" for path in paths))
        (directory / "bin/pip").write_text('#!/bin/sh\nexec python -m pip "$@"\n')
        (directory / "bin/pip").chmod(0o755)
        (directory / "bin/tenure").symlink_to(PROGRAM)
        path = f"{directory / 'bin'}:{os.environ['PATH']}"
        self.variables = servers.environment({"PATH": path, "TENURE_URL": server.url})
        self.run("pip install ./python", ROOT)

    def run(self, commands: str, directory: Path) -> str:
        """Runs shell commands, which must succeed. Returns their output."""
        shell = ["/bin/sh", "-ec", commands]
        done = subprocess.run(
            shell, cwd=directory, env=self.variables, capture_output=True, text=True, timeout=SETUP_MAX, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout


class Worker:
    """A forked process of a service."""

    def __init__(self, pid: int, port: int) -> None:
        self.pid, self._port = pid, port

    def begin(self, name: str, *arguments: object) -> Future[Any]:
        """Calls a function of its program in the background."""
        future: Future[Any] = Future()

        def run() -> None:
            try:
                future.set_result(calls.call(self._port, name, *arguments))
            except Exception as error:
                future.set_exception(error)

        threading.Thread(target=run, daemon=True).start()
        return future

    def call(self, name: str, *arguments: object) -> Any:
        return self.begin(name, *arguments).result(SOON)

    def kill(self) -> None:
        os.kill(self.pid, signal.SIGKILL)


class Service:
    """A Python program, in a process group of its own so that its workers end with it. Its log is that of the test."""

    def __init__(self, environment: Environment, *command: str | Path, **variables: str) -> None:
        self._socket, input_socket = socket.socketpair()
        self._socket.settimeout(SETUP_MAX)
        with input_socket:
            self._process = subprocess.Popen(
                end_with_parent([environment.python, *command]),
                env={**environment.variables, **variables},
                stdin=input_socket.fileno(),
                start_new_session=True,
            )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()
        self._socket.close()

    @contextlib.contextmanager
    def fork(self, *arguments: object) -> Iterator[Worker]:
        """A new worker of a program that calls `fork_workers`."""
        self._socket.sendall(json.dumps(arguments).encode() + b"\n")
        with self._socket.makefile() as lines:
            report = json.loads(lines.readline())
        assert "error" not in report, report["error"]
        worker = Worker(**report)
        try:
            yield worker
        finally:
            worker.kill()


def create_database(mariadb: MariaDb, name: str) -> str:
    """A database with a user of the same name. Returns the end of its URL."""
    connection = importlib.import_module(mariadb.driver).connect(**mariadb.arguments)
    with connection, connection.cursor() as cursor:
        cursor.execute(f"CREATE DATABASE {name} CHARACTER SET utf8")
        cursor.execute(f"GRANT ALL ON {name}.* TO {name}@'127.0.0.1' IDENTIFIED BY 'secret'")
    return f"{name}:secret@127.0.0.1:{mariadb.port}/{name}"


@pytest.fixture(scope="session")
def environment(tmp_path_factory: pytest.TempPathFactory, server: Server) -> Environment:
    return Environment(tmp_path_factory.mktemp("environment"), server)


@pytest.fixture(scope="session")
def mariadb() -> Iterator[MariaDb]:
    with contextlib.ExitStack() as cleanup:
        yield MariaDb(cleanup)


@pytest.fixture(scope="module")
def steps() -> Iterator[Steps]:
    with contextlib.closing(Steps(SOON)) as steps:
        yield steps


@pytest.fixture
def url(server: Server) -> str:
    """Without a prefix, as the services use it. The IDs of their objects keep the tests apart."""
    return server.url
