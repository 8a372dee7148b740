"""Databases without a server: the program `tenure` runs as a child and serves this process alone."""

import contextlib
import logging
import os
import secrets
import shutil
import signal
import socket
import stat
import subprocess
import sysconfig
import tempfile
import threading
from collections.abc import Iterator, Mapping, Sequence

from tenure._settings import Settings, SettingsError
from tenure._sync import Latch, start_thread
from tenure._url import Server, redacted
from tenure.errors import TenureError, UnavailableError

log = logging.getLogger("tenure")

# How long the program may take to open its database. It gives up earlier if the database does not respond.
START_MAX = 60.0
# Longest path of a Unix socket on every system.
SOCKET_PATH_BYTES_MAX = 103
# Exit statuses of `tenure serve`.
_EXIT_SETTINGS, _EXIT_IN_USE = 64, 66
# Variables by which a service manager and the process that it has started find each other.
_OF_SERVICE_MANAGER = ("CREDENTIALS_DIRECTORY", "NOTIFY_SOCKET", "WATCHDOG_PID", "WATCHDOG_USEC")


class Program:
    """The program `tenure` over one database, on a private Unix socket. It is started when it is needed, and again if
    it has ended. Processes that are forked from this one use it, too, and it ends after the last of them."""

    def __init__(self, url: str) -> None:
        self._url, self._key = url, secrets.token_urlsafe(32)
        self._directory: str | None = None
        with contextlib.suppress(OSError):
            # A relative path in the URL stays valid if this process changes its directory.
            self._directory = os.getcwd()
        self._child: _Child | None = None
        self._has_forks = self._is_closed = False
        self._lock = threading.Lock()
        self.server = Server(redacted(url), host="localhost", program=self.find_socket)

    def settings(self) -> Settings:
        """Its key."""
        return Settings(api_key=self._key)

    def find_socket(self, unused: str | None) -> Latch[str]:
        """The path of its socket, once it listens there. `unused`: a path where it does not listen any more."""
        with self._lock:
            if self._is_closed:
                raise UnavailableError("the client was closed", is_final=True)
            child = self._child
            if child is None or child.has_failed() or child.path == unused:
                if child:
                    # It may still have the directory of its data.
                    child.end(START_MAX)
                self._child = child = _Child(self._url, self._key, self._directory)
            child.watch()
            return child.socket

    def forked(self) -> None:
        """Continues with it in a process that was forked from the one that has started it."""
        self._lock = threading.Lock()
        if self._child and not self._child.is_inherited():
            self._child = None

    def forked_another(self) -> None:
        """Records that other processes may use it."""
        self._has_forks = True

    def close(self) -> Latch[None]:
        """Lets it end. The latch is done when there is nothing more to wait for."""
        child, self._child, self._is_closed = self._child, None, True
        return start_thread("tenure-program", lambda: child.end(0.0 if self._has_forks else 2.0) if child else None)


class _Child:
    """One run of the program."""

    def __init__(self, url: str, key: str, directory: str | None) -> None:
        self.path = _new_socket_path()
        self.socket: Latch[str] = Latch()
        """Its path, once the program listens there."""
        self._url = url
        self._is_ours, self._is_ending = True, False
        self._thread: threading.Thread | None = None
        command, environment = _command(url, self.path), _environment(url, key)
        # Sockets, because gevent and eventlet wait for them without stopping other greenlets.
        self._output, output = socket.socketpair()
        self._messages, messages = socket.socketpair()
        try:
            with output, messages, _signals_blocked():
                self._process = subprocess.Popen(
                    command,
                    cwd=directory,
                    env=environment,
                    # The program ends with its input: when this process and all that were forked from it are gone.
                    stdin=subprocess.PIPE,
                    stdout=output.fileno(),
                    stderr=messages.fileno(),
                    start_new_session=True,
                )
        except OSError as error:
            self._output.close()
            self._messages.close()
            raise UnavailableError(f"cannot start {command[0]}: {error.strerror}", is_final=True) from None

    def has_failed(self) -> bool:
        """Whether it has ended before it served."""
        return self.socket.has_failed()

    def is_inherited(self) -> bool:
        """Takes it over in a forked process. False: it is of no use there, because it was still starting."""
        self._is_ours, self._thread = False, None
        # Only its parent can wait for it. This prevents a warning.
        self._process.returncode = 0
        if self.socket.is_done():
            return True
        self.end(0.0)
        return False

    def end(self, timeout: float) -> None:
        """Closes its input, and waits for its end at most `timeout` seconds."""
        self._is_ending = True
        assert self._process.stdin
        with contextlib.suppress(OSError):
            self._process.stdin.close()
        if self._thread and timeout:
            self._thread.join(timeout)

    def watch(self) -> None:
        """Reads what it prints, on a thread. Without that it would stop when a buffer is full."""
        if self._thread is None:
            self._thread = threading.Thread(target=self._watch, name="tenure-program", daemon=True)
            self._thread.start()

    def _watch(self) -> None:
        if not self.socket.is_done():
            self._wait_until_it_serves()
        with self._messages, self._messages.makefile(errors="replace") as lines:
            for line in lines:
                log.log(_level(line), "%s", line.strip())
        self._output.close()
        if self._is_ours:
            status = self._process.wait()
            # It could not do that itself if it was killed.
            with contextlib.suppress(OSError):
                os.unlink(self.path)
            # A request can find that it was killed, and replace it, before this thread does.
            if (status < 0 or not self._is_ending) and not self.has_failed():
                log.warning("the program tenure has ended with status %d: locks may be lost", status)

    def _wait_until_it_serves(self) -> None:
        self._output.settimeout(START_MAX)
        with contextlib.suppress(OSError), self._output.makefile(errors="replace") as lines:
            for line in lines:
                if " serving at " in line:
                    self.socket.set(self.path)
                    return
            self._messages.settimeout(START_MAX)
            with self._messages.makefile(errors="replace") as messages:
                said = [line.strip() for line in messages]
            self.socket.fail(_start_error(self._url, self._process.wait(), said))
            return
        self._process.kill()
        self.socket.fail(UnavailableError(f"{redacted(self._url)} was not opened within {START_MAX:g} s"))


