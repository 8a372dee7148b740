"""Opens a session when it is needed, and keeps it alive until it is closed.

A session has three threads. One sends keep-alives and releases, one receives events, and a timer reports losses. The
timer never waits for the network, so it is on time while a server is silent.
"""

import contextlib
import copy
import logging
import secrets
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any
from urllib.parse import quote

from tenure import _process, _retry, _runs, _self_wait
from tenure._clock import now
from tenure._events import EventReader
from tenure._exit import CLOSE_MAX
from tenure._http import Request
from tenure._io import run
from tenure._lease import Cause
from tenure._route import HEDGE_DELAY
from tenure._session import Session
from tenure._sync import Latch, start_thread
from tenure._ticket import Ticket
from tenure._transport import ANSWER_MAX, Transport, encode
from tenure.errors import RequestError, TenureError, UnavailableError

log = logging.getLogger("tenure")

# Longest delay before the next attempt if a release has failed.
RELEASE_DELAY_MAX = 0.5
# How long a new session waits for its stream of events. A proxy may hold that back.
STREAM_WAIT_MAX = 0.5
# Rejections of a release that leave the lock held.
_TEMPORARY = ("limit", "unauthenticated")

# The sessions of all clients of this process, with the URL of each.
_sessions = _process.PerProcess(dict[Session, str])


class _Opening:
    """The life of one session, or a failed attempt to open one."""

    def __init__(self) -> None:
        self.session: Latch[Session] = Latch()
        self.is_over: Latch[None] = Latch()
        self.has_thread = False
        self.claims: list[object] = []
        """Of the threads that were started for it. The first one runs it."""
        self.successors: list[_Opening] = []
        """The first one counts."""

    def has_ended(self) -> bool:
        return self.session.is_done() and (self.session.has_failed() or self.session.result().end.is_done())


