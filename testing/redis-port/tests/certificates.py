"""A node with TLS, and its clients."""

import ssl
from pathlib import Path

from harness.certificates import Authority
from resp import repeat_until_answered
from servers import Servers, Tenure


async def start_with_tls(servers: Servers, config: str) -> Tenure:
    """`worker` and `unknown` have certificates of its authority."""
    directory = servers.directory
    authority = Authority(directory, "server")
    for name in ["worker", "unknown"]:
        authority.issue(name)
    tenure = servers.prepare(1, authority.server_arguments(), config)
    # The cluster would ask in plain HTTP whether the node is ready.
    tenure.node.start()
    servers.cleanup.callback(tenure.node.print_events)
    await tenure.wait_for_events("started", 1)
    assert await repeat_until_answered(servers, tenure.port, "GET k", tls_context(directory)) is None
    return tenure


def tls_context(directory: Path, name: str | None = None) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=directory / "server-ca.crt")
    if name:
        context.load_cert_chain(directory / f"{name}.crt", directory / f"{name}.key")
    return context
