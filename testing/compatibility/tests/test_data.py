"""Each program opens the data of the other, until the format version is raised."""

import json
from pathlib import Path

import pytest

from content import Content
from shell import Shell

LOG, SQLITE = "--data data", "--store sqlite:locks.db"
DATA_OF_ANOTHER_VERSION = 65

backends = pytest.mark.parametrize("backend", [LOG, SQLITE])


def format_version(program: Path) -> int:
    """The highest one that it has."""
    return int(json.loads(Shell(program, program.parent).output("tenure version --json"))["format_version_max"])


def held_back(old: Path) -> str:
    return f"--format-version {format_version(old)}"


def assert_refused_only_if_newer(earlier: Shell, backend: str, version: int) -> None:
    """`version`: the format version of the data."""
    if version > format_version(earlier.program):
        assert earlier.status_of_server(backend) == DATA_OF_ANOTHER_VERSION
    else:
        with earlier.serve(backend) as shell:
            shell.output("tenure ls")


@backends
def test_old_program_can_return_until_the_version_is_raised(old: Path, new: Path, tmp_path: Path, backend: str) -> None:
    earlier, present = Shell(old, tmp_path), Shell(new, tmp_path)
    with earlier.serve(backend) as shell:
        first = Content.store(shell, "first")
    with present.serve(f"{backend} {held_back(old)}") as shell:
        first.check(shell)
        second = Content.store(shell, "second")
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
        first = Content.store(shell, "first")
        shell.output("tenure cluster backup old.backup")
    present.output("tenure cluster restore old.backup --data upgraded")
    with present.serve(f"--data upgraded {held_back(old)}") as shell:
        first.check(shell)
        second = Content.store(shell, "second")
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
