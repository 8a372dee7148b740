"""The data of each release opens whole, and again after the present program has written to it."""

import json
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import pytest

from content import Content
from frozen import ENGINE, extract, run_sql, serve_cluster
from harness.databases import Postgres
from harness.waiting import eventually
from shell import Shell

# The format versions that releases have written.
RELEASED = (1, 2, 4, 8, 9, 10)
OLDEST_WRITTEN = 10
# Up to this version, a database is raised only by the setting.
LAST_WITHOUT_SECTIONS = 4
DATA_OF_ANOTHER_VERSION = 65

pytestmark = pytest.mark.parametrize("version", RELEASED)


@pytest.fixture
def shell(new: Path, tmp_path: Path) -> Shell:
    return Shell(new, tmp_path)


def check_server(shell: Shell, storage: str, contents: list[Content], first_flags: str = "") -> None:
    with shell.serve(f"{storage} {first_flags}") as server:
        assert server.call("cluster")["format_version"] >= OLDEST_WRITTEN
        for content in contents:
            content.check(server)
    with shell.serve(storage) as server:
        for content in contents:
            content.check(server)
            content.check_queue(server)


def check_database(shell: Shell, url: str, contents: list[Content], version: int) -> None:
    needs_setting = version <= LAST_WITHOUT_SECTIONS
    if needs_setting:
        assert shell.status_of_server(f"--store {url}") == DATA_OF_ANOTHER_VERSION
    check_server(shell, f"--store {url}", contents, f"--format-version {OLDEST_WRITTEN}" if needs_setting else "")


def test_directory(shell: Shell, version: int) -> None:
    check_server(shell, "--data directory", extract(version, "directory", shell.directory))


def test_directory_without_a_server(shell: Shell, version: int) -> None:
    contents = extract(version, "directory", shell.directory)
    assert shell.output("tenure table get second row --url file:directory") == '[1,"two"]'
    check_server(shell, "--data directory", contents)


def test_backup(shell: Shell, version: int) -> None:
    contents = extract(version, "backup", shell.directory)
    shell.output("tenure cluster restore backup --data restored")
    check_server(shell, "--data restored", contents)


def test_cluster(shell: Shell, version: int) -> None:
    [content] = extract(version, "cluster", shell.directory)
    with serve_cluster(shell) as nodes:
        for node in nodes:
            content.check(node)
    with serve_cluster(shell) as nodes:
        content.check(nodes[0])
        content.check_queue(nodes[1])


def test_sqlite(shell: Shell, version: int) -> None:
    check_database(shell, "sqlite:locks.db", extract(version, "sqlite", shell.directory), version)


def test_postgres(shell: Shell, version: int) -> None:
    contents = extract(version, "postgres", shell.directory)
    with ExitStack() as cleanup:
        database = Postgres(cleanup)
        run_sql(database, (shell.directory / "postgres.sql").read_text())
        check_database(shell, database.url, contents, version)
        check_row_locks(replace(shell, url=database.url), database)


def check_row_locks(shell: Shell, database: Postgres) -> None:
    assert ENGINE in shell.output("tenure --json rowlock ls")
    shell.output("tenure rowlock recover")
    assert run_sql(database, "SELECT status, engine_id, atomic_key >= 7 FROM resource WHERE id = 1") == "busy||t"
    log = shell.directory / "changes.log"
    with shell.start("exec tenure --json rowlock changes --table resource --after 0", log):
        eventually(lambda: log.read_text().count("\n") >= 4)
    changes = [json.loads(line) for line in log.read_text().splitlines()]
    assert [change["id"] for change in changes] == ["1", "2", "1", "1"]
