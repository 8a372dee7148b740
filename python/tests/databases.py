"""PostgreSQL and MariaDB for tests, on free loopback ports and in temporary directories."""

import importlib
import os
import shutil
import signal
import socket
import subprocess
import tempfile
from pathlib import Path
from typing import Any

import psycopg
from conftest import SOON, eventually


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return int(server.getsockname()[1])


def program(name: str) -> str:
    """A program of a database server. Debian has a directory for each version of PostgreSQL."""
    versions = sorted(Path("/usr/lib/postgresql").glob(f"*/bin/{name}"))
    found = shutil.which(name) or (str(versions[-1]) if versions else None)
    assert found, f"{name} is missing: install postgresql and mariadb-server"
    return found


class DatabaseServer:
    """A server process, and how Python and Tenure connect to it."""

    driver: str
    arguments: dict[str, Any]
    end_signal = signal.SIGTERM

    def __init__(self, user: str) -> None:
        # Not below the directory of pytest, which other users cannot enter. Servers do not run as root.
        self.directory = Path(tempfile.mkdtemp(prefix="tenure-"))
        self.user = user if os.getuid() == 0 else None
        if self.user:
            shutil.chown(self.directory, user, user)
        self.port = free_port()

    def run(self, *command: str) -> None:
        done = subprocess.run(command, user=self.user, cwd=self.directory, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr

    def start(self, *command: str) -> None:
        with (self.directory / "log").open("w") as log:
            self._process = subprocess.Popen(command, user=self.user, cwd=self.directory, stdout=log, stderr=log)
        eventually(self._is_ready)

    def _is_ready(self) -> bool:
        try:
            # The driver of MariaDB leaves its socket open if no server listens, so this connects without it first.
            socket.create_connection(("127.0.0.1", self.port)).close()
            importlib.import_module(self.driver).connect(**self.arguments).close()
        except (ConnectionRefusedError, psycopg.OperationalError):
            assert self._process.poll() is None, (self.directory / "log").read_text()
            return False
        return True

    def stop(self) -> None:
        self._process.send_signal(self.end_signal)
        self._process.wait(SOON)
        shutil.rmtree(self.directory)


class Postgres(DatabaseServer):
    driver = "psycopg"
    # Does not wait for clients.
    end_signal = signal.SIGINT

    def __init__(self) -> None:
        super().__init__("postgres")
        self.url = f"postgres://tenure@127.0.0.1:{self.port}/postgres"
        self.arguments = {"conninfo": self.url}
        data = str(self.directory / "data")
        self.run(program("initdb"), "--username=tenure", "--auth=trust", "--no-sync", "--locale=C", "-E", "UTF8", data)
        settings = {"port": self.port, "listen_addresses": "127.0.0.1", "unix_socket_directories": "", "fsync": "off"}
        self.start(program("postgres"), "-D", data, *(f"--{name}={value}" for name, value in settings.items()))


class MariaDb(DatabaseServer):
    driver = "pymysql"

    def __init__(self) -> None:
        super().__init__("mysql")
        self.url = f"mysql://root@127.0.0.1:{self.port}/test"
        self.arguments = {"unix_socket": str(self.directory / "socket"), "user": "root", "database": "test"}
        # The driver reads all certificates of the machine for each connection.
        self.arguments["ssl_disabled"] = True
        data = f"--datadir={self.directory / 'data'}"
        install = program("mariadb-install-db")
        self.run(install, "--no-defaults", "--skip-name-resolve", "--auth-root-authentication-method=normal", data)
        places = [f"--{name}={self.directory / name}" for name in ("socket", "pid-file")]
        # Without waiting for the disk.
        network = [
            "--innodb-flush-log-at-trx-commit=0",
            "--bind-address=127.0.0.1",
            f"--port={self.port}",
            "--skip-name-resolve",
        ]
        self.start(program("mariadbd"), "--no-defaults", data, *places, *network, f"--tmpdir={self.directory}")
