"""A PostgreSQL on a free port of the loopback interface."""

import contextlib
import os
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

# It does not run as root.
USER = "postgres" if os.getuid() == 0 else None


@contextlib.contextmanager
def serve() -> Iterator[str]:
    """Gives the URL of an empty database."""
    # Not below the directory of pytest, which other users cannot enter.
    with tempfile.TemporaryDirectory() as directory:
        if USER:
            shutil.chown(directory, USER)
        _control(directory, "init", "--options=--username=tenure --auth=trust --no-sync --locale=C --encoding=UTF8")
        # A socket that is bound and does not listen keeps other tests from the port.
        with socket.socket() as reservation:
            reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            reservation.bind(("127.0.0.1", 0))
            port = reservation.getsockname()[1]
            _control(directory, "start", f"--options=-h 127.0.0.1 -p {port} -k ''")
        try:
            yield f"postgres://tenure@127.0.0.1:{port}/postgres"
        finally:
            _control(directory, "stop", "--mode=immediate")


def _control(directory: str, *arguments: str) -> None:
    program = shutil.which("pg_ctl") or max(Path("/usr/lib/postgresql").glob("*/bin/pg_ctl"))
    subprocess.run([program, "--pgdata=data", *arguments], user=USER, cwd=directory, check=True)
