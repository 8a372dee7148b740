"""Rule 26: the key and the certificates."""

import contextlib
import ssl
from collections.abc import Mapping
from pathlib import Path

from reference.bugs import has_bug


class Credentials:
    """The last usable content of the files that the settings name."""

    def __init__(self, settings: Mapping[str, str]) -> None:
        self.key = settings.get("TENURE_API_KEY", "")
        self.tls: ssl.SSLContext | None = None
        self._settings = settings
        self.read()

    def read(self) -> None:
        """A file that is missing, empty or half written changes nothing."""
        if "TENURE_API_KEY_FILE" in self._settings and not (self.key and has_bug("reads_key_once")):
            with contextlib.suppress(OSError):
                self._read_key()
        if "TENURE_CA" in self._settings and not (self.tls and has_bug("reads_certificates_once")):
            with contextlib.suppress(OSError):
                self._read_certificates()

    def _read_key(self) -> None:
        key = Path(self._settings["TENURE_API_KEY_FILE"]).read_text().strip()
        if key or has_bug("uses_empty_key"):
            self.key = key

    def _read_certificates(self) -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        if has_bug("uses_partial_certificates"):
            self.tls = context
        context.load_verify_locations(self._settings["TENURE_CA"])
        context.load_cert_chain(self._settings["TENURE_CERT"], self._settings["TENURE_KEY"])
        self.tls = context
