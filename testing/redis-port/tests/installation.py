"""Installs the drivers of lock libraries, each language once for all processes of the tests."""

import fcntl
import functools
import hashlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

SOURCES = Path(__file__).resolve().parents[1] / "libraries"
INSTALLED = SOURCES / "installed"

COPY_JARS = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies"
COMMANDS = {
    "python": [
        [sys.executable, "-m", "venv", "--without-pip", "environment"],
        [sys.executable, "-m", "pip", "--python=environment/bin/python", "install", "--requirement=requirements.txt"],
    ],
    "node": [["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"]],
    # Without optimization, the libraries compile sooner. The standard library is shared with other builds.
    "go": [["go", "build", "-gcflags=github.com/...=-N -l -dwarf=false", "-ldflags=-s -w", "-o", "programs/", "./..."]],
    "java": [
        ["mvn", "--batch-mode", "--quiet", "--strict-checksums", COPY_JARS, "-DoutputDirectory=jars"],
        ["javac", "-proc:none", "--class-path", "jars/*", "SpringDriver.java", "Unsupported.java"],
    ],
}


@functools.cache
def install(language: str) -> Path:
    """Returns the directory with the drivers and their dependencies."""
    INSTALLED.mkdir(exist_ok=True)
    target, fingerprint = INSTALLED / language, _fingerprint(language)
    stamp = target / "fingerprint"
    with (INSTALLED / f"{language}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not stamp.exists() or stamp.read_text() != fingerprint:
            shutil.rmtree(target, ignore_errors=True)
            shutil.copytree(SOURCES / language, target)
            for command in COMMANDS.get(language, []):
                subprocess.run(command, cwd=target, env={**os.environ, "CGO_ENABLED": "0"}, check=True)
            stamp.write_text(fingerprint)
    return target


def _fingerprint(language: str) -> str:
    digest = hashlib.sha256(repr(COMMANDS.get(language)).encode())
    for path in sorted((SOURCES / language).rglob("*")):
        if path.is_file():
            digest.update(path.name.encode() + path.read_bytes())
    return digest.hexdigest()
