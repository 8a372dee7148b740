"""How a client finds its server and its key: in the same places as the command `tenure`.

In this order: what the caller sets; the environment (`TENURE_URL`, `TENURE_API_KEY`, …);
`~/.config/tenure/client.toml`; `/etc/tenure/client.toml`; and the key that a server on this machine has left in its
data directory.
"""

import os
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, fields, replace
from ipaddress import ip_address
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import tomllib

from tenure.errors import TenureError

DEFAULT_URL = "http://127.0.0.1:7420"
DEFAULT_DATA = "./tenure-data"
KEY_FILE = "api-key"

# The settings of `client.toml` and their types.
_IN_FILE: dict[str, type | tuple[type, ...]] = {
    "url": str,
    "api_key": str,
    "api_key_file": str,
    "ca": str,
    "cert": str,
    "key": str,
    "connect_timeout": (int, float, str),
    "proxy": str,
    "headers": dict,
}
_UNITS = {"": 1.0, "ms": 0.001, "s": 1.0, "m": 60.0, "h": 3600.0, "d": 86400.0}


class SettingsError(TenureError, ValueError):
    """A URL, a variable or a file with settings is wrong."""


@dataclass(frozen=True)
class Settings:
    """Where the servers are, and what they need to know."""

    url: str | None = field(default=None, repr=False)
    api_key: str | None = field(default=None, repr=False)
    ca: Path | None = None
    cert: Path | None = None
    key: Path | None = None
    connect_timeout: float | None = None
    proxy: str | None = field(default=None, repr=False)
    headers: Mapping[str, str] = field(default_factory=dict, repr=False)

    def completed_by(self, other: "Settings") -> "Settings":
        """These settings, and those of `other` where these have none."""
        missing = {one.name: getattr(other, one.name) for one in fields(self) if getattr(self, one.name) is None}
        return replace(self, **missing, headers={**other.headers, **self.headers})


def find(given: Settings, environment: Mapping[str, str] = os.environ, system: Path = Path("/")) -> Settings:
    """Completes settings from the environment and from files."""
    variables = {name: value for name, value in environment.items() if name.startswith("TENURE_") and value}
    found = given.completed_by(_from_variables(variables))
    for path in _files(environment, system):
        if (text := _read(path, must_exist=False)) is not None:
            found = found.completed_by(_from_file(path, text))
    if found.url is None:
        found = replace(found, url=DEFAULT_URL)
    if found.api_key is None and _is_local(found.url or ""):
        path = Path(variables.get("TENURE_DATA", DEFAULT_DATA)) / KEY_FILE
        if (text := _read(path, must_exist=False)) is not None:
            found = replace(found, api_key=key_in(text, str(path)))
    return found


def seconds(text: str | float, name: str) -> float:
    """A duration such as `10`, `0.5`, `500ms` or `1m`."""
    match = re.fullmatch(r"\s*(\d+(?:\.\d+)?)\s*(ms|s|m|h|d|)\s*", str(text))
    if not match:
        raise SettingsError(f"{name} is not a duration such as 10, 0.5, 500ms or 1m")
    return float(match[1]) * _UNITS[match[2]]


def key_in(text: str, source: str) -> str:
    """The key in the first line of a text."""
    key = (text.strip().splitlines() or [""])[0].strip()
    if not key or not key.isascii() or not key.isprintable() or " " in key:
        raise SettingsError(f"{source} contains no API key")
    return key


def _files(environment: Mapping[str, str], system: Path) -> Iterator[Path]:
    home = environment.get("XDG_CONFIG_HOME", "")
    if os.path.isabs(home):
        yield Path(home) / "tenure/client.toml"
    elif environment.get("HOME"):
        yield Path(environment["HOME"]) / ".config/tenure/client.toml"
    yield system / "etc/tenure/client.toml"


