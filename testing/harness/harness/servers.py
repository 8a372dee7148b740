"""Servers of Tenure."""

import os
import re
import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path

from harness.processes import HOST, Cleanup, Daemon, reserve_port

ROOT = Path(__file__).resolve().parents[3]
_PROGRAM = os.environ.get("TENURE_BIN") or shutil.which(str(ROOT / "target/debug/tenure")) or "tenure"
PROGRAM = os.path.abspath(shutil.which(_PROGRAM) or _PROGRAM)
KEY = "a-key-for-tests-only"
PEER_SECRET = "of all nodes of a test, and only of them"


def environment(settings: Mapping[str, str]) -> dict[str, str]:
    """The variables for a program: those of this process, with no other settings of Tenure than these."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("TENURE_")}
    # Many images set this. Each client in Python would then compile its library again.
    inherited.pop("PYTHONDONTWRITEBYTECODE", None)
    key = {} if "TENURE_API_KEY_FILE" in settings else {"TENURE_API_KEY": KEY}
    return {**inherited, **key, **settings}


class Server(Daemon):
    """`tenure serve`, with the key `KEY`. Without `--data` or `--store`, it has new data in its directory."""

    banner = r"serving at (\S+)\s"

    def __init__(self, cleanup: Cleanup, directory: Path, *arguments: str, program: str | Path = PROGRAM) -> None:
        assert os.path.exists(program), f"{program} is missing: run `cargo build`, or set TENURE_BIN"
        super().__init__(cleanup, directory)
        self.program, self.arguments = program, list(arguments)
        self.variables = environment({"TENURE_CONFIG": os.devnull, "TENURE_PEER_SECRET": PEER_SECRET})
        self.peer_port = reserve_port(cleanup)
        self.url = f"http://{HOST}:{self.port}"
        """After `start`, the first one in its banner, which differs with TLS or `--listen`."""

    def command(self) -> list[str | Path]:
        has_storage = any(argument.startswith(("--data", "--store")) for argument in self.arguments)
        storage = [] if has_storage else [f"--data={self.directory}/data-{self.port}"]
        return [self.program, "serve", *storage, *self.arguments, f"--listen={HOST}:{self.port}"]

    def wait_for_banner(self) -> re.Match[str]:
        banner = super().wait_for_banner()
        self.url = banner[1]
        return banner


def spawn_cluster(nodes: Sequence[Server], relay_ports: Sequence[int] = ()) -> None:
    """Starts the nodes 1, 2 and so on, and does not wait. They call each other directly, or through these relays."""
    ports = relay_ports or [node.peer_port for node in nodes]
    peers = ",".join(f"{number}={HOST}:{port}" for number, port in enumerate(ports, 1))
    for number, node in enumerate(nodes, 1):
        if len(nodes) > 1:
            node.arguments += [f"--node-id={number}", f"--peer-listen={HOST}:{node.peer_port}", f"--peers={peers}"]
        node.spawn()
