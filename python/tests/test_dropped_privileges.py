"""A worker that has dropped root keeps variables and directories that it may no longer use."""

import os
import subprocess
import sys
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pytest
from conftest import KEY, SOON
from harness.processes import HOST, reserve_port

# Without these capabilities, the modes of files apply to root, too.
AS_USER = ["setpriv", "--bounding-set=-dac_override,-dac_read_search", "--inh-caps=-all"] if os.getuid() == 0 else []
WORKER = """
import asyncio, os, sys, tenure, tenure.aio

async def lock():
    async with tenure.aio.Tenure() as locks, locks.lock("a"):
        pass

{prepare}
with tenure.Tenure() as locks, locks.lock("a"):
    locks.once("job", every=60)(print)("locked")
asyncio.run(lock())
"""

Worker = Callable[..., str]


@pytest.fixture
def worker(url: str, tmp_path: Path, cleanup: ExitStack) -> Worker:
    """Runs a statement in the home directory, and then takes locks. Returns the output."""
    (tmp_path / ".config/tenure").mkdir(parents=True)
    cleanup.callback(tmp_path.chmod, 0o700)

    def run(prepare: str, **variables: str) -> str:
        command = [*AS_USER, sys.executable, "-c", WORKER.format(prepare=prepare)]
        variables = {**os.environ, "TENURE_URL": url, "TENURE_API_KEY": KEY, **variables}
        ended = subprocess.run(
            command, cwd=tmp_path, env=variables, capture_output=True, text=True, timeout=SOON, check=False
        )
        return (ended.stdout + ended.stderr).strip()

    return run


@pytest.mark.parametrize(
    "variables",
    [
        {},
        {"HOME": os.devnull},
        {"HOME": os.devnull, "TENURE_API_KEY": "", "TENURE_HEADERS": f"Authorization: Bearer {KEY}"},
        {"HOME": os.devnull, "TENURE_URL": "memory:"},
    ],
    ids=["home", "home is no directory", "key of a local server", "program"],
)
def test_forbidden_directory_is_not_needed(worker: Worker, variables: dict[str, str]) -> None:
    assert worker("os.chmod('.', 0)", **variables) == "locked"


def test_key_file_is_not_read_if_a_variable_has_the_key(worker: Worker, tmp_path: Path) -> None:
    (tmp_path / ".config/tenure/client.toml").write_text('api_key_file = "key"')
    (tmp_path / ".config/tenure/key").touch(0)
    assert worker("") == "locked"


def test_unreadable_settings_are_an_error(worker: Worker, tmp_path: Path) -> None:
    (tmp_path / ".config/tenure/client.toml").touch(0)
    assert worker("").endswith("client.toml: Permission denied")


@pytest.mark.parametrize("has_server", [True, False])
def test_no_module_is_imported_late(worker: Worker, url: str, tmp_path: Path, has_server: bool) -> None:
    """pyenv and uv install Python in the home directory."""
    (tmp_path / ".config/tenure/client.toml").touch()
    (tmp_path / "tenure").symlink_to(os.environ["TENURE_BIN"])
    url = url.replace("127.0.0.1", "localhost") if has_server else "memory:"
    forbid = "from importlib.machinery import PathFinder; sys.meta_path.remove(PathFinder)"
    assert worker(forbid, TENURE_URL=url, TENURE_BIN="", PATH=f"{tmp_path}:{os.environ['PATH']}") == "locked"


@pytest.mark.parametrize("variable", ["TENURE_API_KEY_FILE", "TENURE_CA"])
def test_forbidden_file_is_reported_with_the_user(worker: Worker, url: str, tmp_path: Path, variable: str) -> None:
    (file := tmp_path / "file").touch(0)
    output = worker("", TENURE_URL=url.replace("http:", "https:"), TENURE_API_KEY="", **{variable: str(file)})
    assert f"this process (user ID {os.geteuid()}) must be allowed to read {file}" in output


@pytest.mark.parametrize("file", [".config/tenure/client.toml", ".local/state/tenure/api-key"])
def test_missing_key_is_reported_with_the_skipped_files(worker: Worker, file: str) -> None:
    error = worker("os.chmod('.', 0)", TENURE_API_KEY="").splitlines()[-1]
    assert "no API key" in error
    assert file in error.partition(f"this process (user ID {os.geteuid()}) has no permission")[2]


def test_missing_url_is_reported_with_the_skipped_files(worker: Worker, cleanup: ExitStack) -> None:
    prepare = f"os.chmod('.', 0); tenure._settings.DEFAULT_URL = 'http://{HOST}:{reserve_port(cleanup)}'"
    prepare += "; tenure._paths.account_homes = lambda _: ['.']"
    error = worker(prepare, TENURE_URL="", TENURE_CONNECT_TIMEOUT="0").splitlines()[-1]
    assert "cannot connect" in error
    assert ".config/tenure/client.toml" in error
