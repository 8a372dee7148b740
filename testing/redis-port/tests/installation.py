"""Installs the drivers of lock libraries, and the checker of histories, once for all processes of the tests."""

import fcntl
import functools
import hashlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

from harness.servers import ROOT

SOURCES = Path(__file__).resolve().parents[1] / "libraries"
INSTALLED = SOURCES / "installed"

COPY_JARS = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies"
# These options shorten the start of a JVM.
JVM_OPTIONS = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"
VARIABLES = {"CGO_ENABLED": "0", "JAVA_TOOL_OPTIONS": f"{os.environ.get('JAVA_TOOL_OPTIONS', '')} {JVM_OPTIONS}"}


def _java_commands(versions: str, classes: str) -> list[list[str]]:
    maven = ["mvn", "--batch-mode", "--quiet", "--strict-checksums", f"--file={versions}.xml"]
    return [
        [*maven, COPY_JARS, "-DoutputDirectory=jars"],
        ["javac", "-proc:none", "--class-path", ".:jars/*", *(f"{name}.java" for name in classes.split())],
    ]


# An installation is named `LANGUAGE`, or `LANGUAGE-VERSIONS` if the language has several.
COMMANDS = {
    "python": [
        [sys.executable, "-m", "venv", "--without-pip", "environment"],
        [sys.executable, "-m", "pip", "--python=environment", "install", "--no-compile", "-r", "requirements.txt"],
    ],
    "node": [["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"]],
    # Without optimization, the libraries compile sooner. The standard library is shared with other builds.
    "go": [["go", "build", "-gcflags=github.com/...=-N -l -dwarf=false", "-ldflags=-s -w", "-o", "programs/", "./..."]],
    "checker": [["go", "build", "-buildvcs=false", "-o", "checker"]],
    "java-redisson": _java_commands("redisson", "RedissonDriver Unsupported Watchdog"),
    "java-current": _java_commands("current", "JedisDriver ShedLockSafeDriver SpringDriver TemplateDriver"),
    "java-earlier": _java_commands("earlier", "RedissonDriver ShedLockJedisDriver"),
    "java-earliest": _java_commands("earliest", "RedissonDriver"),
}


@functools.cache
def install(name: str) -> Path:
    """Returns the directory with the programs and their dependencies."""
    INSTALLED.mkdir(exist_ok=True)
    target, fingerprint = INSTALLED / name, _fingerprint(name)
    stamp = target / "fingerprint"
    with (INSTALLED / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not stamp.exists() or stamp.read_text() != fingerprint:
            shutil.rmtree(target, ignore_errors=True)
            shutil.copytree(_sources(name), target)
            for command in COMMANDS.get(name, []):
                subprocess.run(command, cwd=target, env={**os.environ, **VARIABLES}, check=True)
            stamp.write_text(fingerprint)
    return target


def _fingerprint(name: str) -> str:
    digest = hashlib.sha256(repr(COMMANDS.get(name)).encode())
    for path in sorted(_sources(name).rglob("*")):
        if path.is_file():
            digest.update(path.name.encode() + path.read_bytes())
    return digest.hexdigest()


def _sources(name: str) -> Path:
    return ROOT / "testing/linearizability" if name == "checker" else SOURCES / name.partition("-")[0]
