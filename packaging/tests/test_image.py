"""The files of the image. `node/test_docker.py` runs it."""

import json
import ssl
from pathlib import Path

import pytest

from commands import run
from inputs import package


@pytest.fixture
def root(tmp_path: Path) -> Path:
    run("tar", "-xf", package("*-image.tar.gz"), "-C", tmp_path)
    [manifest] = json.loads((tmp_path / "manifest.json").read_text())
    (tmp_path / "root").mkdir()
    for layer in manifest["Layers"]:
        run("tar", "--numeric-owner", "-xf", tmp_path / layer, "-C", tmp_path / "root")
    return tmp_path / "root"


def test_user_of_the_image_stores_a_lock(root: Path) -> None:
    tenure: list[str | Path] = ["chroot", "--userspec=65532:65532", root, "/tenure", "--url=file:/data"]
    run(*tenure, "acquire", "demo", "--ttl=1h")
    run(*tenure, "who", "-q", "demo")


def test_image_has_public_authorities(root: Path) -> None:
    authorities = ssl.create_default_context(cafile=root / "etc/ssl/certs/ca-certificates.crt").get_ca_certs()
    assert "ISRG Root X1" in str(authorities)
