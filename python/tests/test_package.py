"""The wheel, built and installed as its description says."""

import importlib.metadata
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import KEY, SOON

ROOT = Path(__file__).parents[2]
DESCRIPTION = (ROOT / "python/README.md").read_text()

pytestmark = pytest.mark.xdist_group("package")


def block(language: str) -> str:
    """The only block of the description in this language."""
    [code] = re.findall(rf"```{language}\n(.*?)```", DESCRIPTION, re.DOTALL)
    return str(code)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with only this package and what it requires. pip builds the wheel in order to install it."""
    directory = tmp_path_factory.mktemp("site")
    command = [sys.executable, "-m", *shlex.split(block("sh")), "--quiet", "--target", str(directory)]
    subprocess.run(command, cwd=ROOT, timeout=5 * SOON, check=True)
    return directory


@pytest.fixture
def distribution(site: Path) -> importlib.metadata.Distribution:
    [only] = importlib.metadata.distributions(name="tenure", path=[str(site)])
    return only


def test_wheel_has_both_licenses(distribution: importlib.metadata.Distribution) -> None:
    assert distribution.metadata["License-Expression"] == "Apache-2.0 OR MIT"
    for name in ("LICENSE-APACHE", "LICENSE-MIT"):
        assert distribution.read_text(f"licenses/{name}") == (ROOT / name).read_text()


def test_wheel_has_types_and_one_dependency(distribution: importlib.metadata.Distribution, site: Path) -> None:
    assert (site / "tenure/py.typed").exists()
    assert distribution.requires == ["tomli >=1.1; python_version < '3.11'"]
    assert distribution.metadata["Requires-Python"] == ">=3.10"


def test_description_needs_no_repository_to_be_displayed(distribution: importlib.metadata.Distribution) -> None:
    assert DESCRIPTION in (distribution.read_text("METADATA") or "")
    assert not re.findall(r"\]\((?!https://).*?\)", DESCRIPTION)
    assert all((ROOT / page).exists() for page in re.findall(r"`(docs/.*?)`", DESCRIPTION))


def test_example_of_the_description_runs_with_only_the_wheel(site: Path, url: str) -> None:
    # `-S` hides the packages of the environment.
    command = [sys.executable, "-S", "-c", block("python")]
    variables = {"HOME": os.devnull, "TENURE_URL": url, "TENURE_API_KEY": KEY}
    done = subprocess.run(command, cwd=site, env=variables, stdout=subprocess.PIPE, text=True, timeout=SOON, check=True)
    assert re.fullmatch(r"only here, with fencing token \d+\n", done.stdout)
