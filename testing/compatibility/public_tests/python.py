"""Python: a private name begins with an underscore. Each statement at the top of a file stays or goes as a whole."""

import ast
import re
from dataclasses import dataclass
from pathlib import Path

PRIVATE_MODULE = re.compile(r"\btenure(\.\w+)*\._[a-z]")
# Also in the text of a program that a test starts.
PRIVATE_IMPORT = re.compile(r"\bfrom tenure[\w.]* import (.*, )?_[a-z]")


@dataclass(frozen=True)
class Definition:
    """A name, and the module of the tests in which it is defined."""

    module: str
    name: str


def remove(package: Path) -> list[str]:
    """Rewrites the files of the tests, and returns the tests that are gone."""
    trees = {path: ast.parse(path.read_text()) for path in sorted((package / "tests").glob("*.py"))}
    library = {
        name for path in (package / "src").rglob("*.py") for name in re.findall(r"\b_[a-z]\w*", path.read_text())
    }
    for tree in trees.values():
        tree.body = [part for statement in tree.body for part in split_import(statement)]
    private: set[Definition] = set()
    count = -1
    while count < len(private):
        count = len(private)
        for path, tree in trees.items():
            gone = [statement for statement in tree.body if is_private(statement, path.stem, private, library)]
            private |= {Definition(path.stem, name) for statement in gone for name in defined_names(statement)}
            tree.body = [statement for statement in tree.body if statement not in gone]
    for path, tree in trees.items():
        path.write_text(ast.unparse(tree))
    return sorted(f"{it.module}.py::{it.name}" for it in private if it.name.startswith("test_"))


def split_import(statement: ast.stmt) -> list[ast.stmt]:
    """One statement for each imported name, so that the public ones stay."""
    if not isinstance(statement, ast.ImportFrom):
        return [statement]
    return [ast.ImportFrom(statement.module, [name], statement.level) for name in statement.names]


def is_private(statement: ast.stmt, module: str, private: set[Definition], library: set[str]) -> bool:
    """Whether it uses a private name of the `library`, or a definition that is known to be `private`."""
    text = ast.unparse(statement)
    if PRIVATE_MODULE.search(text) or PRIVATE_IMPORT.search(text):
        return True
    if isinstance(statement, ast.ImportFrom):
        return Definition(statement.module or "", statement.names[0].name) in private
    if library.intersection(re.findall(r"(?<!\bself)\.(_[a-z]\w*)", text)):
        return True
    nodes = list(ast.walk(statement))
    names = {node.id for node in nodes if isinstance(node, ast.Name)}
    fixtures = {node.arg for node in nodes if isinstance(node, ast.arg)}
    used = {Definition(module, name) for name in names | fixtures} | {Definition("conftest", name) for name in fixtures}
    return not used.isdisjoint(private)


def defined_names(statement: ast.stmt) -> list[str]:
    """The names that a statement at the top of a file binds."""
    if isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
        return [statement.name]
    if isinstance(statement, ast.Import | ast.ImportFrom):
        return [name.asname or name.name for name in statement.names]
    return [node.id for node in ast.walk(statement) if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)]
