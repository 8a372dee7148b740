"""Only the tests that use private names are removed."""

from pathlib import Path

import pytest

from public_tests import compiled, modules, python


def create(directory: Path, files: dict[str, str]) -> Path:
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)
    return directory


def test_python_follows_imports_helpers_and_fixtures(tmp_path: Path) -> None:
    files = {
        "src/tenure/_client.py": "_state = 1",
        "tests/conftest.py": "def peek(locks): return locks._state\ndef own(proxy): return proxy._port",
        "tests/test_a.py": """
from conftest import own, peek
from tenure import Tenure, _client
def test_import(): _client.run()
def test_helper(): peek(Tenure())
def test_patch(monkeypatch): monkeypatch.setattr("tenure._client._state", 2)
def test_public(): own(Tenure())
""",
        "tests/test_b.py": "def test_fixture(peek): pass",
    }
    removed = python.remove(create(tmp_path, files))
    expected = ["test_fixture", "test_helper", "test_import", "test_patch"]
    assert sorted(name.split("::")[1] for name in removed) == expected
    left = "from conftest import own\nfrom tenure import Tenure\n\ndef test_public():\n    own(Tenure())"
    assert (tmp_path / "tests/test_a.py").read_text() == left


def test_rust_follows_modules(tmp_path: Path) -> None:
    files = {"a.rs": "use crate::inner;", "b.rs": "use tenure_server::Config;", "inner.rs": "use tenure_store::Memory;"}
    create(tmp_path / "tests/all", files)
    assert modules.remove_from_rust(tmp_path) == ["a.rs", "inner.rs"]


def test_typescript_may_import_only_the_index(tmp_path: Path) -> None:
    create(tmp_path / "tests", {"a.test.ts": 'from "../src/index.js"', "b.test.ts": 'from "../src/clock.js"'})
    assert modules.remove_from_typescript(tmp_path) == ["b.test.ts"]


def test_declaration_goes_with_its_annotations(tmp_path: Path) -> None:
    first, second = "    @Test\n    void a() {\n        b();\n\n    }\n\n", "    @Test\n    void c() {}\n"
    path = create(tmp_path, {"A.java": f"class A {{\n{first}{second}}}\n"}) / "A.java"
    assert compiled.remove_declarations(path, {3}, "    ") == first
    assert path.read_text() == f"class A {{\n{second}}}\n"


def test_other_failure_of_the_compiler_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(RuntimeError, match="do not compile"):
        compiled.remove_until_it_compiles(["false"], tmp_path, "")
