"""What all objects of one client share: connections, the session, and the place of its names."""

import atexit
import contextlib
import getpass
import itertools
import os
import secrets
import socket
import ssl
import sys
import threading
import weakref
from collections.abc import Callable, Coroutine, Mapping
from functools import partial
from urllib.parse import quote

from tenure import _settings, _transport, _url
from tenure._http import Request, Response
from tenure._io import BlockingIo, forget_streams, result, run
from tenure._program import Program
from tenure._session import CLOSE_MAX, Keeper, Session
from tenure._settings import Settings
from tenure._transport import LoopTransports, Transport, encode
from tenure.errors import TenureError

# How long unreachable servers are tried, unless the caller or the settings say something else.
RETRY_DEFAULT = 10.0

# No body, which is something else than `null`.
NOTHING = object()

_open_clients: "weakref.WeakSet[Client]" = weakref.WeakSet()


class Client:
    """One client. It connects when it is first used, so it can be made while a module is imported."""

    def __init__(
        self,
        url: str | None,
        api_key: str | None,
        tls: ssl.SSLContext | None,
        session_ttl: float,
        note: str | None,
        retry: float | None,
        is_async: bool,
    ) -> None:
        # Often the text of a file, with its line end.
        api_key = None if api_key is None else _settings.key_in(api_key, "api_key")
        self._given = Settings(url=url, api_key=api_key, connect_timeout=retry)
        self._tls, self._session_ttl, self._note, self.is_async = tls, session_ttl, note, is_async
        self._program: Program | None = None
        self._begin()
        _open_clients.add(self)

    def _begin(self) -> None:
        self._lock = threading.Lock()
        self._default_note: str | None = None
        self._transport: Transport | None = None
        self._loops: LoopTransports | None = None
        self._keeper: Keeper | None = None
        self._owners = itertools.count(1)
        self._owner_prefix = secrets.token_hex(4)
        self.before_close: dict[object, Callable[[], Coroutine[None, None, None]]] = {}
        """What has to be stored before the client closes."""

    def _open(self) -> Transport:
        """Reads the settings and starts what keeps the session."""
        with self._lock:
            if self._transport:
                return self._transport
            settings = _settings.find(self._given)
            target = _url.parse(settings.url or _settings.DEFAULT_URL)
            retry = RETRY_DEFAULT if settings.connect_timeout is None else settings.connect_timeout
            # Without `self`: the threads that keep the session would keep the client, too.
            find: Callable[[], Settings] = partial(_settings.find, self._given)
            servers = target.servers
            if target.database:
                # Started before a fork it serves the children, too.
                self._program = program = self._program or Program(target.database)
                find, servers = program.settings, (program.server,)
            self.prefix = target.prefix
            _close_at_end_of_child()
            transport = _transport.blocking(servers, find, self._tls, retry)
            self._keeper = Keeper(transport.over(BlockingIo()), self._session_ttl, self.note())
            self._loops = LoopTransports(transport) if self.is_async else None
            self._transport = transport
            weakref.finalize(self, _close, 0.0, self._keeper, self._program, transport, self._loops).atexit = False
            return transport

    def transport(self) -> Transport:
        """The connections of this thread or event loop."""
        transport = self._transport or self._open()
        return self._loops.current() if self._loops else transport

    async def session(self) -> Session:
        """The session that everything here depends on."""
        transport = self.transport()
        assert self._keeper
        session = self._keeper.session()
        return session if isinstance(session, Session) else await result(transport.io, session)

    async def call(
        self,
        method: str,
        path: str,
        body: object = NOTHING,
        headers: Mapping[str, str] | None = None,
        is_repeatable: bool = True,
    ) -> Response:
        """Sends a request, and repeats it while no server can be reached."""
        data = None if body is NOTHING else encode(body)
        return await self.transport().call(Request(method, path, data, headers), is_repeatable)

    async def call_at_end(self, method: str, path: str, body: object, headers: Mapping[str, str]) -> Response:
        """Sends a request once, while the client closes. Needs no event loop, also with asyncio."""
        assert self._transport
        transport = self._transport.over(BlockingIo(), CLOSE_MAX)
        try:
            return await transport.send_now(Request(method, path, encode(body), headers), CLOSE_MAX)
        finally:
            transport.close()

    def new_owner(self) -> str:
        """An owner that excludes all others."""
        return f"{self._owner_prefix}-{next(self._owners)}"

    def owner_of(self, task: int) -> str:
        """The owner that stands for a thread or a task, so that the server sees who waits for whom."""
        return f"{self._owner_prefix}-t{task:x}"

    def note(self) -> str:
        """What others see who wait for its locks."""
        if self._note is not None:
            return self._note
        if self._default_note is None:
            try:
                user = getpass.getuser()
            except (OSError, KeyError):
                user = str(os.getuid())
            program = os.path.basename(sys.argv[0] if sys.argv else "") or "python"
            text = f"{user}@{socket.gethostname()}:{os.getpid()} {program}"
            self._default_note = "".join(filter(str.isprintable, text))[:200]
        return self._default_note

    def short(self, name: str) -> str:
        """A name as the caller knows it."""
        return name.removeprefix(self.prefix)

    @staticmethod
    def quote(name: str) -> str:
        """A name as one segment of a path."""
        return quote(name, safe="")

    @staticmethod
    def query(**fields: object) -> str:
        """The query of a URL, from the fields that are set."""
        found = [f"{name}={quote(str(value), safe='')}" for name, value in fields.items() if value is not None]
        return "?" + "&".join(found) if found else ""

    def close(self, timeout: float = CLOSE_MAX) -> None:
        """Gives everything back. Waits a moment for the server."""
        for store in list(self.before_close.values()):
            with contextlib.suppress(TenureError):
                run(store())
        with self._lock:
            open_parts = self._keeper, self._program, self._transport, self._loops
        _close(timeout, *open_parts)

    def forked(self) -> None:
        """Leaves connections and locks to the process that this one was forked from."""
        keeper = self._keeper
        self._begin()
        if keeper:
            keeper.forget()
        if self._program:
            self._program.forked()

    def forked_another(self) -> None:
        """Records that there is another process with this client."""
        if self._program:
            self._program.forked_another()

    def silence(self) -> None:
        """Removes the callbacks of all grants."""
        if self._keeper:
            self._keeper.silence()


