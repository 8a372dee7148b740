"""The data that a release has written, in one archive for each format version. An archive is never written again.

To add one, run this in the repository:

    PYTHONPATH=testing/harness python3 testing/compatibility/tests/frozen.py PROGRAM FORMAT_VERSION

| in the archive | content |
| --- | --- |
| `directory` | one server's data: a snapshot, and entries after it |
| `node-1` to `node-3` | the data of a cluster, without a snapshot |
| `backup` | a backup |
| `locks.db` | a SQLite database |
| `postgres.sql` | a dump of PostgreSQL, also with a table that has row locks |
| `contents.json` | what each of them contains |

All servers were killed, so that the data is what a crash leaves.
"""

import dataclasses
import json
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from content import Content
from harness.databases import Postgres, find_program
from harness.processes import HOST, reserve_port
from harness.servers import Server
from harness.waiting import eventually
from shell import Shell

FILES = {"directory": "directory", "cluster": "node-?", "backup": "backup", "sqlite": "locks.db*", "postgres": "*.sql"}
# The data contains these, so they cannot be free ports. No other test uses these loopback addresses.
PEERS = {node: f"127.74.0.{node}:27521" for node in (1, 2, 3)}
ENGINE = "00000000-0000-4000-8000-000000000001"


def extract(version: int, storage: str, directory: Path) -> list[Content]:
    """Extracts the files of one storage from the archive of a format version, and returns what they contain."""
    names = FILES[storage], "contents.json"
    subprocess.run(["tar", "-xf", archive_of(version), "-C", directory, "--wildcards", *names], check=True)
    return [Content(**fields) for fields in json.loads((directory / "contents.json").read_text())[storage]]


def archive_of(version: int) -> Path:
    return Path(__file__).parent.with_name("frozen") / f"format-{version}.tar.xz"


@contextmanager
def serve_cluster(shell: Shell) -> Iterator[list[Shell]]:
    """Starts the three nodes, and gives a shell for each when all are ready."""
    with ExitStack() as cleanup:
        peers = ",".join(f"{node}={address}" for node, address in PEERS.items())
        shells = []
        for node, address in PEERS.items():
            flags = f"--data=node-{node}", f"--node-id={node}", f"--peer-listen={address}", f"--peers={peers}"
            server = Server(cleanup, shell.directory, *flags, program=shell.program)
            server.spawn()
            shells.append(dataclasses.replace(shell, url=server.url))
        eventually(lambda: all(shell.run("tenure health").returncode == 0 for shell in shells))
        yield shells


def run_sql(database: Postgres, statements: str) -> str:
    psql = [find_program("psql"), "--set=ON_ERROR_STOP=1", "--quiet", "--tuples-only", "--no-align", database.url]
    return subprocess.run(psql, input=statements, text=True, stdout=subprocess.PIPE, check=True).stdout.strip()


def freeze(program: Path, archive: Path) -> None:
    with tempfile.TemporaryDirectory() as temporary, ExitStack() as cleanup:
        directory = Path(temporary)
        shell, database = Shell(program, directory), Postgres(cleanup)
        in_backup = store(shell, "--data first", "first", then="tenure cluster backup backup")
        shell.output("tenure cluster restore backup --data directory")
        contents = {
            "backup": [in_backup],
            "directory": [in_backup, store(shell, "--data directory", "second")],
            "sqlite": [store(shell, "--store sqlite:locks.db", "first")],
            "postgres": [store(shell, f"--store {database.url}", "first")],
        }
        with serve_cluster(shell) as nodes:
            contents["cluster"] = [Content.store(nodes[0], "first")]
        lock_row(dataclasses.replace(shell, url=database.url), database)
        subprocess.run([find_program("pg_dump"), "--file", directory / "postgres.sql", database.url], check=True)
        (directory / "contents.json").write_text(json.dumps(contents, default=dataclasses.asdict, indent=1))
        with tarfile.open(archive, "x:xz") as files:
            for pattern in (*FILES.values(), "contents.json"):
                for path in sorted(directory.glob(pattern)):
                    files.add(path, path.name)


def store(shell: Shell, storage: str, name: str, then: str = "true") -> Content:
    """Stores content at a new server, with a key of its Redis port if the program has one."""
    with ExitStack() as cleanup:
        port = reserve_port(cleanup) if "--redis-listen" in shell.output("tenure serve --help") else None
        with shell.serve(f"{storage} --redis-listen {HOST}:{port}" if port else storage) as served:
            content = Content.store(served, name, port)
            served.output(then)
            return content


def lock_row(shell: Shell, database: Postgres) -> None:
    """Leaves the row 1 of `resource` locked by an engine that has died."""
    run_sql(database, "CREATE TABLE resource (id int PRIMARY KEY, status text)")
    shell.output("tenure rowlock migrate --table resource --id id --changes --apply")
    run_sql(database, "INSERT INTO resource (id, status) VALUES (1, 'new'), (2, 'new')")
    run_sql(database, f"INSERT INTO tenure_engines VALUES ('{ENGINE}', 3, 100, 'live', 'worker', 0, 0)")
    run_sql(database, f"UPDATE resource SET engine_id = '{ENGINE}', atomic_key = 7, status = 'busy' WHERE id = 1")


if __name__ == "__main__":
    freeze(Path(sys.argv[1]).absolute(), archive_of(int(sys.argv[2])))
