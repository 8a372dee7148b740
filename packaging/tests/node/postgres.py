"""The database of the manual. The node's name server calls it `db`."""

import tempfile
from pathlib import Path

from commands import run

HOST = "198.18.0.1"


class Postgres:
    def __init__(self) -> None:
        self._directory = Path(tempfile.mkdtemp(dir="/run"))
        run("chown", "postgres", self._directory)
        self._run("initdb", "--no-sync", "--auth=trust", "--username=tenure")
        (self._directory / "pg_hba.conf").write_text("host all all all trust\n")
        self.start()
        self._run("createdb", f"--host={HOST}", "--username=tenure", "tenure")

    def start(self) -> None:
        self._run("pg_ctl", "start", "--log=log", f"--options=-h {HOST} -k {self._directory}")

    def stop(self) -> None:
        if (self._directory / "postmaster.pid").exists():
            self._run("pg_ctl", "stop", "--mode=fast")

    def _run(self, program: str, *arguments: str) -> None:
        path = max(Path("/usr/lib/postgresql").glob("*/bin/initdb")).with_name(program)
        as_postgres = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]
        run("env", "-C", self._directory, f"PGDATA={self._directory}", *as_postgres, path, *arguments)
