"""Empty databases, which run from their creation until the clean-up."""

import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from harness.processes import HOST, Cleanup, Daemon


class Database(Daemon):
    driver: str
    """For SQL: the module whose `connect` takes `arguments`."""
    arguments: dict[str, Any]

    def __init__(self, cleanup: Cleanup, user: str | None = None) -> None:
        # Not below the directory of pytest, which other users cannot enter. The SQL servers do not run as root.
        super().__init__(cleanup, Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="tenure-"))))
        if user and os.getuid() == 0:
            self.user = user
            shutil.chown(self.directory, user)

    def run(self, tool: str, *arguments: str) -> None:
        command = [find_program(tool), *arguments]
        subprocess.run(command, user=self.user, cwd=self.directory, stdout=subprocess.DEVNULL, check=True)


class Postgres(Database):
    driver, banner = "psycopg", "ready to accept connections"
    # It does not wait for clients, and frees its shared memory.
    end_signal = signal.SIGINT

    def __init__(self, cleanup: Cleanup, *options: str, address: tuple[str, int] | None = None) -> None:
        super().__init__(cleanup, "postgres")
        self.host, self.port = address or (HOST, self.port)
        self.url = f"postgres://tenure@{self.host}:{self.port}/postgres"
        self.arguments = {"conninfo": self.url}
        self._options = ["-h", self.host, "-p", str(self.port), "-k", "", *options]
        self.run("initdb", "--username=tenure", "--auth=trust", "--no-sync", "--locale=C", "--encoding=UTF8", "data")
        (self.directory / "data/pg_hba.conf").write_text("host all all all trust\n")
        self.start()

    def command(self) -> list[str | Path]:
        return [find_program("postgres"), "-D", "data", *self._options]


class MariaDb(Database):
    driver, banner = "pymysql", "ready for connections"

    def __init__(self, cleanup: Cleanup) -> None:
        super().__init__(cleanup, "mysql")
        self.url = f"mysql://root@{HOST}:{self.port}/test"
        # With TLS, the driver reads all certificates of the machine for each connection.
        self.arguments = {"host": HOST, "port": self.port, "user": "root", "database": "test", "ssl_disabled": True}
        # At its start, it deletes the temporary tables of all servers that have the same `tmpdir`.
        self._options = ["--no-defaults", f"--datadir={self.directory}/data", f"--tmpdir={self.directory}"]
        self._options += ["--skip-name-resolve", "--innodb-flush-log-at-trx-commit=0"]
        self.run("mariadb-install-db", *self._options, "--auth-root-authentication-method=normal")
        self.start()

    def command(self) -> list[str | Path]:
        files = [f"--{name}={self.directory / name}" for name in ("socket", "pid-file")]
        return [find_program("mariadbd"), *self._options, *files, f"--bind-address={HOST}", f"--port={self.port}"]


class Redis(Database):
    banner = "Ready to accept connections"

    def __init__(self, cleanup: Cleanup, *options: str) -> None:
        super().__init__(cleanup)
        self.url, self._options = f"redis://{HOST}:{self.port}", options
        self.start()

    def command(self) -> list[str | Path]:
        return [find_program("redis-server"), "--bind", HOST, "--port", str(self.port), "--save", "", *self._options]


def find_program(name: str) -> str | Path:
    """Debian has a directory for each version of PostgreSQL."""
    found = max(Path("/usr/lib/postgresql").glob(f"*/bin/{name}"), default=None) or shutil.which(name)
    assert found, f"{name} is missing: run `cargo xtask tools`"
    return found
