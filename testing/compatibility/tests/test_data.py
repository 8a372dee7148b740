"""Each program opens the data of the other, until the format version is raised."""

import json
import re
from dataclasses import replace
from pathlib import Path

import pytest

from harness.waiting import eventually
from output import fields
from shell import Shell

LOG, SQLITE = "--data data", "--store sqlite:locks.db"
# The format version of the last programs that do not report theirs.
UNREPORTED_FORMAT_VERSION = 4
DATA_OF_ANOTHER_VERSION = 65
# A program below this format version refuses the tables of PostgreSQL before it reads a record.
FORMAT_VERSION_OF_TABLES = 9
TABLES_OF_ANOTHER_VERSION = 69

backends = pytest.mark.parametrize("backend", [LOG, SQLITE])


def format_version(program: Path) -> int:
    """The highest one that it has."""
    printed = Shell(program, program.parent).run("tenure version --json").stdout
    found = re.search(r'"format_version_max": *(\d+)', printed)
    return int(found[1]) if found else UNREPORTED_FORMAT_VERSION


def held_back(old: Path) -> str:
    return f"--format-version {format_version(old)}"


def assert_refused_only_if_newer(earlier: Shell, backend: str, version: int) -> None:
    """`version`: the format version of the data."""
    if version > format_version(earlier.program):
        refuses_tables = "postgres:" in backend and format_version(earlier.program) < FORMAT_VERSION_OF_TABLES
        expected = TABLES_OF_ANOTHER_VERSION if refuses_tables else DATA_OF_ANOTHER_VERSION
        assert earlier.status_of_server(backend) == expected
    else:
        with earlier.serve(backend) as shell:
            shell.output("tenure ls")


class Content:
    """Something of each kind that is stored. All of its names begin with `name`."""

    def __init__(self, shell: Shell, name: str, reader: Path) -> None:
        """`reader`: the old program, which prints only the fields that both versions have."""
        self._name, self._reader = name, reader
        shell.output(f"""set -e
            tenure acquire {name}/held --ttl 1h --note release --export > {name}.grant
            tenure recall {name}/held --within 1h --reason restart
            tenure acquire {name}/pool --ttl 1h --permits 3 --weight 2
            tenure once {name}/job --every 1h -- sh -c 'exit 3' || test $? = 3
            tenure table put {name} row '[1,"two"]' --create --topic news
            tenure lock {name}/work -- sh -c \\
                'tenure resource commit {name} n1 --token $(tenure resource begin {name} n1 --create 7)'
            tenure keys add {name} --role read > {name}.key
        """)
        # A leader and a candidate. Their sessions outlast the processes.
        elect, log = f"exec tenure elect {name}/leader --ttl 1h --value ann -- cat", shell.directory / "elect.log"
        with shell.start(elect, log):
            eventually(lambda: shell.run(f"tenure who -q {name}/leader").returncode == 0)
            with shell.start(elect, log):
                eventually(lambda: json.loads(shell.output(f"tenure --json why {name}/leader"))["queue"])
        self._counters = self._count(shell)
        self._fields = self._read(shell)

    def check(self, shell: Shell) -> None:
        """All is there, its secrets work, and no token or ID is issued again."""
        name = self._name
        assert self._read(shell) == self._fields
        shell.output(f". ./{name}.grant; tenure renew {name}/held")
        shell.output(f"TENURE_API_KEY=$(cat {name}.key) tenure ls")
        assert shell.output(f"tenure once {name}/job --every 1h -- echo ran || test $? = 1") == ""
        before, self._counters = self._counters, self._count(shell)
        assert all(now > then for now, then in zip(self._counters, before, strict=True))

    def _count(self, shell: Shell) -> list[int]:
        lines = [f"tenure lock {self._name}/free -- printenv TENURE_TOKEN", f"tenure table id {self._name}"]
        return [int(shell.output(line)) for line in lines]

    def _read(self, shell: Shell) -> set[str]:
        reads = [f"why {self._name}/{lock}" for lock in ("held", "pool", "job", "leader")]
        reads += [f"table get {self._name} row", f"resource show {self._name} n1"]
        return fields(
            replace(shell, program=self._reader).output(" && ".join(f"tenure --json {read}" for read in reads))
        )


@backends
def test_old_program_can_return_until_the_version_is_raised(old: Path, new: Path, tmp_path: Path, backend: str) -> None:
    earlier, present = Shell(old, tmp_path), Shell(new, tmp_path)
    with earlier.serve(backend) as shell:
        first = Content(shell, "first", old)
    with present.serve(f"{backend} {held_back(old)}") as shell:
        first.check(shell)
        second = Content(shell, "second", old)
    with earlier.serve(backend) as shell:
        first.check(shell)
        second.check(shell)
    raised = min(format_version(old) + 1, format_version(new))
    with present.serve(f"{backend} --format-version {raised}") as shell:
        first.check(shell)
        second.check(shell)
    assert_refused_only_if_newer(earlier, backend, raised)
    with present.serve(backend) as shell:
        first.check(shell)


@backends
def test_old_data_opens_without_a_setting(old: Path, new: Path, tmp_path: Path, backend: str) -> None:
    with Shell(old, tmp_path).serve(backend) as shell:
        content = Content(shell, "first", old)
    with Shell(new, tmp_path).serve(backend) as shell:
        content.check(shell)


@pytest.mark.parametrize("url", ["file:data", "sqlite:locks.db"])
def test_client_without_a_server_raises_no_version(old: Path, new: Path, tmp_path: Path, url: str) -> None:
    for program in (old, new, old):
        assert Shell(program, tmp_path).output(f"tenure lock a --url {url} -- echo ran").strip() == "ran"


@backends
def test_old_program_refuses_only_a_newer_format(old: Path, new: Path, tmp_path: Path, backend: str) -> None:
    with Shell(new, tmp_path).serve(backend) as shell:
        shell.output("tenure acquire a")
    assert_refused_only_if_newer(Shell(old, tmp_path), backend, format_version(new))


def test_backups_work_in_both_directions_until_the_version_is_raised(old: Path, new: Path, tmp_path: Path) -> None:
    earlier, present = Shell(old, tmp_path), Shell(new, tmp_path)
    with earlier.serve(LOG) as shell:
        first = Content(shell, "first", old)
        shell.output("tenure cluster backup old.backup")
    present.output("tenure cluster restore old.backup --data upgraded")
    with present.serve(f"--data upgraded {held_back(old)}") as shell:
        first.check(shell)
        second = Content(shell, "second", old)
        shell.output("tenure cluster backup held-back.backup")
    earlier.output("tenure cluster restore held-back.backup --data returned")
    with earlier.serve("--data returned") as shell:
        first.check(shell)
        second.check(shell)
    with present.serve("--data returned") as shell:
        second.check(shell)
        shell.output("tenure cluster backup raised.backup")
    expected = DATA_OF_ANOTHER_VERSION if format_version(new) > format_version(old) else 0
    assert earlier.run("tenure cluster restore raised.backup --data last").returncode == expected
