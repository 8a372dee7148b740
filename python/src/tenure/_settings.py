"""How a client finds its server and its key: in the same places as the command `tenure`.

In this order: what the caller sets; the environment (`TENURE_URL`, `TENURE_API_KEY`, …);
`~/.config/tenure/client.toml`; on Windows `%APPDATA%/tenure/client.toml`; `/etc/tenure/client.toml`; and the key that a
server on this machine has left in its data directory. The key and the headers of a file go only to that file's servers.
"""

# Python would import this codec at its first use, when a worker that has dropped root may be unable to.
import encodings.utf_8_sig  # noqa: F401
import math
import os
import re
import sys
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, fields, replace
from pathlib import Path
from typing import Any

from tenure import _paths, _url
from tenure._arguments import parse_duration
from tenure._signals import raise_if_from_handler
from tenure.errors import SettingsError

if sys.version_info >= (3, 11):
    import tomllib
else:
    import tomli as tomllib

DEFAULT_URL = "http://127.0.0.1:7420"
KEY_FILE = "api-key"

_TLS_VARIABLES = {"ca": "TENURE_CA", "cert": "TENURE_CERT", "key": "TENURE_KEY"}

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


@dataclass(frozen=True)
class Settings:
    """Where the servers are, and what they need to know."""

    url: str | None = field(default=None, repr=False)
    api_key: str | None = field(default=None, repr=False)
    ca: Path | None = field(default=None, repr=False)
    cert: Path | None = field(default=None, repr=False)
    key: Path | None = field(default=None, repr=False)
    connect_timeout: float | None = None
    proxy: str | None = field(default=None, repr=False)
    headers: Mapping[str, str] = field(default_factory=dict, repr=False)
    is_tls_given: bool = False
    """Whether the caller's context replaces `ca`, `cert` and `key`."""
    forbidden: tuple[Path, ...] = ()
    """Files that were skipped for lack of permission. They may not exist."""
    labels: Mapping[str, str] = field(default_factory=dict)
    """What a message calls the files of `ca`, `cert` and `key` if they cannot be read."""

    def forbidden_hint(self) -> str:
        """The end of a message about a missing setting. Empty if no file was skipped."""
        files = " or ".join(map(str, self.forbidden))
        return f"; {this_process()} has no permission to look for settings in {files}" if files else ""

    def url_hint(self) -> str:
        """The end of a message about a failed connection: a skipped file may have had the URL."""
        return self.forbidden_hint() if self.url == DEFAULT_URL else ""

    def completed_by(self, other: "Settings") -> "Settings":
        """These settings, and those of `other` where these have none."""
        missing = {one.name: getattr(other, one.name) for one in fields(self) if getattr(self, one.name) is None}
        labels = {**other.labels, **self.labels}
        return replace(self, **missing, headers={**other.headers, **self.headers}, labels=labels)


@dataclass(frozen=True)
class _File:
    """A `client.toml`."""

    path: Path
    settings: Settings
    """With the URL as it is written, and without the key of `api_key_file`."""
    api_key_file: str | None = field(repr=False)

    def is_for(self, servers: tuple[_url.Server, ...], found: Settings) -> bool:
        """Whether all these servers may get its key and its headers."""
        if not self.settings.url:
            return True
        named = {server.origin for server in self.servers(self.settings.url)}
        is_own_ca = self.settings.ca is not None and self.settings.ca == found.ca and not found.is_tls_given
        return all(server.origin in named or (server.is_encrypted and is_own_ca) for server in servers)

    def servers(self, url: str) -> tuple[_url.Server, ...]:
        """Those of a URL in this file. A URL that is not used must cause no warning or error."""
        try:
            return _url.parse(_paths.url(url, self.path.parent)).servers if _url.parse(url).servers else ()
        except SettingsError as error:
            raise_if_from_handler(error)
            return ()

    def read_key(self) -> str | None:
        """Its API key, if it has one."""
        if self.api_key_file is None:
            return self.settings.api_key
        label = _label(self.api_key_file, f"api_key_file in {self.path}")
        return _read_key(_paths.full(self.api_key_file, self.path.parent), label)


