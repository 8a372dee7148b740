import re
from pathlib import Path

import pytest

from commands import attempt, run
from inputs import ROOT

SCRIPT = ROOT / "packaging/notes.sh"
REPOSITORY = "https://example.org/tenure"
CHANGELOG = """# Changelog

## [0.5.0] - Unreleased

- Not yet.

## [0.4.0] - 2027-01-04

### Fixed

## [0.3.0] - 2027-01-03

### Upgrade

- Read [this](docs/a.md#b), [that](#020---2027-01-02) and
  [more](https://example.com/c).

## [0.2.0] - 2027-01-02

- The first.
"""


@pytest.fixture
def changelog(tmp_path: Path) -> Path:
    path = tmp_path / "CHANGELOG.md"
    path.write_text(CHANGELOG)
    return path


def test_notes_are_one_section_with_absolute_links(changelog: Path) -> None:
    files = f"{REPOSITORY}/blob/v0.3.0"
    assert run(SCRIPT, changelog, "v0.3.0", REPOSITORY).splitlines() == [
        "### Upgrade",
        "",
        f"- Read [this]({files}/docs/a.md#b), [that]({files}/CHANGELOG.md#020---2027-01-02) and",
        "  [more](https://example.com/c).",
    ]
    assert run(SCRIPT, changelog, "v0.2.0", REPOSITORY) == "- The first."


@pytest.mark.parametrize("version", ["0.6.0", "0.5.0", "0.4.0"], ids=["missing", "unreleased", "empty"])
def test_unfinished_section_is_rejected(changelog: Path, version: str) -> None:
    done = attempt(SCRIPT, changelog, f"v{version}", REPOSITORY)
    assert (done.returncode, done.stdout) == (1, "")
    assert f"## [{version}] - YYYY-MM-DD" in done.stderr


def test_each_release_in_the_changelog_has_notes() -> None:
    changelog = ROOT / "CHANGELOG.md"
    versions = re.findall(r"(?m)^## \[(.*)\](?! - Unreleased)", changelog.read_text())
    assert "0.1.0" in versions
    for version in versions:
        run(SCRIPT, changelog, f"v{version}", REPOSITORY)
