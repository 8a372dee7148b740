"""The key, the certificates and the proxy of a client. They are read again when a server or the client rejects them."""

import hashlib
import logging
import ssl
from collections.abc import Callable
from functools import partial
from pathlib import Path

from tenure._clock import now
from tenure._settings import Settings, unreadable
from tenure._signals import raise_if_from_handler
from tenure._url import Proxy, parse_proxy
from tenure.errors import SettingsError

log = logging.getLogger("tenure")

# How long files may be missing or incomplete while an operator replaces them.
REPLACEMENT_MAX = 10.0

Find = Callable[[], Settings]


class Credentials:
    """The settings as they were read at one time."""

    def __init__(self, settings: Settings, tls: ssl.SSLContext | None) -> None:
        self.settings = settings
        headers = dict(settings.headers)
        if settings.api_key:
            headers["Authorization"] = f"Bearer {settings.api_key}"
        self.headers = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
        # It can also come from `TENURE_HEADERS`.
        self.has_key = any(name.lower() == "authorization" for name in headers)
        self.is_tls_given = tls is not None
        """Whether the caller's context replaces the files. It does not tell whether it has a certificate."""
        self._tls = tls
        self._digests: list[bytes] = []
        self._proxy: Proxy | None = None

    def proxy(self) -> Proxy | None:
        """The forward proxy. Raises `SettingsError`."""
        if self._proxy is None and self.settings.proxy:
            self._proxy = parse_proxy(self.settings.proxy)
        return self._proxy

    def tls(self) -> ssl.SSLContext:
        """The context for connections with TLS. Raises `SettingsError`."""
        if self._tls is None:
            self._digests = _digests(self.settings)
            self._tls = _context(self.settings)
        return self._tls

    def reread(self, settings: Settings, tls: ssl.SSLContext | None) -> "Credentials":
        """Those of new settings and the present files; itself if nothing has changed. Raises `SettingsError`."""
        new = Credentials(settings, tls)
        is_same = new.headers == self.headers and settings.proxy == self.settings.proxy
        if is_same and (not self._digests or self._digests == _digests(settings)):
            return self
        # What cannot be used must not replace what may still work with other servers.
        if self._proxy:
            new.proxy()
        if self._digests:
            new.tls()
        return new


class CredentialSource:
    """The latest credentials of a client."""

    def __init__(self, find: Find, tls: ssl.SSLContext | None) -> None:
        self._find, self._tls = find, tls
        self.current = Credentials(find(), tls)
        # The first and the last of the attempts to read them that have failed in a row.
        self._failures: tuple[float, float] | None = None

    def refresh(self) -> SettingsError | None:
        """Reads them again. If that fails, it keeps the old ones and returns why."""
        try:
            settings = self._find()
            if (missing := _missing(self.current.settings, settings)) and self.may_recover():
                raise SettingsError(f"the setting {missing} is gone since this client read it: restore it where it was")
            self.current = self.current.reread(settings, self._tls)
        except SettingsError as error:
            raise_if_from_handler(error)
            self._failures = (self._failing_since(), now())
            return error
        self._failures = None
        return None

    def may_recover(self) -> bool:
        """Whether unreadable files can still be those that an operator is replacing."""
        return self._failing_since() + REPLACEMENT_MAX > now()

    def _failing_since(self) -> float:
        failures = self._failures
        return failures[0] if failures and now() - failures[1] < REPLACEMENT_MAX else now()


def _missing(old: Settings, new: Settings) -> str | None:
    """A setting that has disappeared. A `client.toml` that is missing or empty for a moment is no error in itself."""
    names = ("api_key", "ca", "cert", "key", "proxy", "headers")
    return next((name for name in names if getattr(old, name) and not getattr(new, name)), None)


def _digests(settings: Settings) -> list[bytes]:
    files = {"ca": settings.ca, "cert": settings.cert, "key": settings.key}
    return [_digest(path, settings.labels[name]) if path else b"" for name, path in files.items()]


def _digest(path: Path, label: str) -> bytes:
    try:
        return hashlib.sha256(path.read_bytes()).digest()
    except OSError as error:
        raise_if_from_handler(error)
        raise unreadable(label, error) from None


def _context(settings: Settings) -> ssl.SSLContext:
    if settings.key and not settings.cert:
        log.warning("%s (TENURE_KEY) is not used without its certificate: set TENURE_CERT", settings.key)
    what = f"{settings.ca} (TENURE_CA) has no certificate in PEM format"
    try:
        # With an own authority only that one counts, as for the command line.
        context = ssl.create_default_context(cafile=settings.ca)
        if settings.cert:
            key = settings.key or settings.cert
            what = f"{settings.cert} (TENURE_CERT) and {key} (TENURE_KEY) are not a certificate and its private key"
            # Without a callback, OpenSSL asks for the passphrase at the terminal.
            context.load_cert_chain(settings.cert, key, partial(_reject_passphrase, key))
    except OSError as error:
        raise_if_from_handler(error)
        raise SettingsError(f"{what}: {error.strerror}") from None
    return context


def _reject_passphrase(key: Path) -> str:
    raise SettingsError(
        f"{key} (TENURE_KEY) is encrypted with a passphrase: write it without one (openssl pkey -in {key} -out FILE)"
    )