def find(given: Settings, environment: Mapping[str, str] = os.environ, system: Path = Path("/")) -> Settings:
    """Completes settings from the environment and from files."""
    variables = {name: value for name, value in environment.items() if name.startswith("TENURE_") and value}
    found = given.completed_by(_from_variables(variables))
    forbidden: list[Path] = []
    files = [
        _from_file(path, text)
        for path in _files(environment, system)
        if (text := _read_optional(path, _is_absent, forbidden)) is not None
    ]
    url = _url_in_use(found.url, files) or _default_url(environment)
    servers, found = _url.parse(url).servers, replace(found, url=url)
    _refuse_plain_http(url, found, files)
    for file in files:
        found = found.completed_by(replace(file.settings, api_key=None, headers={}))
    for file in files:
        if servers and file.is_for(servers, found):
            api_key = found.api_key or file.read_key()
            found = found.completed_by(Settings(api_key=api_key, headers=file.settings.headers))
    # A proxy carries the requests for loopback, too, and can be on another machine.
    stays_local = all(server.socket or (server.is_local() and not found.proxy) for server in servers)
    if found.api_key is None and servers and stays_local and (data := _paths.data_directory(environment)):
        path = _paths.full(os.path.join(data, KEY_FILE))
        # The user has not named this file, so it may belong to another user.
        if (text := _read_optional(path, lambda *_: True, forbidden)) is not None:
            found = replace(found, api_key=key_in(text, str(path)))
    return replace(found, forbidden=tuple(forbidden))


def find_again(given: Settings, first_environment: Mapping[str, str]) -> Settings:
    """For a running client, which keeps the URL in `given`. Variables beside a new `TENURE_URL` are not for it."""
    is_same_url = os.environ.get("TENURE_URL") == first_environment.get("TENURE_URL")
    return find(given, os.environ if is_same_url else first_environment)


def this_process() -> str:
    """For messages about permissions. A worker that has dropped root runs as another user than its operator expects."""
    return f"this process (user ID {os.geteuid()})" if hasattr(os, "geteuid") else "this process"


def unreadable(file: str, error: OSError) -> SettingsError:
    """The error for a file that cannot be read. Removes the path from `error`, which stays its context."""
    error.filename = None
    if isinstance(error, PermissionError):
        return SettingsError(f"{this_process()} must be allowed to read {file}: {error.strerror}")
    why = "it does not exist" if isinstance(error, FileNotFoundError) else error.strerror
    return SettingsError(f"cannot read {file}: {why}")


def seconds(text: str | float, name: str) -> float:
    """A duration such as `10`, `0.5`, `500ms` or `1h30m`."""
    number = text if isinstance(text, float) else parse_duration(str(text))
    if number is None or not 0 <= number < math.inf:
        raise SettingsError(f"{name} is not a duration such as 10, 0.5, 500ms or 1h30m")
    return number


def key_in(text: str, source: str) -> str:
    """The key in the first line that is not empty. Quotes are kept: a server that does not know it names them."""
    key = text.lstrip("\ufeff").lstrip().partition("\n")[0].rstrip()
    if not key:
        raise SettingsError(f"{source} contains no API key: it is empty")
    if key.startswith(("\u201c", "\u201e", "\u2018", "\u00ab")):
        raise SettingsError(f"{source} contains no API key: remove the typographic quotes around it")
    if not key.isascii() or not key.isprintable() or " " in key:
        raise SettingsError(f"{source} contains no API key: a key must be printable ASCII without spaces")
    return key


