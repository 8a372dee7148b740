"""The code blocks of the page that this suite tests."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[3]


def block(text: str) -> str:
    """The only block that contains this text."""
    blocks: list[str] = re.findall(r"```\w+\n(.*?)```", (ROOT / "docs/from-openstack.md").read_text(), re.DOTALL)
    [found] = [one for one in blocks if text in one]
    return found


def save(name: str, directory: Path) -> None:
    """Writes the block whose first line names this file."""
    (directory / Path(name).name).write_text(block(f"# {name}\n"))
