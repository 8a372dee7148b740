"""Runs command lines and servers of one version."""

import contextlib
import http.client
import json
import os
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from harness.servers import KEY, Server
from harness.waiting import SOON


@dataclass(frozen=True)
class Shell:
    """A shell in which `tenure` is this program."""

    program: Path
    directory: Path
    url: str = "memory:"

    def run(self, line: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ["sh", "-c", line],
            cwd=self.directory,
            env=self._variables(),
            input="",
            capture_output=True,
            text=True,
            timeout=SOON,
            check=False,
        )

    def output(self, line: str) -> str:
        """The output of a line that must succeed."""
        done = self.run(line)
        assert done.returncode == 0, f"{line}: {done.stderr}"
        return done.stdout.strip()

    def call(self, path: str, **body: object) -> dict[str, Any]:
        """The response or error of its server. Without a body, the request is a GET."""
        headers = {"Authorization": f"Bearer {KEY}", "Content-Type": "application/json"}
        with contextlib.closing(http.client.HTTPConnection(self.url.removeprefix("http://"), timeout=SOON)) as server:
            server.request("POST" if body else "GET", f"/v1/{path}", json.dumps(body) if body else None, headers)
            return dict(json.load(server.getresponse()))

    @contextlib.contextmanager
    def start(self, line: str, log: Path) -> Iterator[subprocess.Popen[bytes]]:
        """Runs a line with an open standard input, and kills it at the end of the block."""
        with (
            log.open("w") as file,
            subprocess.Popen(
                ["sh", "-c", line],
                cwd=self.directory,
                env=self._variables(),
                stdin=subprocess.PIPE,
                stdout=file,
                stderr=file,
            ) as process,
        ):
            try:
                yield process
            finally:
                process.kill()

    @contextlib.contextmanager
    def serve(self, flags: str) -> Iterator["Shell"]:
        """Gives a shell for the clients of a new server, which is killed at the end of the block."""
        with contextlib.ExitStack() as cleanup:
            server = Server(cleanup, self.directory, *flags.split(), program=self.program)
            server.start()
            yield replace(self, url=server.url)

    def status_of_server(self, flags: str) -> int:
        """The exit status of a server that must not start."""
        with contextlib.ExitStack() as cleanup:
            server = Server(cleanup, self.directory, *flags.split(), program=self.program)
            server.spawn()
            return server.process.wait(SOON)

    def _variables(self) -> dict[str, str]:
        return {
            "PATH": f"{self.program.parent}:{os.environ['PATH']}",
            "HOME": str(self.directory),
            "TENURE_URL": self.url,
            "TENURE_API_KEY": KEY,
        }
