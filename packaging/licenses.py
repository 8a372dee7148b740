"""Prints the licenses of the libraries in the program: `licenses.py TARGET`. Each text is printed once."""

import json
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from typing import Any

FILE_PREFIXES = ("LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE")
# The notice of the C library in a static program, where Debian has it.
MUSL = Path("/usr/share/doc/musl/copyright")
# Only a build script depends on this crate, but its C code is linked in.
LUA_CRATE = "lua-src"


def main(target: str) -> None:
    """Prints the list of crates, then the texts."""
    lines = ["The program contains Rust's standard library (MIT OR Apache-2.0) and these crates:", ""]
    users: defaultdict[str, list[str]] = defaultdict(list)
    for crate in program_crates(target):
        name = f"{crate['name']} {crate['version']}"
        lines.append(f"{name}: {crate['license'] or 'see below'}")
        for text in _texts(Path(crate["manifest_path"]).parent):
            users[text].append(name)
    if MUSL.exists():
        users[MUSL.read_text("utf-8")].append("musl, if the program was built with it")
    for text, names in users.items():
        lines += ["", "=" * 80, *names, "=" * 80, text, ""]
    sys.stdout.buffer.write("\n".join(lines).encode())


def program_crates(target: str) -> list[dict[str, Any]]:
    """The crates of others that are linked into the program."""
    return crates(Path(__file__).parent, target, "--package=tenure-cli")


def crates(workspace: Path, target: str, *selection: str) -> list[dict[str, Any]]:
    """The crates of others that the selected ones link to. `cargo metadata` alone also lists those of tests."""
    tree = _cargo(workspace, "tree", *selection, "--edges=normal,no-proc-macro", "--prefix=none", "--target", target)
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    metadata = _cargo(workspace, "metadata", "--format-version=1", "--all-features", "--filter-platform", target)
    others = [crate for crate in json.loads(metadata)["packages"] if crate["source"]]
    return [
        crate for crate in others if (crate["name"], f"v{crate['version']}") in linked or crate["name"] == LUA_CRATE
    ]


def _texts(directory: Path) -> list[str]:
    """The licenses of a crate, also of C code in its subdirectories."""
    files = (path for path in directory.rglob("*") if path.name.upper().startswith(FILE_PREFIXES) and path.is_file())
    return sorted({path.read_text("utf-8", "replace").strip() for path in files if path.suffix != ".rs"})


def _cargo(workspace: Path, *arguments: str) -> str:
    return subprocess.check_output(["cargo", *arguments, "--locked"], cwd=workspace, encoding="utf-8")


if __name__ == "__main__":
    main(sys.argv[1])
