"""Rust and TypeScript: a file of tests is private if it imports what users cannot import."""

import re
from pathlib import Path

# The crates behind the library, and its feature for the simulation. The fixtures need the server and the databases.
INNER_RUST = re.compile(r"\btenure_(?!server|stand_ins|test_databases)\w+::|\bsimulation::")
INNER_TYPESCRIPT = re.compile(r'from "\.\./src/(?!index\.js)')


def remove_from_rust(package: Path) -> list[str]:
    """Empties the private modules and those that use them, and returns their files."""
    tests = package / "tests/all"
    sources = {path: path.read_text() for path in sorted(tests.glob("*.rs"))}
    private = [path for path, text in sources.items() if INNER_RUST.search(text)]
    # The list grows while it is read.
    for module in private:
        use = re.compile(rf"\bcrate::{module.stem}\b")
        private.extend(path for path, text in sources.items() if path not in private and use.search(text))
    for path in private:
        path.write_text("")
    return sorted(path.name for path in private)


def remove_from_typescript(package: Path) -> list[str]:
    """Deletes the private files, and returns them."""
    private = [path for path in sorted(package.glob("tests/*.test.ts")) if INNER_TYPESCRIPT.search(path.read_text())]
    for path in private:
        path.unlink()
    return [path.name for path in private]