def _from_variables(variables: Mapping[str, str]) -> Settings:
    def path(name: str) -> Path | None:
        return Path(variables[name]) if name in variables else None

    api_key = None
    if text := variables.get("TENURE_API_KEY"):
        api_key = key_in(text, "the variable TENURE_API_KEY")
    elif key_file := path("TENURE_API_KEY_FILE"):
        api_key = key_in(_read(key_file) or "", str(key_file))
    timeout = variables.get("TENURE_CONNECT_TIMEOUT")
    return Settings(
        url=variables.get("TENURE_URL"),
        api_key=api_key,
        ca=path("TENURE_CA"),
        cert=path("TENURE_CERT"),
        key=path("TENURE_KEY"),
        connect_timeout=None if timeout is None else seconds(timeout, "the variable TENURE_CONNECT_TIMEOUT"),
        proxy=variables.get("TENURE_PROXY"),
        headers=_headers(variables.get("TENURE_HEADERS", "")),
    )


def _headers(text: str) -> dict[str, str]:
    headers = {}
    for line in filter(str.strip, text.splitlines()):
        name, colon, value = line.partition(":")
        if not colon or not is_header(name.strip(), value.strip()):
            raise SettingsError("the variable TENURE_HEADERS contains a line that is not `Name: value`")
        headers[name.strip()] = value.strip()
    return headers


def is_header(name: str, value: str) -> bool:
    """Whether a request can have this header field. Anything else could change the request."""
    return re.fullmatch(r"[!#-'*+.^-z|~\w-]+", name, re.ASCII) is not None and value.isprintable() and value.isascii()


def _from_file(path: Path, text: str) -> Settings:
    try:
        content: dict[str, Any] = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        # Only the place: the line may contain the key.
        place = re.search(r"\(at [^)]*\)", str(error))
        raise SettingsError(f"{path} is not valid TOML {place[0] if place else ''}".rstrip()) from None
    for name, value in content.items():
        if name not in _IN_FILE:
            raise SettingsError(f"{path} has an unknown setting: {name}")
        if not isinstance(value, _IN_FILE[name]):
            raise SettingsError(f"{path}: {name} must be a {'table' if name == 'headers' else 'text'}")
    if "api_key" in content and "api_key_file" in content:
        raise SettingsError(f"{path}: api_key and api_key_file cannot be combined")

    def beside(name: str) -> Path | None:
        return path.parent / content[name] if name in content else None

    api_key = None
    if "api_key" in content:
        api_key = key_in(str(content["api_key"]), str(path))
    elif key_file := beside("api_key_file"):
        api_key = key_in(_read(key_file) or "", str(key_file))
    timeout = content.get("connect_timeout")
    headers = {str(name): str(value) for name, value in content.get("headers", {}).items()}
    if wrong := [name for name, value in headers.items() if not is_header(name, value)]:
        raise SettingsError(f"{path}: the header {wrong[0]} cannot be sent")
    return Settings(
        url=content.get("url"),
        api_key=api_key,
        ca=beside("ca"),
        cert=beside("cert"),
        key=beside("key"),
        connect_timeout=None if timeout is None else seconds(timeout, f"{path}: connect_timeout"),
        proxy=content.get("proxy"),
        headers=headers,
    )


def _read(path: Path, must_exist: bool = True) -> str | None:
    try:
        # Editors of Windows put a byte order mark before a text.
        return path.read_text(encoding="utf-8-sig")
    except FileNotFoundError:
        if must_exist:
            raise SettingsError(f"cannot read {path}: it does not exist") from None
        return None
    except (OSError, UnicodeDecodeError) as error:
        why = error.strerror if isinstance(error, OSError) else "it is not UTF-8"
        raise SettingsError(f"cannot read {path}: {why}") from None


def _is_local(url: str) -> bool:
    """Whether all servers of a URL are on this machine. The key of a local server goes nowhere else."""

    def is_loopback(one: str) -> bool:
        if one.lower().startswith("unix:"):
            return True
        try:
            host = urlsplit(one).hostname or ""
            return host == "localhost" or ip_address(host).is_loopback
        except ValueError:
            return False

    return all(is_loopback(one.strip()) for one in url.split(","))