def _level(line: str) -> int:
    """The level of a line in the log of the program. Anything else is a message for people."""
    levels = {"error": logging.ERROR, "info": logging.INFO, "debug": logging.DEBUG}
    return next((level for name, level in levels.items() if f'"level":"{name}"' in line), logging.WARNING)


def _start_error(url: str, status: int, said: Sequence[str]) -> TenureError:
    """The error for a program that has ended before it served."""
    # Its last message is the reason.
    text = said[-1].removeprefix("tenure: ").removeprefix("the variable TENURE_STORE: ") if said else ""
    text = text or f"the program tenure has ended with status {status}"
    if status == _EXIT_SETTINGS:
        return SettingsError(text)
    # A server comes back, a missing directory does not.
    may_recover = status == _EXIT_IN_USE or ("://" in url and text.startswith("cannot reach"))
    return UnavailableError(text, is_final=not may_recover)


def find_program(url: str) -> str:
    """The program that `TENURE_BIN` names; or `tenure` beside this Python, or in `PATH`."""
    named = os.environ.get("TENURE_BIN")
    if named:
        found = shutil.which(named)
    else:
        found = shutil.which("tenure", path=sysconfig.get_path("scripts")) or shutil.which("tenure")
    if found:
        return os.path.abspath(found)
    text = f"{redacted(url)} needs the program tenure, which "
    text += f"is not at TENURE_BIN={named}" if named else "is not in PATH"
    # Its package is not published, so the message names none for pip.
    text += ": install it with `cargo install --locked --git URL tenure-cli` or from a wheel (docs/install.md)"
    text += ", or set TENURE_BIN to its path"
    raise UnavailableError(text, is_final=True)


def _command(url: str, path: str) -> list[str]:
    command = [find_program(url), "serve", "--exit-with-stdin", "--log-level", "warn"]
    command += ["--config", os.devnull, "--listen", f"unix:{path}"]
    return [*command, "--data", url[5:].removeprefix("//")] if url.startswith("file:") else command


def _environment(url: str, key: str) -> Mapping[str, str]:
    """The variables of this process, without those for other servers. It also has what `ps` must not show."""
    kept = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith("TENURE_") and name not in _OF_SERVICE_MANAGER
    }
    store = {} if url.startswith("file:") else {"TENURE_STORE": url}
    return {**kept, **store, "TENURE_API_KEY": key}


@contextlib.contextmanager
def _signals_blocked() -> Iterator[None]:
    """A program that is started here ignores the signals that stop a process. Ctrl-C and service managers send them to
    this process and its children, and this one still needs its locks while it stops."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGHUP, signal.SIGINT, signal.SIGTERM})
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _new_socket_path() -> str:
    """A path for a socket, in a directory that only this user can enter."""
    parents = ["/tmp", "/var/tmp", os.environ.get("XDG_RUNTIME_DIR", "/run")]
    with contextlib.suppress(OSError):
        parents.insert(0, tempfile.gettempdir())
    for parent in parents:
        directory = os.path.join(parent, f"tenure-{os.getuid()}")
        path = os.path.join(directory, f"{secrets.token_hex(8)}.sock")
        if len(os.fsencode(path)) <= SOCKET_PATH_BYTES_MAX and _is_private(directory):
            return path
    raise UnavailableError(f"no directory for a socket: tried {', '.join(parents)}", is_final=True)


def _is_private(directory: str) -> bool:
    """Whether only this user can enter a directory, which is created if it is missing."""
    try:
        with contextlib.suppress(FileExistsError):
            os.mkdir(directory, 0o700)
        found = os.lstat(directory)
    except OSError:
        return False
    return stat.S_ISDIR(found.st_mode) and found.st_uid == os.getuid() and not found.st_mode & 0o077
