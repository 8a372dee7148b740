"""What all objects of one client share: its settings, and in each process its connections and its session."""

import contextlib
import getpass
import itertools
import logging
import math
import os
import secrets
import socket
import ssl
import sys
import threading
import weakref
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, TypeVar
from urllib.parse import quote

from tenure import _arguments, _closing, _exit, _process, _retry, _settings, _transport, _url
from tenure._clock import now
from tenure._exit import CLOSE_MAX
from tenure._http import Request, Response
from tenure._io import BlockingIo, result, run
from tenure._keeper import Keeper
from tenure._lease import Cause, grace_for
from tenure._program import Program
from tenure._session import Session
from tenure._settings import Settings
from tenure._sync import Latch
from tenure._ticket import Ticket
from tenure._transport import LoopTransports, Transport, encode
from tenure._ttl_fallback import TtlFallback
from tenure.errors import RequestError, TenureError

T = TypeVar("T")

log = logging.getLogger("tenure")

# How long unreachable servers are tried, unless the caller or the settings say something else.
RETRY_DEFAULT = 10.0
# How often a call begins anew because its session has ended.
NEW_SESSIONS_MAX = 3
# The limit of the server.
LOCK_DELAY_MAX = 60.0

# No body, which is something else than `null`.
NOTHING = object()


@dataclass(frozen=True)
class Options:
    """The arguments of `Tenure`."""

    given: Settings
    tls: ssl.SSLContext | None = field(repr=False)
    session_ttl: float
    note: str | None
    is_async: bool
    grace: float | None = None
    lock_delay: float = 0.0
    ttl_fallback: TtlFallback | None = None

    @classmethod
    def checked(
        cls,
        url: object,
        api_key: object,
        tls: object,
        session_ttl: object,
        note: object,
        retry: object,
        grace: object,
        lock_delay: object,
        is_async: bool,
    ) -> "Options":
        """Raises an error that names a wrong argument."""
        if not isinstance(tls, ssl.SSLContext | None):
            raise TypeError(f"tls must be an ssl.SSLContext, not {type(tls).__name__}: for a CA file, set TENURE_CA")
        given = Settings(
            url=None if url is None else _arguments.string(url, "url") or None,
            # Often the text of a file, with its line end.
            api_key=None if api_key is None else _settings.key_in(_arguments.string(api_key, "api_key"), "api_key"),
            connect_timeout=None if retry is None else _arguments.seconds(retry, "retry", most=float("inf")),
            is_tls_given=tls is not None,
        )
        checked_note = None if note is None else _arguments.line(note, "note")
        ttl = _arguments.ttl(session_ttl, "session_ttl")
        checked_grace = None if grace is None else _arguments.seconds(grace, "grace", most=ttl / 2)
        delay = _arguments.seconds(lock_delay, "lock_delay", most=LOCK_DELAY_MAX)
        return cls(given, tls, ttl, checked_note, is_async, checked_grace, delay)


