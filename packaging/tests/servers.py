"""Servers of the packaged program on loopback, each with a disk of its own that can fail."""

import contextlib
import http.client
import json
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from commands import run, wait_until
from network import get

KEY = "a-key-for-all-servers-of-a-test"
FIRST_PORT = 17_000
"""Each test process has its own network."""


@dataclass
class Server:
    number: int
    directory: Path
    process: subprocess.Popen[bytes]
    scheme: str = "http"

    @property
    def address(self) -> str:
        return f"127.0.0.1:{FIRST_PORT + self.number}"

    @property
    def admin_address(self) -> str:
        return f"127.0.0.1:{FIRST_PORT + 100 + self.number}"

    def get(self, path: str) -> tuple[int, str]:
        """A request to the address for operators, which needs no key."""
        return get(f"{self.scheme}://{self.admin_address}{path}")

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

    def log(self) -> str:
        return (self.directory / "log").read_text()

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

    def start(self, *flags: str, disk: str = "2G") -> Server:
        """Starts a server, and does not wait for it."""
        number = len(self.all) + 1
        directory = self.directory / f"server{number}"
        (directory / "disk").mkdir(parents=True)
        run("mount", "-t", "tmpfs", "-o", f"size={disk}", "tmpfs", directory / "disk")
        self._exits.callback(run, "umount", "--lazy", directory / "disk")
        listen = [f"--listen=127.0.0.1:{FIRST_PORT + number}", f"--admin-listen=127.0.0.1:{FIRST_PORT + 100 + number}"]
        data = [] if any(flag.startswith("--store") for flag in flags) else [f"--data={directory}/disk/data"]
        process = self.run_in_background("serve", *listen, *data, *flags, log=directory / "log")
        self.all.append(Server(number, directory, process))
        return self.all[-1]

    def start_one(self, *flags: str, disk: str = "2G") -> Server:
        server = self.start(*flags, disk=disk)
        wait_until("it serves", lambda: " serving at " in server.log())
        return server

    def start_cluster(self) -> tuple[Server, Server]:
        """Starts three nodes. Returns the leader and a follower."""
        peers = {node: f"127.0.0.1:{FIRST_PORT + 200 + node}" for node in (1, 2, 3)}
        listed = ",".join(f"{node}={peer}" for node, peer in peers.items())
        for node, peer in peers.items():
            self.start(f"--node-id={node}", f"--peer-listen={peer}", f"--peers={listed}")
        wait_until("all are ready", lambda: all(server.get("/readyz")[0] == 200 for server in self.all))
        leader = self.all[0].call("GET", "/v1/cluster")["leader"]
        return self.all[leader - 1], self.all[leader % 3]

    def run_in_background(self, *words: str, log: Path) -> subprocess.Popen[bytes]:
        """Runs the program until the end of the test. As a client, it knows all servers."""
        environment = {"PATH": "/usr/bin", "TENURE_API_KEY": KEY, "TENURE_PEER_SECRET": KEY * 2}
        environment["TENURE_URL"] = ",".join(f"http://{server.address}" for server in self.all)
        with log.open("a") as output:
            process = subprocess.Popen(
                [self.program, *words], stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=environment
            )
        self._exits.callback(process.wait)
        self._exits.callback(process.kill)
        return process

    def close(self) -> None:
        self._exits.close()
