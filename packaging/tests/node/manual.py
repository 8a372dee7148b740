"""Runs the commands of the manual."""

import os
import re
import subprocess

BLOCK_SECONDS_MAX = 660


def follow(block: str) -> None:
    """Runs a shell block, and keeps the settings that it exports for clients."""
    words = ["bash", "-eo", "pipefail", "-c", f"{{\n{block}\n}} >&2\nenv"]
    variables = subprocess.check_output(words, stdin=subprocess.DEVNULL, text=True, timeout=BLOCK_SECONDS_MAX)
    os.environ.update(re.findall(r"^(TENURE_\w+)=(.*)", variables, re.MULTILINE))
