"""What the tests try: the packages, and the examples of the manual."""

import os
import re
from pathlib import Path

if "PACKAGES" not in os.environ:
    raise SystemExit("these tests need packages: run `cargo xtask packages`")

ROOT = Path(__file__).parents[2]
PACKAGES = Path(os.environ["PACKAGES"])


def package(pattern: str) -> Path:
    [path] = PACKAGES.glob(pattern)
    return path


def examples(heading: str, page: str = "operate/install.md") -> list[str]:
    """The shell blocks of a section."""
    section = (ROOT / "docs" / page).read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return re.findall(r"```sh\n(.*?)```", section, re.DOTALL)
