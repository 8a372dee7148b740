import contextlib
import os
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from commands import run
from containers import Engine, Image
from inputs import DEBIAN, examples, package
from network import HOST, Network, create_network
from postgres import Postgres
from servers import Servers


def pytest_runtest_setup() -> None:
    assert os.getppid() == 1, "the tests change mounts and the network, so they run only below isolate.sh"


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    for report in terminalreporter.getreports("passed"):
        for name, figure in report.user_properties:
            terminalreporter.write_line(f"{name}: {figure}")


@pytest.fixture
def debian(tmp_path: Path) -> Path:
    """The files of a minimal Debian that has a user with sudo."""
    root = tmp_path / "debian"
    root.mkdir()
    run("tar", "--numeric-owner", "-xf", DEBIAN, "-C", root)
    run("chroot", root, "useradd", "--create-home", "user")
    (root / "etc/sudoers.d/user").write_text("user ALL=NOPASSWD: ALL\n")
    (root / "etc/hostname").write_text("debian\n")
    (root / "etc/hosts").write_text("127.0.0.1 localhost debian\n")
    (root / "etc/resolv.conf").write_text("")
    return root


@pytest.fixture(scope="session")
def program(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("program")
    run("dpkg-deb", "--extract", package("*.deb"), directory)
    return directory / "usr/bin/tenure"


@pytest.fixture
def servers(program: Path, tmp_path: Path) -> Iterator[Servers]:
    with contextlib.closing(Servers(program, tmp_path)) as created:
        yield created


@pytest.fixture(scope="session")
def network() -> Iterator[Network]:
    with create_network() as created:
        yield created


@pytest.fixture(scope="session")
def image(tmp_path_factory: pytest.TempPathFactory) -> Image:
    return Image(package("*-image.tar.gz"), tmp_path_factory.mktemp("image"))


@pytest.fixture
def engine(image: Image, network: Network, tmp_path: Path) -> Iterator[Engine]:
    with contextlib.closing(Engine(image, network, tmp_path)) as created:
        yield created


@pytest.fixture
def postgres(network: Network) -> Iterator[Postgres]:
    database = Postgres()
    network.publish("db", [HOST])
    yield database
    database.stop()


@pytest.fixture(scope="session")
def secrets(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory for each secret that the installation page creates."""
    directory = tmp_path_factory.mktemp("secrets")
    commands = "".join(examples("Kubernetes")).replace("\\\n", "")
    for kind, name, flags in re.findall(r"kubectl create secret (\w+) (\S+) (.*)", commands):
        secret = directory / name
        secret.mkdir()
        if kind == "tls":
            _create_certificate(secret)
        for key, value in re.findall(r"--from-literal=(.+?)=(\S+)", run("sh", "-c", f"echo {flags}")):
            (secret / key).write_text(value)
    run("chmod", "-R", "a+rX", directory)
    return directory


def _create_certificate(directory: Path) -> None:
    request = ["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=tenure"]
    request += ["-addext", "basicConstraints=critical,CA:FALSE", "-addext", "subjectAltName=DNS:tenure"]
    run("openssl", *request, "-keyout", directory / "tls.key", "-out", directory / "tls.crt")
