"""Parses the URL of a backend."""

import re
import socket
from base64 import b64encode
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cached_property
from ipaddress import ip_address
from urllib.parse import unquote_to_bytes, urlsplit

from tenure._sync import Latch
from tenure.errors import SettingsError

SERVERS_MAX = 32
# What the program `tenure` opens itself, in a child process.
_OF_PROGRAM = (
    "memory",
    "file",
    "cassandra",
    "etcd",
    "mysql",
    "nats",
    "postgres",
    "ramcloud",
    "redis",
    "rethinkdb",
    "sqlite",
    "zookeeper",
)
# The schemes of the databases' own clients, and of SQLAlchemy.
_ALIASES = r"(postgres|postgresql|mysql|mysql2|mariadb)(\+\w+)?|rediss|valkeys?|tls"


# Returns the path of a Unix socket, once a program listens there. Its argument is a path where none does any more.
FindSocket = Callable[[str | None], Latch[str]]


@dataclass(frozen=True, eq=False)
class Server:
    """One server."""

    url: str
    """For messages."""
    host: str = ""
    port: int = 0
    is_encrypted: bool = False
    path: str = ""
    """What a proxy in front of it puts before all routes."""
    socket: str | None = None
    """Its Unix socket, instead of host and port."""
    program: FindSocket | None = None
    """How to find the Unix socket of a program that this process starts."""

    @cached_property
    def authority(self) -> str:
        """Host and port for the header `Host`."""
        return self.place.rpartition(":")[0] if self.port in (0, 443 if self.is_encrypted else 80) else self.place

    @property
    def place(self) -> str:
        """Host and port for `CONNECT`."""
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def origin(self) -> tuple[bool, str, str | None]:
        """Equal for all URLs of one server."""
        return self.is_encrypted, self.place, self.socket

    def is_local(self) -> bool:
        """Whether it is on loopback or has a Unix socket."""
        try:
            return self.host == "localhost" or ip_address(self.host).is_loopback
        except ValueError:
            return False


@dataclass(frozen=True)
class Proxy:
    """A forward proxy."""

    host: str
    port: int
    headers: str = field(repr=False)
    """The field with its user and password, or nothing."""


@dataclass(frozen=True)
class Target:
    """Servers, or a database, and the text that goes before every name there."""

    servers: tuple[Server, ...] = ()
    prefix: str = ""
    database: str | None = field(default=None, repr=False)


def parse(url: str) -> Target:
    """Parses `http://…`, `https://…`, `unix:PATH`, several of them with commas, or the URL of a database."""
    scheme, colon, _ = url.strip().partition(":")
    scheme = scheme.lower()
    if all(re.fullmatch(r"\s*([\w.-]+|\[[\w:]+\]):\d+(/\S*)?", one, re.ASCII) for one in url.split(",")):
        meant = ",".join(f"http://{one.strip()}" for one in url.split(","))
        raise _wrong(f"did you mean `{redacted(meant)}`?")
    if not colon or "=" in scheme:
        raise _wrong("it must begin with http:, https:, unix: or a database such as postgres:")
    if scheme in ("http", "https", "unix"):
        return _servers(url)
    if scheme in _OF_PROGRAM or re.fullmatch(_ALIASES, scheme):
        rest, _, query = url.strip()[len(scheme) + 1 :].partition("?")
        if scheme == "file" and not rest.removeprefix("//"):
            raise _wrong("the directory is missing: add it, as in file:./locks")
        if scheme == "memory" and rest:
            raise _wrong("only ?prefix= can follow memory:")
        if scheme == "sqlite" and rest.startswith("//") and (path := rest.strip("/")):
            # SQLAlchemy reads three slashes as a relative path, and others as an absolute one.
            path = "PATH" if "@" in path else path
            raise _wrong(f"write `sqlite:/{path}`, with one slash, or `sqlite:{path}` for a relative path")
        others, prefix = _split_query(query, is_strict=scheme in ("file", "memory"))
        return Target(prefix=prefix, database=f"{scheme}:{rest}" + ("?" + "&".join(others) if others else ""))
    known = ", ".join(("http", "https", "unix", *_OF_PROGRAM))
    raise _wrong(f"its scheme is neither a server nor a database that Tenure knows: use one of {known}")


