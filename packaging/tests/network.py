"""HTTP requests."""

import contextlib
import http.client
import ssl


def get(url: str) -> tuple[int, str]:
    """Status and body; 0 without a response. Like a probe of Kubernetes, it accepts any certificate."""
    scheme, _, host, path = url.split("/", 3)
    connection = http.client.HTTPConnection(host, timeout=10)
    if scheme == "https:":
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        connection = http.client.HTTPSConnection(host, timeout=10, context=context)
    with contextlib.closing(connection):
        try:
            connection.request("GET", f"/{path}")
            response = connection.getresponse()
            return response.status, response.read().decode()
        except OSError as error:
            return 0, str(error)
