"""Databases without a server: the program `tenure` runs as a child and serves this process alone."""

import _socket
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
from collections.abc import Iterator, Mapping, Sequence

from tenure import _problems, _process
from tenure._settings import Settings, this_process
from tenure._signals import raise_if_from_handler
from tenure._sync import Latch, start_thread
from tenure._url import Server, redacted
from tenure.errors import SettingsError, TenureError, UnavailableError

log = logging.getLogger("tenure")

# How long the program may take to open its database. It gives up earlier if the database does not respond.
START_MAX = 60.0
# Longest path of a Unix socket on every system.
SOCKET_PATH_BYTES_MAX = 103
# Exit statuses of `tenure serve`.
_EXIT_SETTINGS, _EXIT_IN_USE = 64, 66
# Variables by which a service manager and the process that it has started find each other.
_OF_SERVICE_MANAGER = ("CREDENTIALS_DIRECTORY", "NOTIFY_SOCKET", "WATCHDOG_PID", "WATCHDOG_USEC")

# This imports a module, which a worker may no longer read after it has dropped root.
sysconfig.get_config_vars()


class Program:
    """The program `tenure` over one database, on a private Unix socket. It is started when it is needed, and again if
    it has ended. Processes that are forked from this one use it, too, and it ends after the last of them.

    A child has its own copy of this object, so nothing that it does here affects other processes.
    """

    def __init__(self, url: str) -> None:
        self._url, self._key = url, secrets.token_urlsafe(32)
        # A relative path in the URL stays valid if this process changes its directory.
        self._directory = _working_directory()
        # The latest run, by its number. Of the threads that replace it at once, one adds the next number.
        self._runs: dict[int, _Run | None] = {0: None}
        self._is_closed = False
        self.server = Server(redacted(url), host="localhost", program=self.find_socket)

    def settings(self) -> Settings:
        """Its key."""
        return Settings(api_key=self._key)

    def find_socket(self, unused: str | None) -> Latch[str]:
        """The path of its socket, once it listens there. `unused`: a path where it does not listen any more."""
        if not (hasattr(socket, "AF_UNIX") and hasattr(os, "getuid") and hasattr(signal, "pthread_sigmask")):
            raise SettingsError(
                f"{redacted(self._url)} needs the program tenure, which does not run on Windows:"
                " start a server in WSL or in a container, and use its http:// URL"
            )
        number, run = self._latest()
        if not self._is_closed and (run is None or not run.is_usable(unused)):
            new = _Run(self._url, self._key, self._directory, run.end() if run else None)
            self._runs.setdefault(number + 1, new)
            self._runs.pop(number, None)
            _, run = self._latest()
        # After the run was added, because `close` may have missed it.
        if self._is_closed or run is None:
            raise _problems.closed()
        run.start_thread()
        return run.socket

    def close(self) -> Latch[None]:
        """Ends its use by this process, without blocking. The latch is done when the program has ended, or at once if
        other processes keep it running."""
        self._is_closed = True
        _, run = self._latest()
        if run:
            return run.end()
        done: Latch[None] = Latch()
        done.set(None)
        return done

    @property
    def pid(self) -> int | None:
        """The process ID of its latest run."""
        _, run = self._latest()
        return run.process.pid if run and run.process else None

    def _latest(self) -> "tuple[int, _Run | None]":
        return max(self._runs.copy().items())


class _Watch:
    """The thread that one process has for a run."""

    def __init__(self) -> None:
        self.is_started = False
        self.over: Latch[None] = Latch()
        """Done when this process has nothing more to wait for."""
        self._claims: list[object] = []

    def claim(self, claimant: object) -> bool:
        """Whether this is the first claimant: a thread, or `None` for the decision to have none."""
        self._claims.append(claimant)
        return self._claims[0] is claimant


