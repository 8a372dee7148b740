"""Paths in settings, by the rules of the command `tenure`.

`~` is the home directory. A relative path starts at the file that has the setting, or else at the working directory.
Data that is where the operating system would look for the same text stays in use with a warning: otherwise locks would
be forgotten and tokens issued twice.
"""

import logging
import os
import re
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from urllib.parse import unquote

if sys.platform != "win32":
    import pwd

log = logging.getLogger("tenure")

# The options of database URLs that name a file.
_FILE_OPTIONS = ("ca", "cert", "key", "credentials")


class UnclearPathError(ValueError):
    """It is not clear where the data is."""


def home() -> str | None:
    """The home directory, if there is one. An empty `HOME` counts as unset, as it does for the command."""
    directory = os.path.expanduser("~") if os.environ.get("HOME") != "" else next(iter(account_homes({})), "")
    return directory if os.path.isabs(directory) else None


def account_homes(environment: Mapping[str, str]) -> list[str]:
    """Those of this account and of the caller of `sudo` in the user database, whatever `HOME` says."""
    homes: list[str] = []
    if sys.platform != "win32":
        with suppress(KeyError):
            homes.append(pwd.getpwuid(os.geteuid()).pw_dir)
        with suppress(KeyError):
            homes.append(pwd.getpwnam(environment["SUDO_USER"]).pw_dir)
    return [directory for directory in homes if os.path.isabs(directory)]


def data_directory(environment: Mapping[str, str]) -> str | None:
    """That of a server which this user has started. The default never depends on the working directory."""
    if directory := environment.get("TENURE_DATA"):
        return directory
    states = environment.get("XDG_STATE_HOME", ""), os.path.join(home() or "", ".local/state")
    return next((os.path.join(state, "tenure") for state in states if os.path.isabs(state)), None)


def full(written: str, base: Path = Path()) -> Path:
    """The full path, whatever exists."""
    return _absolute(base / _with_home(written))


def url(written: str, base: Path) -> str:
    """The URL in a file of this directory with full paths. Raises `UnclearPathError`."""
    address, mark, query = written.strip().partition("?")
    scheme, _, path = address.partition(":")
    scheme = scheme.lower()
    if scheme in ("http", "https", "unix"):
        return _with_sockets(written, lambda path: full(path, base))
    if scheme == "file" and path.removeprefix("//"):
        address = f"file:{_data(path.removeprefix('//'), base, lambda directory: directory / 'log.id')}"
    elif scheme == "sqlite" and path and not path.startswith(("//", ":", "file:")):
        address = f"sqlite:{_encoded(_data(unquote(path), base, lambda file: file))}"

    def option(pair: str) -> str:
        name, _, value = pair.partition("=")
        return f"{name}={_encoded(full(unquote(value), base))}" if name in _FILE_OPTIONS and value else pair

    return address + mark + "&".join(map(option, query.split("&")))


def url_with_home(written: str) -> str:
    """The URL of a variable or an argument. The program resolves the paths of databases itself."""
    # The path of a socket has about 100 bytes at most, so a relative one stays relative.
    return _with_sockets(written, _with_home) if "unix:~" in written.lower() else written


def _with_sockets(written: str, resolve: Callable[[str], Path]) -> str:
    def server(one: str) -> str:
        address, mark, query = one.strip().partition("?")
        scheme, _, path = address.partition(":")
        is_relative = scheme.lower() == "unix" and path and not path.startswith("/")
        return f"unix:{resolve(path)}{mark}{query}" if is_relative else one

    return ",".join(map(server, written.split(",")))


def _data(written: str, base: Path, evidence: Callable[[Path], Path]) -> Path:
    meant, literal = full(written, base), _absolute(Path(written))
    is_elsewhere = not _is_same(meant, literal) and os.path.exists(evidence(literal))
    is_there = os.path.exists(evidence(meant))
    if is_elsewhere and is_there:
        raise UnclearPathError(
            f"`{written}` means {meant}, but there is also data in {literal}: write the full path of the one to use"
        )
    if is_elsewhere:
        _warn(f"`{written}` means {meant}, but {literal} exists and is used instead: write its full path, or move it")
        return literal
    if not is_there and written.startswith("~") and not _with_home(written).is_absolute():
        raise UnclearPathError(
            f"the home directory in `{written}` is not known: write the full path, or ./{written} for a name that"
            " begins with ~"
        )
    if not is_there and re.match(r"\$\{?[A-Za-z_]", written) and not os.path.exists(base / Path(written).parts[0]):
        raise UnclearPathError(
            f"variables are not expanded in `{written}`: write ~ for the home directory, or the full path, or"
            f" ./{written} for a name that begins with $"
        )
    return meant


def _with_home(written: str) -> Path:
    # `~ann` is not expanded, as in the command.
    is_own = written == "~" or written.startswith(("~/", f"~{os.sep}"))
    directory = home() if is_own else None
    return Path(directory, *Path(written).parts[1:]) if directory else Path(written)


def _absolute(path: Path) -> Path:
    try:
        return path.absolute()
    except (FileNotFoundError, PermissionError):
        # The working directory was deleted, or belongs to another user.
        return path


def _is_same(one: Path, other: Path) -> bool:
    return one == other or (os.path.exists(one) and os.path.exists(other) and one.samefile(other))


@lru_cache(maxsize=64)
def _warn(text: str) -> None:
    """Logs each text once: settings are read more than once."""
    log.warning("%s", text)


def _encoded(path: Path) -> str:
    return str(path).replace("%", "%25").replace("?", "%3F").replace("&", "%26")
