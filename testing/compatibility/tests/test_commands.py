"""Scripts get the same exit statuses and piped output, whichever of client and server is upgraded."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from harness.waiting import eventually
from output import fields, masked
from shell import Shell

LINES = Path(__file__).with_name("commands.txt").read_text().splitlines()
COMMANDS = [line.split(" ", 1) for line in LINES if line and not line.startswith("#")]
# Their output can gain lines, and columns at the end.
GROWING = ("tenure version", "tenure status", "tenure cluster status")
# The one line that `--export` has gained since the last release.
NEW_EXPORT = "export TENURE_FULL_NAME=held\n"

Transcript = list[tuple[int, str]]


def record(client: Path, server: Path, directory: Path) -> Transcript:
    # With this format, both programs issue the same tokens.
    with Shell(server, directory).serve("--data data --format-version 10") as served:
        shell = replace(served, program=client)
        shell.output("tenure acquire busy --ttl 1h")
        with shell.start("exec tenure lock busy --ttl 1h -- true", directory / "waiter.log"):
            eventually(lambda: json.loads(shell.output("tenure --json why busy"))["queue"])
            return [(done.returncode, done.stdout) for done in (shell.run(line) for _, line in COMMANDS)]


@pytest.fixture(scope="module")
def before(old: Path, tmp_path_factory: pytest.TempPathFactory) -> Transcript:
    return record(old, old, tmp_path_factory.mktemp("before"))


@pytest.fixture(scope="module", params=["new on new", "old on new", "new on old"])
def after(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Transcript:
    client, server = map(request.getfixturevalue, request.param.split(" on "))
    return record(client, server, tmp_path_factory.mktemp("after"))


@pytest.mark.parametrize("index", range(len(COMMANDS)), ids=[line for _, line in COMMANDS])
def test_result_is_the_same(before: Transcript, after: Transcript, index: int) -> None:
    (status, line), (old_status, old_text), (new_status, new_text) = COMMANDS[index], before[index], after[index]
    assert old_status == new_status == int(status)
    if "--json" in line:
        assert fields(old_text) - fields(new_text) == set()
    elif line in GROWING:
        # One iterator for all, so that the order counts.
        new_lines = (new.split() for new in masked(new_text).splitlines())
        for words in map(str.split, masked(old_text).splitlines()):
            assert any(new[: len(words)] == words for new in new_lines), f"{words} is not in:\n{new_text}"
    else:
        assert masked(new_text.replace(NEW_EXPORT, "")) == masked(old_text)