def _files(environment: Mapping[str, str], system: Path) -> Iterator[Path]:
    config = environment.get("XDG_CONFIG_HOME", "")
    if os.path.isabs(config):
        yield Path(config) / "tenure/client.toml"
    elif home := _paths.home():
        yield Path(home) / ".config/tenure/client.toml"
    if sys.platform == "win32" and environment.get("APPDATA"):
        yield Path(environment["APPDATA"]) / "tenure/client.toml"
    yield system / "etc/tenure/client.toml"


def _from_variables(variables: Mapping[str, str]) -> Settings:
    def path(name: str) -> Path | None:
        return _paths.full(variables[name]) if name in variables else None

    api_key = None
    if text := variables.get("TENURE_API_KEY"):
        api_key = key_in(text, "the variable TENURE_API_KEY")
    elif key_file := path("TENURE_API_KEY_FILE"):
        api_key = _read_key(key_file, _label(variables["TENURE_API_KEY_FILE"], "TENURE_API_KEY_FILE"))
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
        labels={name: _label(variables[one], one) for name, one in _TLS_VARIABLES.items() if one in variables},
    )


def _label(written: str, setting: str) -> str:
    """A file for messages. Its setting can have a secret by mistake, so only what is plainly a path is shown."""
    directory = Path(written).parent
    is_path = bool(directory.name) and os.path.isdir(directory)
    return f"{written} ({setting})" if is_path else f"the file that {setting} names"


def _headers(text: str) -> dict[str, str]:
    headers = {}
    for line in filter(str.strip, text.split("\n")):
        name, colon, value = line.partition(":")
        if not colon:
            raise SettingsError("the variable TENURE_HEADERS contains a line that is not `Name: value`")
        headers[name.strip()] = value.strip()
    return _checked(headers, "the variable TENURE_HEADERS")


def _checked(headers: dict[str, Any], source: str) -> dict[str, str]:
    for name, value in headers.items():
        if fault := header_fault(name, value):
            raise SettingsError(f"{source}: {fault}")
    return headers


def header_fault(name: str, value: object) -> str | None:
    """Why a request cannot have this header field, without what may be secret. Values are sent as UTF-8."""
    if not re.fullmatch(r"[!#-'*+.^-z|~\w-]+", name, re.ASCII):
        return "the name of a header can only have ASCII letters, digits and !#$%&'*+-.^_`|~"
    if not isinstance(value, str):
        return f"the header {name} must be a text"
    if found := re.search(r"[\x00-\x08\x0a-\x1f\x7f]", value):
        return f"the header {name} cannot be sent: it has the control character {found[0]!a}"
    if re.search(r"[\ud800-\udfff]", value):
        return f"the header {name} cannot be sent: it is not UTF-8"
    return None


def _from_file(path: Path, text: str) -> _File:
    try:
        content: dict[str, Any] = tomllib.loads(text)
    except (ValueError, RecursionError) as error:
        raise_if_from_handler(error)
        # Only the place: the line may contain the key.
        place = re.search(r"\(at [^)]*\)", str(error))
        raise SettingsError(f"{path} is not valid TOML {place[0] if place else ''}".rstrip()) from None
    for name, value in content.items():
        if name not in _IN_FILE:
            raise SettingsError(f"{path} has an unknown setting: {name}; the settings are {', '.join(_IN_FILE)}")
        if not isinstance(value, _IN_FILE[name]):
            raise SettingsError(f"{path}: {name} must be a {'table' if name == 'headers' else 'text in quotes'}")
    if "api_key" in content and "api_key_file" in content:
        raise SettingsError(f"{path}: api_key and api_key_file cannot be combined: remove one of them")

    def beside(name: str) -> Path | None:
        return _paths.full(content[name], path.parent) if name in content else None

    api_key = key_in(content["api_key"], f"{path}: api_key") if "api_key" in content else None
    timeout = content.get("connect_timeout")
    settings = Settings(
        url=content.get("url"),
        api_key=api_key,
        ca=beside("ca"),
        cert=beside("cert"),
        key=beside("key"),
        connect_timeout=None if timeout is None else seconds(timeout, f"{path}: connect_timeout"),
        proxy=content.get("proxy"),
        headers=_checked(content.get("headers", {}), str(path)),
        labels={name: _label(content[name], f"{name} in {path}") for name in _TLS_VARIABLES if name in content},
    )
    return _File(path, settings, content.get("api_key_file"))


