"""Servers of the packaged program on loopback, each with a disk of its own that can fail."""

import contextlib
import http.client
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from commands import run, wait_until
from harness import servers
from harness.processes import HOST, reserve_port
from harness.servers import KEY, environment, spawn_cluster
from network import get


class Server(servers.Server):
    def __init__(self, cleanup: contextlib.ExitStack, program: Path, disk: Path, number: int, *flags: str) -> None:
        self.number, self.admin_address = number, f"{HOST}:{reserve_port(cleanup)}"
        super().__init__(cleanup, disk, f"--admin-listen={self.admin_address}", *flags, program=program)
        self.address, self.log = f"{HOST}:{self.port}", disk.with_suffix(".log")

    def get(self, path: str) -> tuple[int, str]:
        """A request to the address for operators, which needs no key."""
        return get(self.url.replace(self.address, self.admin_address) + path)

    def call(
        self, method: str, path: str, body: object = None, headers: dict[str, str] | None = None
    ) -> dict[str, Any]:
        """The body of the response, also of an error."""
        with contextlib.closing(http.client.HTTPConnection(self.admin_address, timeout=60)) as connection:
            kind = {} if body is None else {"content-type": "application/json"}
            text = None if body is None else json.dumps(body)
            connection.request(method, path, text, {"authorization": f"Bearer {KEY}", **kind, **(headers or {})})
            return dict(json.loads(connection.getresponse().read()))

    def use_lock(self) -> None:
        grant = self.call("POST", "/v1/locks/short/acquire", {"ttl": 1})
        if grant.get("acquired"):
            self.call("POST", "/v1/locks/short/release", {"lease": grant["lease"]})

    @contextlib.contextmanager
    def disk_fault(self, fault: str) -> Iterator[None]:
        """Changes each sync, as `strace` does for `error=EIO` or `delay_enter=1s`."""
        change = ["--trace=fdatasync", f"--inject=fdatasync:{fault}", "--output=/dev/null"]
        words = ["strace", "--follow-forks", f"--attach={self.process.pid}", *change]
        with subprocess.Popen(words, stderr=subprocess.PIPE) as strace:
            try:
                assert strace.stderr
                assert b"attached" in strace.stderr.readline()
                yield
            finally:
                strace.kill()


class Servers:
    def __init__(self, program: Path, directory: Path) -> None:
        self.program, self.directory = program, directory
        self.all: list[Server] = []
        self._exits = contextlib.ExitStack()
        run("ip", "link", "set", "lo", "up")

    def start_one(self, *flags: str, disk: str = "2G") -> Server:
        server = self._prepare(*flags, disk=disk)
        server.start()
        return server

    def start_cluster(self) -> tuple[Server, Server]:
        """Starts three nodes. Returns the leader and a follower."""
        spawn_cluster([self._prepare() for _ in range(3)])
        wait_until("all are ready", lambda: all(server.get("/readyz")[0] == 200 for server in self.all))
        leader = self.all[0].call("GET", "/v1/cluster")["leader"]
        return self.all[leader - 1], self.all[leader % 3]

    def run_in_background(self, *words: str, log: Path) -> subprocess.Popen[bytes]:
        """Runs a client until the end of the test. It knows all servers."""
        variables = environment({"TENURE_URL": ",".join(server.url for server in self.all)})
        with log.open("a") as output:
            process = subprocess.Popen(
                [self.program, *words], stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=variables
            )
        self._exits.callback(process.wait)
        self._exits.callback(process.kill)
        return process

    def close(self) -> None:
        self._exits.close()

    def _prepare(self, *flags: str, disk: str = "2G") -> Server:
        number = len(self.all) + 1
        directory = self.directory / f"server{number}"
        directory.mkdir()
        run("mount", "-t", "tmpfs", "-o", f"size={disk}", "tmpfs", directory)
        self._exits.callback(run, "umount", "--lazy", directory)
        self.all.append(Server(self._exits, self.program, directory, number, *flags))
        return self.all[-1]
