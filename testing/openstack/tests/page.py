"""The code blocks and files of the page that this suite tests."""

import re
import shutil
from pathlib import Path

ROOT = Path(__file__).parents[3]


def block(text: str) -> str:
    """The only block that contains this text."""
    page = (ROOT / "docs/program/from-openstack.md").read_text()
    blocks: list[str] = re.findall(r"```\w+\n(.*?)```", page, re.DOTALL)
    [found] = [one for one in blocks if text in one]
    return found


def save(name: str, directory: Path) -> None:
    """Copies a file that the page links to."""
    shutil.copy(ROOT / "docs/openstack" / name, directory)