def _url_in_use(given: str | None, files: list[_File]) -> str | None:
    if given is not None:
        return _paths.url_with_home(given)
    for file in files:
        if file.settings.url is not None:
            try:
                return _paths.url(file.settings.url, file.path.parent)
            except _paths.UnclearPathError as error:
                raise SettingsError(f"{file.path}: url: {error}") from None
    return None


def _default_url(environment: Mapping[str, str]) -> str:
    """Raises `SettingsError` if a login was missed: the local server would grant locks that are held on the other."""
    for home in _paths.account_homes(environment):
        path = Path(home) / ".config/tenure/client.toml"
        if (url := _url_in(path)) and not _is_default(url):
            raise SettingsError(
                f"{path} has a login for another server than {DEFAULT_URL}, but this process does not use that file:"
                " set TENURE_URL, or run `tenure login` as the same user and with the same HOME as this process"
            )
    return DEFAULT_URL


def _url_in(path: Path) -> str | None:
    """A file that cannot be opened is no proof of a login. One in UTF-16 can be a login of the command."""
    text = _read_optional(path, lambda *_: True, []) or ""
    try:
        url = tomllib.loads(text).get("url")
    except (ValueError, RecursionError) as error:
        raise_if_from_handler(error)
        return None
    return url if isinstance(url, str) else None


def _is_default(url: str) -> bool:
    """With a prefix, a name would mean another lock."""
    return url.strip().lower().rstrip("/").replace("//localhost:", "//127.0.0.1:") == DEFAULT_URL


def _refuse_plain_http(url: str, given: Settings, files: list[_File]) -> None:
    """An authority shows that the user expects TLS. That of a file with a URL is only for the servers of this URL."""

    def as_https(text: str) -> str:
        return re.sub(r"(?i)(^|,)\s*http:", r"\1https:", text)

    with_ca = [file for file in files if file.settings.ca]
    is_for_all = given.ca or given.is_tls_given or any(not file.settings.url for file in with_ca)
    named = {one.origin for file in with_ca if file.settings.url for one in file.servers(as_https(file.settings.url))}
    for server, encrypted in zip(_url.parse(url).servers, _url.parse(as_https(url)).servers, strict=True):
        if not server.is_encrypted and not server.is_local() and (is_for_all or encrypted.origin in named):
            raise SettingsError(
                f"http://{server.place} is not encrypted, although a certificate authority is configured for it"
                " (check TENURE_CA, or ca in client.toml): use https://"
            )


def _read_key(path: Path, label: str) -> str:
    return key_in(_read_optional(path, lambda *_: False, [], label) or "", str(path))


def _read_optional(
    path: Path, is_ignored: Callable[[Path, OSError], bool], forbidden: list[Path], label: str | None = None
) -> str | None:
    """`None` after an error that is ignored. If that was a lack of permission, the path is added to `forbidden`."""
    try:
        # Editors of Windows put a byte order mark before a text.
        return path.read_text(encoding="utf-8-sig")
    except (OSError, UnicodeDecodeError) as error:
        raise_if_from_handler(error)
        if isinstance(error, UnicodeDecodeError):
            raise SettingsError(f"cannot read {path}: it is not UTF-8: save it as UTF-8") from None
        if not is_ignored(path, error):
            raise unreadable(label or str(path), error) from None
        if isinstance(error, PermissionError):
            forbidden.append(path)
        return None


def _is_absent(path: Path, error: OSError) -> bool:
    """Whether a file is missing, or in a directory that this user may not enter, such as the home of another user."""
    if isinstance(error, PermissionError):
        return not os.path.lexists(path)
    return isinstance(error, FileNotFoundError | NotADirectoryError)
