"""Certificates for the proxy and its clients."""

import ssl
import subprocess
from pathlib import Path


class Authority:
    """A new certificate authority, and one certificate of it that serves both the proxy and a client."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir()
        self._directory = directory
        self._issue("ca", ["keyUsage=keyCertSign"], [])
        extensions = ["basicConstraints=CA:FALSE", "subjectAltName=IP:127.0.0.1"]
        self._issue("peer", extensions, ["-CA", "ca.crt", "-CAkey", "ca.key"])
        self.root, self.certificate, self.key = (directory / name for name in ("ca.crt", "peer.crt", "peer.key"))

    def server_context(self, clients: "Authority") -> ssl.SSLContext:
        """It requires a client certificate of the authority `clients`."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.certificate, self.key)
        context.load_verify_locations(clients.root)
        context.verify_mode = ssl.CERT_REQUIRED
        return context

    def _issue(self, name: str, extensions: list[str], signer: list[str]) -> None:
        command = ["openssl", "req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", *signer]
        command += ["-subj", f"/CN={self._directory.name}-{name}", "-keyout", f"{name}.key", "-out", f"{name}.crt"]
        for extension in extensions:
            command += ["-addext", extension]
        subprocess.run(command, cwd=self._directory, check=True, capture_output=True)
