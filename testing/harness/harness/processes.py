"""Free ports, and processes that end with their test."""

import re
import socket
import subprocess
import threading
from collections.abc import Sequence
from contextlib import AsyncExitStack, ExitStack
from pathlib import Path
from signal import SIGKILL, Signals

from harness.waiting import SOON, eventually

HOST = "127.0.0.1"

Cleanup = ExitStack | AsyncExitStack


def reserve_port(cleanup: Cleanup) -> int:
    """A socket that is bound and does not listen keeps other processes from the port, but lets a server listen."""
    reservation = cleanup.enter_context(socket.socket())
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind((HOST, 0))
    return int(reservation.getsockname()[1])


def end_with_parent(command: Sequence[str | Path], signal: Signals = SIGKILL) -> list[str | Path]:
    """The same command, whose process gets a signal when this process ends, even if this one is killed."""
    assert threading.current_thread() is threading.main_thread(), "Linux sends the signal at the end of the thread"
    return ["setpriv", f"--pdeathsig={signal.name}", "--", *command]


class Daemon:
    """A server of any kind, in a process of its own. It keeps its port while it is stopped."""

    banner: str
    """A pattern for what it prints when it accepts clients."""
    end_signal = SIGKILL
    user: str | None = None
    variables: dict[str, str] | None = None

    def __init__(self, cleanup: Cleanup, directory: Path) -> None:
        self.cleanup, self.directory, self.port = cleanup, directory, reserve_port(cleanup)
        self.log = directory / f"server-{self.port}.log"

    def command(self) -> list[str | Path]:
        raise NotImplementedError

    def start(self) -> None:
        """Also after `stop`, with the same data."""
        self.spawn()
        self.wait_for_banner()

    def spawn(self) -> None:
        """Starts it, and does not wait."""
        with self.log.open("ab") as output:
            self._earlier_log_bytes = output.tell()
            self.process = subprocess.Popen(
                end_with_parent(self.command(), self.end_signal),
                cwd=self.directory,
                env=self.variables,
                user=self.user,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        self.cleanup.callback(self.stop)

    def wait_for_banner(self) -> re.Match[str]:
        def find() -> re.Match[str] | None:
            assert self.process.poll() is None, self.log.read_text()
            return re.search(self.banner, self.log.read_bytes()[self._earlier_log_bytes :].decode(errors="replace"))

        return eventually(find)

    def stop(self) -> None:
        self.process.send_signal(self.end_signal)
        self.process.wait(SOON)