def _close(
    timeout: float,
    keeper: Keeper | None,
    program: Program | None,
    transport: Transport | None,
    loops: LoopTransports | None,
) -> None:
    """Closes the parts of a client, which may be gone itself."""
    if keeper:
        keeper.close(timeout)
    if program:
        program.close(timeout)
    if transport:
        transport.close()
    if loops:
        loops.close()


def new_request_id() -> str:
    """An id by which a repeated request is the same request."""
    return secrets.token_hex(16)


def _close_all() -> None:
    clients = list(_open_clients)
    for client in clients:
        # The program gives its locks back, so it has not lost them.
        client.silence()
        client.close(0.0)
    # All of them end meanwhile, so this takes no longer than for one.
    for client in clients:
        client.close()


def _close_at_end_of_child() -> None:
    """Registers the clean-up in a child of `multiprocessing`. Forked ones do not run what `atexit` has."""
    multiprocessing = sys.modules.get("multiprocessing")
    if multiprocessing and multiprocessing.parent_process():
        # The last of all, so that the results are on their way before others can get the locks.
        multiprocessing.util.Finalize(None, _end_child, exitpriority=-1000)


def _end_child() -> None:
    # Other threads may still work under their locks. `multiprocessing` waits for them in the same way, but later.
    threading._shutdown()  # type: ignore[attr-defined]
    _close_all()


def _forked() -> None:
    forget_streams()
    for client in list(_open_clients):
        client.forked()


def _forked_another() -> None:
    for client in list(_open_clients):
        client.forked_another()


atexit.register(_close_all)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forked, after_in_parent=_forked_another)
