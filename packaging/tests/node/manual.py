"""Runs the commands of the manual."""

import os
import re
import subprocess

from commands import run

BLOCK_SECONDS_MAX = 660


def follow(block: str) -> None:
    """Runs a shell block, and keeps the settings that it exports for clients."""
    words = ["bash", "-eo", "pipefail", "-c", f"{{\n{block}\n}} >&2\nenv"]
    variables = subprocess.check_output(words, stdin=subprocess.DEVNULL, text=True, timeout=BLOCK_SECONDS_MAX)
    os.environ.update(re.findall(r"^(TENURE_\w+)=(.*)", variables, re.MULTILINE))


def create_certificate(certificate: str = "server.crt", key: str = "server.key") -> None:
    request = ["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=tenure"]
    request += ["-addext", "basicConstraints=critical,CA:FALSE", "-addext", "subjectAltName=DNS:tenure,IP:127.0.0.1"]
    run("openssl", *request, "-keyout", key, "-out", certificate)
