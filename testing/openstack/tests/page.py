"""The code blocks of the pages that this suite tests."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[3]


def block(text: str, page: str = "from-openstack.md") -> str:
    """The only block that contains this text."""
    content = (ROOT / "docs/program" / page).read_text()
    blocks: list[str] = re.findall(r"```\w+\n(.*?)```", content, re.DOTALL)
    [found] = [one for one in blocks if text in one]
    return found
