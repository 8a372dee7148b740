"""Lists the dependencies of each package, in the format CycloneDX."""

import json
import platform
import tomllib
from pathlib import Path
from typing import Any
from urllib.parse import quote
from xml.etree import ElementTree

import licenses

Component = dict[str, Any]
Lists = dict[str, list[Component]]
"""The dependencies of packages, by the name of the package."""


def document(name: str, version: str, components: list[Component]) -> str:
    """The JSON for one package."""
    subject = {"type": "application" if name in ("tenure-program", "tenure-chart") else "library", "name": name}
    metadata = {"component": subject | {"version": version}}
    content = {"bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1, "metadata": metadata}
    return json.dumps(content | {"components": components}, indent=2) + "\n"


def of_program() -> list[Component]:
    """The crates that are linked in."""
    return [_crate(crate) for crate in licenses.program_crates(f"{platform.machine()}-unknown-linux-gnu")]


def of_workspace(directory: Path) -> list[Component]:
    """The crates for all features, in the versions that are tested."""
    crates = licenses.crates(directory, f"{platform.machine()}-unknown-linux-gnu", "--workspace", "--all-features")
    return [_crate(crate) for crate in crates]


def of_python(project: Path) -> list[Component]:
    """What the package declares."""
    requirements = tomllib.loads((project / "pyproject.toml").read_text())["project"]["dependencies"]
    return [{"type": "library", "name": requirement.split()[0]} for requirement in requirements]


def of_npm(project: Path) -> list[Component]:
    """The locked packages, without the tools for development."""
    locked = json.loads((project / "package-lock.json").read_text())["packages"]
    needed = {path: package for path, package in locked.items() if path and not package.get("dev")}
    return [_library("npm", path.split("node_modules/")[-1], package["version"]) for path, package in needed.items()]


def of_go(modules: list[str]) -> list[Component]:
    """From the lines of `go list -m`."""
    return [_library("golang", *module.split()[:2]) for module in modules]


def of_maven(project: Path) -> list[Component]:
    """What the POM declares. The application chooses the versions of those that are optional or provided."""
    pom, components = ElementTree.parse(project / "pom.xml"), []
    for dependency in pom.findall("{*}dependencies/{*}dependency"):
        fields = {field.tag.split("}")[1]: field.text or "" for field in dependency}
        if fields.get("scope") != "test":
            version = fields["version"].replace("${project.version}", pom.findtext("{*}version", ""))
            library = _library("maven", f"{fields['groupId']}/{fields['artifactId']}", version)
            components.append(library | {"scope": "optional" if "optional" in fields else "required"})
    return components


def _crate(crate: dict[str, Any]) -> Component:
    # Old crates write `MIT/Apache-2.0`.
    terms = [{"expression": " OR ".join(map(str.strip, crate["license"].split("/")))}] if crate["license"] else []
    return _library("cargo", crate["name"], crate["version"]) | {"licenses": terms}


def _library(kind: str, name: str, version: str) -> Component:
    return {"type": "library", "name": name, "version": version, "purl": f"pkg:{kind}/{quote(name)}@{quote(version)}"}