class _Run:
    """One run of the program. A thread starts it, so that no signal handler interrupts that."""

    def __init__(self, url: str, key: str, directory: str | None, previous: Latch[None] | None) -> None:
        self.socket: Latch[str] = Latch()
        """Its path, once the program listens there."""
        self.process: subprocess.Popen[bytes] | None = None
        self._url, self._key, self._directory, self._previous = url, key, directory, previous
        self._parent = _process.current()
        self._watches = _process.PerProcess(_Watch)
        self._is_ending = False
        # The end of its input that forks inherit, and the program's end.
        self._input: tuple[_socket.socket, _socket.socket] | None = None

    def is_usable(self, unused: str | None) -> bool:
        """Whether it serves, or may still begin to."""
        if not self.socket.is_done():
            # Only its parent learns when it serves.
            return self._parent is _process.current()
        return not self.socket.has_failed() and self.socket.result() != unused

    def start_thread(self) -> None:
        """Starts the program in its parent. In each process, reads what it prints: it stops when a buffer is full."""
        watch = self._watches.get()
        if watch.is_started:
            return
        try:
            start_thread("tenure-program", lambda: self._work(watch))
        except RuntimeError as error:
            raise_if_from_handler(error)
            raise UnavailableError(f"cannot start a thread for the program tenure: {error}") from None
        watch.is_started = True

    def end(self) -> Latch[None]:
        """Closes its input in this process."""
        self._is_ending = True
        watch = self._watches.get()
        self._disown()
        if watch.claim(None):
            self.socket.fail(_problems.closed())
            watch.over.set(None)
        if self._input:
            self._input[0].close()
            if _has_writers(self._input[1]):
                watch.over.set(None)
            if watch.over.is_done():
                self._input[1].close()
        return watch.over

    def _disown(self) -> None:
        if self.process and self._parent is not _process.current():
            # Only its parent can wait for it. This prevents a warning.
            self.process.returncode = 0

    def _work(self, watch: _Watch) -> None:
        if not watch.claim(object()):
            return
        try:
            if self._parent is _process.current():
                self._run()
            else:
                self._disown()
                self._log_messages()
        except Exception as error:
            is_ours = isinstance(error, TenureError)
            self.socket.fail(error if is_ours else UnavailableError(f"cannot start the program tenure: {error}"))
        finally:
            for end in self._input or ():
                end.close()
            watch.over.set(None)

    def _run(self) -> None:
        if self._previous:
            # It may still have the directory of its data.
            self._previous.wait(START_MAX)
        if self._is_ending:
            raise _problems.closed()
        path = _new_socket_path()
        process = self.process = self._spawn(path)
        if self._is_ending:
            self.end()
        self._wait_until_it_serves(process, path)
        self._log_messages()
        status = process.wait()
        # It could not do that itself if it was killed.
        with contextlib.suppress(OSError):
            os.unlink(path)
        # A request can find that it was killed, and replace it, before this thread does.
        if (status < 0 or not self._is_ending) and not self.socket.has_failed():
            log.warning("the program tenure has ended with status %d: locks may be lost", status)

    def _spawn(self, path: str) -> "subprocess.Popen[bytes]":
        command, environment = _command(self._url, path), _environment(self._url, self._key)
        # The program needs an input that blocks, which the sockets of gevent and eventlet do not.
        ours, its = _socket.socketpair()
        its.setblocking(True)
        # Sockets, because gevent and eventlet wait for them without stopping other greenlets.
        self._output, output = socket.socketpair()
        self._messages, messages = socket.socketpair()
        self._messages.settimeout(None)
        try:
            with output, messages, _signals_blocked():
                return subprocess.Popen(
                    command,
                    # A process that has dropped root can be in a directory that it may not enter again.
                    cwd=None if self._directory == _working_directory() else self._directory,
                    env=environment,
                    # The program ends with its input: when this process and all that were forked from it are gone.
                    stdin=its.fileno(),
                    stdout=output.fileno(),
                    stderr=messages.fileno(),
                    start_new_session=True,
                )
        except OSError as error:
            self._output.close()
            self._messages.close()
            raise UnavailableError(f"cannot start {command[0]}: {error.strerror}", is_final=True) from None
        finally:
            self._input = ours, its

    def _log_messages(self) -> None:
        with self._output, self._messages, self._messages.makefile(errors="replace") as lines:
            for line in lines:
                log.log(_level(line), "%s", line.strip())

    def _wait_until_it_serves(self, process: "subprocess.Popen[bytes]", path: str) -> None:
        self._output.settimeout(START_MAX)
        with contextlib.suppress(OSError), self._output.makefile(errors="replace") as lines:
            for line in lines:
                if " serving at " in line:
                    self.socket.set(path)
                    return
            self._messages.settimeout(START_MAX)
            with self._messages.makefile(errors="replace") as messages:
                said = [line.strip() for line in messages]
            self.socket.fail(_start_error(self._url, process.wait(), said))
            return
        process.kill()
        self.socket.fail(
            UnavailableError(
                f"{redacted(self._url)} was not opened within {START_MAX:g} s: check that the database responds"
            )
        )


def _working_directory() -> str | None:
    try:
        return os.getcwd()
    except OSError as error:
        raise_if_from_handler(error)
        return None


def _has_writers(input_end: _socket.socket) -> bool:
    """Whether any process still has the other end. This also finds those that were forked without a hook."""
    try:
        input_end.recv(1, socket.MSG_DONTWAIT)
    except OSError as error:
        raise_if_from_handler(error)
        return isinstance(error, BlockingIOError)
    return False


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
    text += ": install it with `cargo install --locked --path crates/cli` in a checkout of Tenure"
    text += ", or from a wheel (docs/operate/install.md), or set TENURE_BIN to its path"
    text += f"; if it is installed, {this_process()} must be allowed to run it"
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
        directory = os.path.join(parent, f"tenure-{os.geteuid()}")
        path = os.path.join(directory, f"{secrets.token_hex(8)}.sock")
        if len(os.fsencode(path)) <= SOCKET_PATH_BYTES_MAX and _is_private(directory):
            return path
    raise UnavailableError(
        f"cannot create a private directory for a Unix socket in any of {', '.join(parents)}:"
        " set TMPDIR to a writable directory with a short path",
        is_final=True,
    )


def _is_private(directory: str) -> bool:
    """Whether only this user can enter a directory, which is created if it is missing."""
    try:
        with contextlib.suppress(FileExistsError):
            os.mkdir(directory, 0o700)
        found = os.lstat(directory)
    except OSError:
        return False
    return stat.S_ISDIR(found.st_mode) and found.st_uid == os.geteuid() and not found.st_mode & 0o077
