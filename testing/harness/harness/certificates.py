"""Certificates for TLS. The key of `NAME.crt` is `NAME.key`."""

import ssl
import subprocess
from pathlib import Path

from harness.processes import HOST

P_256 = "ec -pkeyopt ec_paramgen_curve:P-256"
# For a server or a client.
LEAF = ("-addext", "basicConstraints=critical,CA:FALSE", "-addext", f"subjectAltName=DNS:tenure,IP:{HOST}")


def create_certificate(certificate: Path, *options: str | Path, algorithm: str = P_256) -> tuple[Path, Path]:
    """Its subject is the stem of its file. Without options, it signs itself. Returns it and its key."""
    key = certificate.with_suffix(".key")
    request = ["req", "-x509", "-nodes", "-newkey", *algorithm.split(), "-subj", f"/CN={certificate.stem}"]
    subprocess.run(
        ["openssl", *request, "-keyout", key, "-out", certificate, *options], check=True, capture_output=True
    )
    return certificate, key


class Authority:
    """A new authority `NAME-ca.crt`, and its certificate `NAME.crt` for both a server and a client."""

    def __init__(self, directory: Path, name: str, extension: str = "keyUsage=critical,keyCertSign") -> None:
        self.root, self.root_key = create_certificate(directory / f"{name}-ca.crt", "-addext", extension)
        self.certificate, self.key = self.issue(name)

    def issue(self, name: str) -> tuple[Path, Path]:
        return create_certificate(self.root.with_name(f"{name}.crt"), *LEAF, "-CA", self.root, "-CAkey", self.root_key)

    def server_arguments(self) -> list[str]:
        return [f"--tls-cert={self.certificate}", f"--tls-key={self.key}", f"--client-ca={self.root}"]

    def server_context(self, clients: "Authority") -> ssl.SSLContext:
        """It requires a client certificate of the authority `clients`."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.certificate, self.key)
        context.load_verify_locations(clients.root)
        context.verify_mode = ssl.CERT_REQUIRED
        return context