class ProcessState:
    """The part of a client that belongs to one process. Creating it reads the settings and starts nothing."""

    def __init__(self, options: Options, programs: dict[str, Program]) -> None:
        environment = dict(os.environ)
        settings = _settings.find(options.given, environment)
        url = settings.url or _settings.DEFAULT_URL
        find: Callable[[], Settings] = partial(_settings.find_again, replace(options.given, url=url), environment)
        self.target = target = _url.parse(url)
        servers, self.program = target.servers, None
        if target.database:
            # Started before a fork it serves the children, too.
            self.program = program = programs.setdefault(target.database, Program(target.database))
            find, servers = program.settings, (program.server,)
        retry = RETRY_DEFAULT if settings.connect_timeout is None else settings.connect_timeout
        self.transport = _transport.blocking(servers, find, options.tls, retry)
        self.loops = LoopTransports(self.transport) if options.is_async else None
        self.note = _default_note() if options.note is None else options.note
        self.lock_delay = options.lock_delay
        self.close_deadline = math.inf
        self.has_warned_of_unknown_sessions = False
        self.keeper = Keeper(
            self.transport.over(BlockingIo()),
            url,
            options.session_ttl,
            self.note,
            options.grace,
            self.lock_delay > 0,
            options.ttl_fallback,
        )
        self._url, self._grace = url, options.grace
        self._keepers = {self.keeper: None}
        """Also those of runs, until they are closed and their sessions have ended."""
        self.owner_prefix, self.owners = secrets.token_hex(4), itertools.count(1)
        self.before_close: dict[object, Callable[[], Coroutine[None, None, None]]] = {}
        """What has to be stored before the client closes."""
        _exit.register(self)

    def keeper_for_run(self, planned_ttl: float, chosen_ttl: float | None) -> Keeper:
        """A keeper that closes with the client, unless the caller closes it before."""
        # A start has no lock delay, so the work gets that time to stop as part of its grace.
        grace = grace_for(chosen_ttl or planned_ttl, None) if self._grace is None else self._grace
        grace += self.lock_delay
        ttl = chosen_ttl or max(planned_ttl, 2 * grace)
        keeper = Keeper(self.transport.over(BlockingIo()), self._url, ttl, self.note, grace, False)
        self._keepers[keeper] = None
        keeper.has_closed.listen(partial(self._keepers.pop, keeper, None))
        return keeper

    def live_sessions(self) -> list[Session]:
        """That of the locks, and those of runs."""
        return [session for keeper in list(self._keepers) if (session := keeper.live_session())]

    def store(self) -> None:
        """Stores the positions of consumers."""
        for store in list(self.before_close.values()):
            with contextlib.suppress(TenureError):
                run(store())

    def close(self) -> Latch[None]:
        """Ends the sessions after their work, without blocking. The latch is done when the server has answered."""
        is_closed: Latch[None] = Latch()
        # First, so that no further run begins.
        self.keeper.is_closed = True
        ends = [keeper.close() for keeper in list(self._keepers)]

        def close_connections() -> None:
            if not all(end.is_done() for end in ends):
                return
            self.transport.close()
            if self.loops:
                self.loops.close()
            if self.program:
                self.program.close().listen(partial(is_closed.set, None))
            else:
                is_closed.set(None)

        for end in ends:
            end.listen(close_connections)
        return is_closed

    def close_at_exit(self) -> Callable[[float], object]:
        """See `_exit.Closable`."""
        # Not `sys._current_frames`, which crashes after a fork without hooks.
        others = {thread.ident for thread in threading.enumerate()} - {threading.get_ident()}

        def is_in_use(ticket: Ticket) -> bool:
            return any(entry.scope.runner[0] in others for entry in list(ticket.entries))

        self.close_deadline = math.inf
        self.store()
        for keeper in list(self._keepers):
            keeper.end_at_exit(is_in_use)
        return self.close().wait