class Keeper:
    """The sessions of one client in one process, one after the other."""

    def __init__(self, transport: Transport, url: str, ttl: float, note: str) -> None:
        self._transport, self._url, self._ttl, self._note = transport, url, ttl, note
        self._opening = _Opening()
        self._last: Session | None = None
        self.is_closed = False

    def open_session(self) -> Session | None:
        """The session, if there is no need to wait for it."""
        session = self._last
        return None if session is None or self.is_closed or session.end.is_done() else session

    def session(self) -> Latch[Session]:
        """The session, once it is open."""
        if self.is_closed:
            raise closed()
        opening = self._opening
        while opening.has_ended():
            opening.successors.append(_Opening())
            opening = self._opening = opening.successors[0]
        if not opening.has_thread:
            try:
                start_thread("tenure", partial(self._run, opening))
            except RuntimeError as error:
                raise UnavailableError(f"no thread for the session: {error}", is_final=True) from None
            opening.has_thread = True
        return opening.session

    def close(self) -> Latch[None]:
        """Ends the session, which frees everything in it. The latch is done when the server has answered."""
        self.is_closed = True
        opening = self._latest()
        if opening.session.is_done() and not opening.session.has_failed():
            opening.session.result().finish(Cause("closed"))
        elif not (opening.has_thread or opening.claims):
            opening.is_over.set(None)
        opening.is_over.listen(self._transport.close)
        return opening.is_over

    def prepare_exit(self, is_in_use: Callable[[Ticket], bool]) -> None:
        """The program ends, so it loses no lock. What other threads still use stays held until they have stopped."""
        opening = self._latest()
        if opening.session.is_done() and not opening.has_ended():
            session = opening.session.result()
            for ticket in list(session.tickets):
                for entry in list(ticket.entries):
                    entry.silence()
                if ticket.lease and ticket.valid_for() and is_in_use(ticket):
                    ticket.is_handed_over = ticket.outlasts_session = True

    def _latest(self) -> _Opening:
        opening = self._opening
        while opening.successors:
            opening = opening.successors[0]
        return opening

    def _run(self, opening: _Opening) -> None:
        opening.claims.append(claim := object())
        if opening.claims[0] is not claim:
            return
        try:
            if session := self._open(opening):
                _supervise(self._keep, session)
        finally:
            opening.is_over.set(None)

    def _open(self, opening: _Opening) -> Session | None:
        try:
            session = self._request_session()
            start_thread("tenure-timer", partial(_supervise, self._watch_clock, session))
        except BaseException as error:
            # The traceback of this error will refer to the client, which could then never be collected.
            opening.successors.append(_Opening())
            self._opening = opening.successors[0]
            opening.session.fail(copy.copy(error) if isinstance(error, TenureError) else error)
            return None
        # The first grant waits for the stream, so that no event is missed. Keep-alives only repeat events later.
        has_tried: Latch[None] = Latch()
        with contextlib.suppress(RuntimeError):
            start_thread("tenure-events", partial(self._listen, session, has_tried))
            has_tried.wait(min(STREAM_WAIT_MAX, session.ttl / 6))
        has_tried.set(None)
        self._last = session
        opening.session.set(session)
        if self.is_closed:
            session.finish(Cause("closed"))
        return session

    def _request_session(self) -> Session:
        try:
            return self._request_session_once()
        except RequestError as error:
            if error.code != "request_finished":
                raise
        # An attempt without a response has opened one, which has expired since.
        return self._request_session_once()

    def _request_session_once(self) -> Session:
        sent, data = now(), encode({"ttl": self._ttl, "note": self._note, "request_id": secrets.token_hex(16)})
        request = Request("POST", "/v1/sessions", data, hedge_delay=HEDGE_DELAY)
        return Session(run(self._transport.call(request)).json(), sent)

    def _keep(self, session: Session) -> None:
        """Sends keep-alives and releases until the session ends."""
        due, failures = session.next_renewal(now()), 0
        while not session.is_over():
            if session.is_due or now() >= due:
                session.is_due = False
                sent = now()
                try:
                    run(session.keep_alive(partial(self._transport.send_now, timeout=_timeout(session))))
                    due, failures = session.next_renewal(sent), 0
                except TenureError as error:
                    failures += 1
                    due = session.next_attempt(now(), failures, getattr(error, "retry_after", 0.0), _retry.jitter())
                    log.info("the session was not renewed: %s", error)
            if self._send_releases(session, due):
                session.keeper_wakeup.wait(due - now())
            else:
                session.end.wait(min(_retry.spread(RELEASE_DELAY_MAX, _retry.jitter()), due - now()))
        if session.process is not _process.current():
            return
        if session.end.result().reason == "closed":
            self._end(session)
        for ticket in list(session.tickets):
            session.forget(ticket)

    def _send_releases(self, session: Session, until: float) -> bool:
        """Releases what callers have given up. False: one has failed.

        Thousands of tasks can be cancelled at once, which must not delay the next keep-alive.
        """
        # After `close`, a release could overtake the outcome of its run.
        while (ticket := session.next_release()) and not (self.is_closed or session.is_over()) and now() < until:
            try:
                self._post(*ticket.release_request(), _timeout(session))
            except TenureError as error:
                if not isinstance(error, RequestError) or error.code in _TEMPORARY:
                    return False
            session.forget(ticket)
        return True

    def _end(self, session: Session) -> None:
        until = now() + CLOSE_MAX / 2
        self._record_open_runs(session, until)
        for called in list(session.closing_callbacks):
            called.wait(until - now())
        # If a step fails, the locks expire with the session.
        with contextlib.suppress(TenureError):
            for ticket in list(session.tickets):
                # After a hand-over, the server would no longer show the lock as that of a job.
                if ticket.outlasts_session and ticket.reserved_until < now() + 2 * CLOSE_MAX:
                    self._outlast(ticket)
            self._post(f"/v1/sessions/{session.id}/end", {"session": session.secret}, CLOSE_MAX)

    def _record_open_runs(self, session: Session, until: float) -> None:
        """After the end of the session, the server would show them as finished."""
        for ticket in list(session.tickets):
            if (outcome := ticket.outcome) and ticket.lease and (left := until - now()) > 0:
                with contextlib.suppress(TenureError):
                    self._post("/v1/renew", _runs.renewal(ticket, outcome), left)

    def _outlast(self, ticket: Ticket) -> None:
        """Moves a grant out of the session, for as long as the program waits for the end of that."""
        body = {"lease": ticket.lease, "ttl": CLOSE_MAX, "request_id": secrets.token_hex(16)}
        try:
            self._post(f"/v1/locks/{quote(ticket.names[0], safe='')}/hand_over", body, CLOSE_MAX)
        except RequestError as error:
            # Its thread has released it meanwhile.
            if error.code != "lost":
                raise

    def _post(self, path: str, body: Mapping[str, Any], timeout: float) -> None:
        # In time for two silent servers.
        delay = min(timeout / 4, HEDGE_DELAY)
        run(self._transport.send_now(Request("POST", path, encode(body), hedge_delay=delay), timeout))

    def _watch_clock(self, session: Session) -> None:
        sessions = _sessions.get()
        sessions[session] = self._url
        while not session.is_over():
            pause = session.check()
            if not all(ticket.tokens for ticket in list(session.tickets)):
                peers = [other for other, url in sessions.copy().items() if url == self._url]
                _self_wait.warn((ticket for other in peers for ticket in list(other.tickets)), now())
            session.timer_wakeup.wait(pause)
        del sessions[session]

    def _listen(self, session: Session, has_tried: Latch[None]) -> None:
        """Receives losses and recalls at once."""
        failures = 0
        while not session.is_over():
            with contextlib.suppress(TenureError, ValueError, KeyError), self._open_events(session) as events:
                if has_tried.is_done():
                    _renew_now(session)
                has_tried.set(None)
                failures = 0
                while event := run(events.next()):
                    _record(session, event.name, event.json() if event.data else {})
            has_tried.set(None)
            failures += 1
            session.end.wait(_retry.delay(failures, 0.0, _retry.jitter()))
            # A server that stops: the next keep-alive moves the session to another one.
            _renew_now(session)

    @contextlib.contextmanager
    def _open_events(self, session: Session) -> Iterator[EventReader]:
        """The stream ends when the client moves to another server or connection."""
        is_left = self._transport.route.choice.is_left
        events = run(self._transport.open(f"/v1/sessions/{session.id}/events", {"Tenure-Session": session.secret}))
        try:
            is_left.listen(events.close)
            yield events
        finally:
            is_left.unlisten(events.close)
            events.close()


def closed() -> UnavailableError:
    """The error for a call that needs the session of a closed client."""
    return UnavailableError("the client was closed", is_final=True)


def _supervise(work: Callable[[Session], None], session: Session) -> None:
    """A session cannot go on without one of its threads."""
    try:
        work(session)
    except Exception:
        log.exception("a thread of the session has failed")
        session.finish(Cause("unknown"))


def _timeout(session: Session) -> float:
    return min(session.ttl / 3, ANSWER_MAX)


def _renew_now(session: Session) -> None:
    session.is_due = True
    session.keeper_wakeup.set()


def _record(session: Session, name: str, data: Mapping[str, Any]) -> None:
    if name == "lost":
        session.record([data], [], now())
    elif name == "recalled":
        session.record([], [data], now())
    elif name == "ended":
        session.finish(Cause.of(data))
