"""Go and Java: the tests move out of the library's package, and the compiler finds those that then lack a name.

It compiles them with the library of their own version. So a public name that today's library lacks removes no test.
"""

import re
import shutil
import subprocess
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path

# They replace private functions that the fixtures of the tests use.
ADAPTERS = Path(__file__).with_name("adapters")
JAVA_BUILDERS = ("new Tenure.Builder(environment)", "Tenure.builder().url(url).apiKey(Server.KEY)")
ERROR = re.compile(r"^(?:\[ERROR] )?(.+?(?:_test\.go|\.java)):\[?(\d+)", re.MULTILINE)
TEST = re.compile(r"^(?:func (Test\w+)|    @Test\n(?:    @.*\n)*    void (\w+))", re.MULTILINE)


def remove_from_go(module: Path) -> list[str]:
    """Rewrites the files of the tests, and returns the tests that are gone."""
    outside = 'package tenure_test\n\nimport . "tenure.invalid/tenure"\n'
    for path in module.glob("*_test.go"):
        path.write_text(path.read_text().replace("package tenure\n", outside, 1))
    shutil.copy(ADAPTERS / "adapter_test.go", module)
    return remove_until_it_compiles(["go", "test", "-c", "-vet=off", "-gcflags=-e", "-o", "/dev/null"], module, "")


def remove_from_java(project: Path) -> list[str]:
    """Rewrites the files of the tests, and returns the tests that are gone."""
    tests = project / "src/test/java/baseline"
    tests.with_name("tenure").rename(tests)
    for path in tests.glob("*.java"):
        text = path.read_text().replace("package tenure;\n", "package baseline;\n\nimport tenure.*;\n", 1)
        path.write_text(text.replace(*JAVA_BUILDERS).replace("src/test/java/tenure/", "src/test/java/baseline/"))
    shutil.copy(ADAPTERS / "Response.java", tests)
    return remove_until_it_compiles(["mvn", "--batch-mode", "--quiet", "test-compile"], project, "    ")


def remove_until_it_compiles(compiler: Sequence[str], directory: Path, indent: str) -> list[str]:
    """Removes each declaration with an error. `indent`: that of a function."""
    removed: list[str] = []
    while (done := subprocess.run(compiler, cwd=directory, capture_output=True, text=True, check=False)).returncode:
        errors: dict[Path, set[int]] = defaultdict(set)
        for file, line in ERROR.findall(done.stdout + done.stderr):
            errors[directory / file].add(int(line) - 1)
        gone = {path: remove_declarations(path, lines, indent) for path, lines in errors.items()}
        if not any(gone.values()):
            raise RuntimeError(f"the tests do not compile:\n{done.stdout}{done.stderr}")
        removed += [f"{path.name}::{go or java}" for path, text in gone.items() for go, java in TEST.findall(text)]
    return sorted(removed)


def remove_declarations(path: Path, errors: set[int], indent: str) -> str:
    """Removes the declarations around these lines from a formatted file, and returns them."""
    lines = path.read_text().splitlines(keepends=True)
    gone = {index for error in errors for index in declaration_around(lines, error, indent)}
    path.write_text("".join(line for index, line in enumerate(lines) if index not in gone))
    return "".join(lines[index] for index in sorted(gone))


def declaration_around(lines: list[str], index: int, indent: str) -> range:
    """The lines of the import or declaration that has this line, with its annotations."""
    if re.match(r'import |\t"[\w./-]+"$', lines[index]):
        return range(index, index + 1)
    first = index
    while not re.match(rf"{indent}[\w@]", lines[first]) or lines[first - 1].startswith(f"{indent}@"):
        first -= 1
    last = index + 1
    while last < len(lines) and re.match(rf"{indent}(\s|[)}}])|$", lines[last]):
        last += 1
    return range(first, last)
