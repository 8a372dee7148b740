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
# For each language, Debian's packages, and a program that makes one of them unnecessary.
PACKAGES: dict[str, dict[str, str | None]] = {
    "node": {"npm": "npm"},
    "java": {"openjdk-17-jdk-headless": "javac", "maven": "mvn"},
    "php": dict.fromkeys(["php-cli", "php-redis", "php-predis", "php-illuminate-cache", "php-illuminate-redis"]),
    "ruby": dict.fromkeys(["ruby", "ruby-redis"]),
}


@functools.cache
def install(language: str) -> Path:
    """Returns the directory with the drivers and their dependencies."""
    INSTALLED.mkdir(exist_ok=True)
    target, fingerprint = INSTALLED / language, _fingerprint(language)
    stamp = target / "fingerprint"
    with (INSTALLED / f"{language}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        _install_packages(PACKAGES.get(language, {}))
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


def _install_packages(packages: dict[str, str | None]) -> None:
    missing = [name for name, program in packages.items() if not (shutil.which(program) if program else _has(name))]
    if not missing:
        return
    sudo = [] if os.geteuid() == 0 else ["sudo"]
    apt = [*sudo, "env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "-qq", "-o", "DPkg::Lock::Timeout=600"]
    with (INSTALLED / "apt.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        subprocess.run([*apt, "update"], check=True)
        subprocess.run([*apt, "install", "--yes", "--no-install-recommends", *missing], check=True)


def _has(package: str) -> bool:
    query = ["dpkg-query", "--show", "--showformat=${db:Status-Status}", package]
    return subprocess.run(query, capture_output=True, text=True, check=False).stdout == "installed"
