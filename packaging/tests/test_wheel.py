import sys
from pathlib import Path

from commands import run
from inputs import PACKAGES, ROOT, examples, package

LOCK = """
import tenure
with tenure.Tenure("file:locks").lock("demo") as grant:
    print(grant.token)
"""


def test_python_package_uses_the_program_of_the_wheel(tmp_path: Path) -> None:
    run(sys.executable, "-m", "venv", tmp_path)
    [install] = examples("Wheel")
    output = run("env", "-C", PACKAGES, f"PATH={tmp_path}/bin", "PIP_NO_INDEX=1", "/bin/sh", "-ec", install)
    assert output.splitlines()[-1].startswith("tenure ")
    python = tmp_path / "bin/python"
    assert run("env", "-C", tmp_path, "PATH=", f"PYTHONPATH={ROOT}/python/src", python, "-c", LOCK) == "1"
    run(python, "-m", "pip", "uninstall", "--yes", "tenure-server")
    assert not (tmp_path / "bin/tenure").exists()


def test_hashes_and_platform_match_the_program(tmp_path: Path) -> None:
    wheel = package("tenure_server-*.whl")
    # Unlike pip, this checks the hashes.
    run(sys.executable, "-m", "wheel", "unpack", "--dest", tmp_path, wheel)
    [program] = tmp_path.glob("*/*.data/scripts/tenure")
    assert ("manylinux" in wheel.name) == ("NEEDED" not in run("readelf", "--dynamic", program))
