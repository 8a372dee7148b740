"""A bridge with a name server, inside the network namespace of the tests."""

import contextlib
import http.client
import itertools
import signal
import ssl
import subprocess
from collections.abc import Iterator
from pathlib import Path

from commands import run, running, wait_until

# The address of the tests themselves, from the range for test networks.
HOST = "198.18.0.1"
DOMAIN = "default.svc.cluster.local"
RESOLV_CONF = f"nameserver {HOST}\nsearch {DOMAIN} svc.cluster.local cluster.local\noptions ndots:5\n"
_HOSTS = Path("/run/hosts")


class Network:
    def __init__(self, name_server: subprocess.Popen[bytes]) -> None:
        self._name_server = name_server
        self._numbers = itertools.count(2)
        self._names: dict[str, list[str]] = {}

    def add_namespace(self) -> str:
        """Returns its address, which is also its name."""
        number = next(self._numbers)
        address, link = f"198.18.{number // 256}.{number % 256}", f"veth{number}"
        run("ip", "netns", "add", address)
        run("ip", "link", "add", link, "up", "master", "bridge0", "type", "veth", "peer", "eth0", "netns", address)
        run("ip", "-n", address, "address", "add", f"{address}/16", "dev", "eth0")
        for device in ("lo", "eth0"):
            run("ip", "-n", address, "link", "set", device, "up")
        return address

    def publish(self, name: str, addresses: list[str]) -> None:
        self._names[name] = addresses
        _HOSTS.write_text("".join(f"{one} {host}.{DOMAIN}\n" for host, known in self._names.items() for one in known))
        self._name_server.send_signal(signal.SIGHUP)


@contextlib.contextmanager
def create_network() -> Iterator[Network]:
    run("ip", "link", "set", "lo", "up")
    # Without an address of its own, a bridge changes it when a link is added.
    run("ip", "link", "add", "bridge0", "address", "02:00:00:00:00:01", "up", "type", "bridge")
    run("ip", "address", "add", f"{HOST}/16", "dev", "bridge0")
    _HOSTS.touch()
    options = ["--conf-file=/dev/null", "--no-resolv", "--no-hosts", "--local=/#/", f"--addn-hosts={_HOSTS}"]
    with running("dnsmasq", "--keep-in-foreground", "--pid-file=/run/dnsmasq.pid", *options) as name_server:
        wait_until("the name server runs", Path("/run/dnsmasq.pid").exists)
        yield Network(name_server)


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