def parse_proxy(url: str) -> Proxy:
    """Parses `http://USER:PASSWORD@HOST:PORT`, of which only the host is needed."""
    wrong = SettingsError("the proxy (TENURE_PROXY) is not a URL such as http://proxy:3128")
    try:
        parts = urlsplit(url.strip() if "://" in url else f"http://{url.strip()}")
        port = parts.port or 80
        login = b":".join(unquote_to_bytes(part or "") for part in (parts.username, parts.password))
    except ValueError:
        raise wrong from None
    if parts.scheme != "http" or not parts.hostname or not _is_host(parts.hostname):
        raise wrong
    headers = "" if parts.username is None else f"Proxy-Authorization: Basic {b64encode(login).decode()}\r\n"
    return Proxy(parts.hostname, port, headers)


def _is_host(host: str) -> bool:
    """For other names, `socket` and `ssl` raise `UnicodeError`."""
    labels = host.removesuffix(".").split(".")
    return host.isascii() and host.isprintable() and all(0 < len(label) < 64 for label in labels)


def _servers(url: str) -> Target:
    servers, prefixes = [], set()
    for one in url.split(","):
        base, _, query = one.strip().partition("?")
        servers.append(_server(base.rstrip("/")))
        prefix = _split_query(query, is_strict=True)[1]
        prefixes.update([prefix] if prefix else [])
    if len(servers) > SERVERS_MAX:
        raise _wrong(f"it must have at most {SERVERS_MAX} servers, and has {len(servers)}")
    if len(prefixes) > 1:
        raise _wrong("all servers must have the same prefix")
    return Target(tuple(servers), prefix="".join(prefixes))


def _server(base: str) -> Server:
    if base.lower().startswith("unix:"):
        path = base[5:].removeprefix("//")
        if not path:
            raise _wrong("the path of the socket is missing")
        if not hasattr(socket, "AF_UNIX"):
            raise SettingsError(f"`{base}` needs Unix sockets, which Python lacks on Windows: use http:// or https://")
        return Server(base, host="localhost", socket=path)
    authority = base.partition("://")[2].partition("/")[0]
    if authority.count(":") > 1 and "[" not in authority and "@" not in authority:
        raise _wrong("an IPv6 address needs brackets, as in http://[::1]:7420")
    # `urlsplit` removes some of these, and would cut the rest off.
    if not base.isprintable() or " " in base or "#" in base:
        raise _wrong("it must not contain a blank, a control character or a #")
    if not base.isascii():
        raise _wrong("it must be ASCII: percent-encode the path, and write the host as xn--…")
    try:
        parts = urlsplit(base)
        port = parts.port
    except ValueError as error:
        # It quotes the port, which can be the start of a password.
        error.args = ()
        raise _wrong("the host or the port is invalid: write them as in http://host:7420") from None
    if parts.scheme not in ("http", "https"):
        raise _wrong("each server must begin with http:// or https://")
    if "@" in parts.netloc:
        raise _wrong("it must not contain a key, which would be logged: use api_key or TENURE_API_KEY")
    if not parts.hostname:
        raise _wrong("the host is missing")
    if not _is_host(parts.hostname):
        raise _wrong("each part of the host must have 1 to 63 characters")
    is_encrypted = parts.scheme == "https"
    return Server(redacted(base), parts.hostname, port or (443 if is_encrypted else 80), is_encrypted, parts.path)


def _split_query(query: str, is_strict: bool) -> tuple[list[str], str]:
    """The parameters for the driver of a database, and the prefix."""
    others, prefixes = [], []
    for part in filter(None, query.split("&")):
        name, _, value = part.partition("=")
        if name != "prefix":
            others.append(part)
            continue
        try:
            prefixes.append(unquote_to_bytes(value).decode())
        except UnicodeDecodeError:
            raise _wrong("the prefix is wrongly percent-encoded: it must decode to UTF-8") from None
    if others and is_strict:
        raise _wrong("it has an unknown parameter after the ?; the only parameter is prefix")
    if len(prefixes) > 1:
        raise _wrong("prefix is given twice")
    return others, "".join(prefixes)


def _wrong(why: str) -> SettingsError:
    """Without the text, which can be a secret."""
    return SettingsError(f"the setting url (TENURE_URL) is not a URL of Tenure: {why}")


def redacted(url: str) -> str:
    """A URL with a known scheme for messages. Only its scheme if it may contain a password."""
    base, _, query = url.partition("?")
    if "@" in url or "=" in base or any(not part.startswith("prefix=") for part in filter(None, query.split("&"))):
        return f"{url.partition(':')[0]}:…"
    return url
