"""A node with TLS, and its clients."""

import ssl
import subprocess
from pathlib import Path

from resp import repeat_until_answered
from servers import HOST, Servers, Tenure


def make_certificate(directory: Path, name: str, *options: str) -> None:
    request = f"req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN={name}"
    command = ["openssl", *request.split(), "-keyout", f"{name}.key", "-out", f"{name}.crt", *options]
    subprocess.run(command, cwd=directory, check=True, capture_output=True)


async def start_with_tls(servers: Servers, config: str) -> Tenure:
    """`worker` and `unknown` have certificates of its authority."""
    directory = servers.directory
    make_certificate(directory, "ca", "-addext", "keyUsage=keyCertSign")
    for name in ["server", "worker", "unknown"]:
        extensions = f"-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{HOST}"
        make_certificate(directory, name, *f"-CA ca.crt -CAkey ca.key {extensions}".split())
    arguments = ["--tls-cert=../server.crt", "--tls-key=../server.key", "--client-ca=../ca.crt"]
    tenure = servers.prepare(1, arguments, config)
    # The cluster would ask in plain HTTP whether the node is ready.
    tenure.node.start({})
    servers.cleanup.callback(tenure.node.close)
    await tenure.wait_for_events("started", 1)
    assert await repeat_until_answered(servers, tenure.port, "GET k", tls_context(directory)) is None
    return tenure


def tls_context(directory: Path, name: str | None = None) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=directory / "ca.crt")
    if name:
        context.load_cert_chain(directory / f"{name}.crt", directory / f"{name}.key")
    return context
