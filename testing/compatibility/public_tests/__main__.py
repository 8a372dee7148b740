"""usage: python -m public_tests LANGUAGE DIRECTORY_OF_THE_LIBRARY"""

import sys
from collections.abc import Callable
from pathlib import Path

from public_tests import compiled, modules, python

REMOVERS: dict[str, Callable[[Path], list[str]]] = {
    "go": compiled.remove_from_go,
    "java": compiled.remove_from_java,
    "python": python.remove,
    "rust": modules.remove_from_rust,
    "typescript": modules.remove_from_typescript,
}

language, directory = sys.argv[1:]
removed = REMOVERS[language](Path(directory))
print(f"left out, because they use private names ({len(removed)}):", *removed, sep="\n  ")