class Client:
    """One client. It connects when it is first used, so it can be made while a module is imported."""

    def __init__(self, options: Options) -> None:
        self._options, self.is_async = options, options.is_async
        self.renews_at_grant = False
        """Whether each grant begins with a whole TTL, for one more request. For work that cannot be told to stop."""
        self._states = _process.PerProcess(partial(ProcessState, options, {}))
        self.state = self._states.get
        """The state of this process."""
        # Also if nothing refers to it any more. At the end of the program `_exit` closes it.
        weakref.finalize(self, _close_in_background, self._states).atexit = False

    def __deepcopy__(self, _: object) -> "Client":
        return self

    def __reduce__(self) -> tuple[Any, ...]:
        options, state = self._options, self.state()
        if options.tls:
            raise TypeError("a client with tls= cannot be pickled: set TENURE_CA, TENURE_CERT and TENURE_KEY instead")
        if state.program and str(state.target.database).startswith(("memory:", "file:")):
            # Only one program can have these locks, so the copy connects to ours.
            path = run(result(BlockingIo(), state.program.find_socket(None)))
            url, key = f"unix:{path}?prefix={self.quote(self.prefix)}", state.program.settings().api_key
            options = replace(options, given=replace(options.given, url=url, api_key=key))
        return Client, (options,)

    def with_ttl_fallback(self, fallback: TtlFallback) -> "Client":
        """A new client, for which a `session_ttl` above the key's `max_ttl` is no error."""
        return Client(replace(self._options, ttl_fallback=fallback))

    @property
    def prefix(self) -> str:
        """What the URL puts before every name."""
        return self.state().target.prefix

    @property
    def program(self) -> Program | None:
        """The program `tenure` that it starts for a database."""
        return self.state().program

    def transport(self) -> Transport:
        """The connections of this thread or event loop."""
        state = self.state()
        return state.loops.current() if state.loops else state.transport

    async def session(self, deadline: float = math.inf) -> Session:
        """The session that everything here depends on. After a pause, only the server knows whether it has ended."""
        opening = self.state().keeper.session()
        transport = self.transport()
        if not await transport.io.wait(opening, None if deadline == math.inf else deadline - now()):
            raise transport.route.late_error()
        return opening.result()

    async def confirm(self, session: Session, deadline: float = math.inf) -> None:
        """Renews a session now, or learns that it has ended."""
        await session.keep_alive(self.transport().call, deadline)

    async def in_session(self, call: Callable[[Session], Awaitable[T]]) -> T:
        """Makes a call in the session, and in a new one if the server says that it has ended."""
        for restarts in range(NEW_SESSIONS_MAX):
            session = await self.session()
            try:
                return await call(session)
            except RequestError as error:
                if error.code != "session_ended":
                    raise
                session.finish(Cause.of(error.fields))
            await self.pause_before_restart(session, restarts)
        return await call(await self.session())

    async def pause_before_restart(self, session: Session, restarts: int, deadline: float = math.inf) -> None:
        """For a call that needs a new session or ID, after so many earlier restarts. The first one has no pause."""
        if not restarts:
            return
        state, is_unknown = self.state(), session.end.is_done() and session.end.result().reason == "unknown"
        if is_unknown and not state.has_warned_of_unknown_sessions:
            state.has_warned_of_unknown_sessions = True
            log.warning(
                "the server does not know a session that was just opened:"
                " the URL may lead to several servers that do not share their data;"
                " they must be one cluster or use one database"
            )
        pause = _retry.delay(restarts, 0.0, _retry.jitter())
        # The next attempt needs time, too.
        await self.transport().io.sleep(min(pause, max(deadline - now(), 0.0) / 2))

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
        transport = self.state().transport.over(BlockingIo(), CLOSE_MAX)
        try:
            request = Request(method, path, encode(body), headers, deadline=self.state().close_deadline)
            return await transport.send_now(request, CLOSE_MAX)
        finally:
            transport.close()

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

    def close(self, closer: _closing.Closer, timeout: object) -> None:
        """Waits for running work, and then a moment for the server."""
        seconds = _arguments.wait(timeout, "timeout")
        if state := self._states.existing():
            state.close_deadline = until = math.inf if seconds is None else now() + seconds
            state.store()
            is_closed = state.close()
            if _closing.drain(state.live_sessions(), closer, until):
                is_closed.wait(min(CLOSE_MAX, until - now()))


def _close_in_background(states: "_process.PerProcess[ProcessState]") -> None:
    if state := states.existing():
        state.close()


def new_request_id() -> str:
    """An id by which a repeated request is the same request."""
    return secrets.token_hex(16)


def _default_note() -> str:
    """What others see who wait for the locks of this process."""
    try:
        user = getpass.getuser()
    except (OSError, KeyError, ImportError):
        user = str(os.getuid()) if hasattr(os, "getuid") else "unknown"
    program = os.path.basename(sys.argv[0] if sys.argv else "") or "python"
    return "".join(filter(str.isprintable, f"{user}@{socket.gethostname()}:{os.getpid()} {program}"))[:200]
