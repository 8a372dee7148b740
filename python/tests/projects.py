"""The files of a user's project in a temporary directory, and the frameworks that run them."""

import contextlib
import http.client
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import textwrap
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import IO

import pytest
from conftest import KEY, SOON, eventually
from harness.databases import Redis
from harness.processes import end_with_parent
from steps import Steps

# More than any test sends at a time.
REQUESTS_MAX = 100

stop_signals = pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT], ids=["SIGTERM", "SIGINT"])


class Site:
    """A web server."""

    def __init__(self, port: int, threads: ThreadPoolExecutor) -> None:
        self._port, self._threads = port, threads

    def post(self, path: str) -> Future[tuple[int, str]]:
        """Sends a request in the background. The result is the status and the body."""
        return self._threads.submit(self._post, path)

    def _post(self, path: str) -> tuple[int, str]:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self._port, timeout=SOON)) as connection:
            connection.request("POST", path, headers={"Connection": "close"})
            with connection.getresponse() as response:
                return response.status, response.read().decode()


class Project:
    """A directory, and the processes that run in it. Their output is that of the test."""

    def __init__(self, directory: Path, url: str) -> None:
        self.directory = directory
        self.steps = Steps(SOON)
        self.variables = {"TENURE_URL": url, "TENURE_API_KEY": KEY, **self.steps.variables}
        self._cleanup = contextlib.ExitStack()
        self._output: IO[bytes] | None = None
        self._threads = ThreadPoolExecutor(REQUESTS_MAX)
        shutil.copy(Path(__file__).with_name("steps.py"), directory)

    def write(self, name: str, code: str) -> None:
        """Writes a file."""
        path = self.directory / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(textwrap.dedent(code))

    def run(self, *arguments: str) -> str:
        """Runs Python to its end, which must be a success. Returns what it has printed."""
        done = subprocess.run(
            [sys.executable, *arguments],
            cwd=self.directory,
            env={**os.environ, **self.variables},
            stdout=subprocess.PIPE,
            text=True,
            timeout=2 * SOON,
            check=False,
        )
        assert done.returncode == 0, done.stdout
        return done.stdout

    def record_output(self) -> None:
        """Makes the output of programs that start later available to `await_output`."""
        self._output = self._cleanup.enter_context((self.directory / "output").open("ab"))

    def await_output(self, pattern: str) -> None:
        """Waits until a program has printed this."""
        eventually(lambda: re.search(pattern, (self.directory / "output").read_text()))

    def start(self, *command: str, descriptors: Sequence[int] = ()) -> None:
        """Starts a program, in a process group of its own so that its workers can be ended with it."""
        process = subprocess.Popen(
            # A background job of a shell ignores SIGINT, and its children would inherit that.
            end_with_parent(["env", "--default-signal=INT", *command], signal.SIGQUIT),
            cwd=self.directory,
            env={**os.environ, **self.variables},
            stdin=subprocess.DEVNULL,
            stdout=self._output,
            stderr=self._output,
            pass_fds=descriptors,
            start_new_session=True,
        )
        self.process = process
        """The latest program."""
        self._cleanup.callback(_kill_group, process)

    def serve(self, *command: str) -> Site:
        """Starts a web server on the socket `{descriptor}`. It listens already, so requests wait for the server."""
        with socket.create_server(("127.0.0.1", 0)) as listener:
            descriptor = listener.fileno()
            self.start(*(word.replace("{descriptor}", str(descriptor)) for word in command), descriptors=[descriptor])
            return Site(listener.getsockname()[1], self._threads)

    def serve_by_uvicorn(self) -> Site:
        """Serves `app` of `main.py`."""
        return self.serve(sys.executable, "-m", "uvicorn", "--fd", "{descriptor}", "main:app")

    def start_celery(self, *options: str) -> None:
        """Starts Redis, and a worker with forked children for `tasks.py`."""
        self.variables["CELERY_BROKER_URL"] = self.variables["CELERY_RESULT_BACKEND"] = Redis(self._cleanup).url
        # These wait for other workers.
        alone = ["--without-mingle", "--without-gossip"]
        self.start(sys.executable, "-m", "celery", "--app", "tasks", "worker", "--pool", "prefork", *alone, *options)

    def close(self) -> None:
        """Ends all processes."""
        self._cleanup.close()
        self.steps.close()
        self._threads.shutdown()


def _kill_group(process: "subprocess.Popen[bytes]") -> None:
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


@pytest.fixture(name="project")
def project_fixture(tmp_path_factory: pytest.TempPathFactory, url: str) -> Iterator[Project]:
    """An empty project whose programs use `url`."""
    project = Project(tmp_path_factory.mktemp("project"), url)
    yield project
    project.close()
