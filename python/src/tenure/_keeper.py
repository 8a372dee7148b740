"""Opens a session when it is needed, and keeps it alive until it is closed.

A session has five threads, which start with it. One sends keep-alives and releases, one runs the session's wait, one
sends comparisons, a timer reports losses, and one writes the log. The timer never waits for the network, so it is on
time while a server is silent.
"""

import contextlib
import copy
import logging
import secrets
import time
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any
from urllib.parse import quote

from tenure import _process, _retry, _runs, _self_wait, _session_wait
from tenure._batches import results_of
from tenure._clock import now
from tenure._comparison import Comparisons
from tenure._exit import CLOSE_MAX
from tenure._http import Request
from tenure._io import run
from tenure._lease import Cause
from tenure._outbox import Result
from tenure._problems import closed, is_caused_by_sharing
from tenure._route import HEDGE_DELAY
from tenure._session import Session
from tenure._sync import Latch, start_thread
from tenure._ticket import Ticket
from tenure._transport import ANSWER_MAX, Transport, encode
from tenure._ttl_fallback import TtlFallback
from tenure.errors import RequestError, TenureError, UnavailableError

# Longest delay before the next attempt if a release has failed.
RELEASE_DELAY_MAX = 0.5
# The delay before a thread goes on after an unexpected error, such as `MemoryError`.
RESTART_DELAY = 0.2
# Rejections of a release that leave the lock held.
_TEMPORARY = ("limit", "unauthenticated", "too_large")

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

    def __init__(
        self,
        transport: Transport,
        url: str,
        ttl: float,
        note: str,
        grace: float | None,
        has_lock_delay: bool,
        ttl_fallback: TtlFallback | None = None,
    ) -> None:
        self._grace, self._has_lock_delay, self._ttl_fallback = grace, has_lock_delay, ttl_fallback
        self._transport, self._url, self._ttl, self._note = transport, url, ttl, note
        self._opening = _Opening()
        self._last: Session | None = None
        self.is_closed = False
        self.has_closed: Latch[None] = Latch()
        """Done when `close` has ended the session."""

    def open_session(self) -> Session | None:
        """The session, if there is no need to wait for it."""
        return None if self.is_closed else self.live_session()

    def has_opened(self) -> bool:
        """Whether it has ever had a session."""
        return self._last is not None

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
                raise UnavailableError(f"cannot start a thread that renews locks: {error}", is_final=True) from None
            opening.has_thread = True
        return opening.session

    def live_session(self) -> Session | None:
        """The session, also while it is closing."""
        session = self._last
        return None if session is None or session.end.is_done() else session

    def close(self) -> Latch[None]:
        """Ends the session after its work. The latch is done when the server has answered."""
        self.is_closed = True
        opening = self._latest()
        opening.session.fail(closed())
        if session := self.live_session():
            session.begin_closing()
        elif not (opening.has_thread or opening.claims):
            opening.is_over.set(None)
        opening.is_over.listen(self._transport.close)
        opening.is_over.listen(partial(self.has_closed.set, None))
        return self.has_closed

    def end_at_exit(self, is_in_use: Callable[[Ticket], bool]) -> None:
        """The program ends, so it loses no lock. What other threads still use stays held until they have stopped."""
        self.is_closed = True
        if session := self.live_session():
            for ticket in list(session.tickets):
                for entry in list(ticket.entries):
                    entry.silence()
                if ticket.run and ticket.run.entry:
                    ticket.run.outcome = _runs.CLOSED
                if ticket.lease and ticket not in session.releases and is_in_use(ticket):
                    ticket.is_handed_over = ticket.outlasts_session = True
            session.begin_closing()
            session.finish(Cause("closed"))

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
                self._clean_up(session)
        finally:
            opening.is_over.set(None)

    def _open(self, opening: _Opening) -> Session | None:
        try:
            if self._ttl_fallback:
                session = self._ttl_fallback.open(self._request_session, self._ttl)
            else:
                session = self._request_session(self._ttl)
            self._start_threads(session)
        except BaseException as error:
            # The traceback of this error will refer to the client, which could then never be collected.
            opening.successors.append(_Opening())
            self._opening = opening.successors[0]
            opening.session.fail(copy.copy(error) if isinstance(error, TenureError) else error)
            return None
        self._last = session
        opening.session.set(session)
        if self.is_closed:
            session.begin_closing()
        return session

    def _start_threads(self, session: Session) -> None:
        follow = partial(_session_wait.follow, self._transport.over(self._transport.io))
        try:
            start_thread("tenure-log", session.reporter.run)
            start_thread("tenure-timer", partial(_supervise, self._watch_clock, session))
            start_thread("tenure-wait", partial(_supervise, follow, session))
            start_thread("tenure-compare", partial(self._compare, session))
        except RuntimeError as error:
            session.finish(Cause("unknown"))
            session.reporter.close()
            raise UnavailableError(f"cannot start a thread that renews locks: {error}") from None

    def _request_session(self, ttl: float) -> Session:
        try:
            return self._request_session_once(ttl)
        except RequestError as error:
            if error.code != "request_finished":
                raise
        # An attempt without a response has opened one, which has expired since.
        return self._request_session_once(ttl)

    def _request_session_once(self, ttl: float) -> Session:
        sent, data = now(), encode({"ttl": ttl, "note": self._note, "request_id": secrets.token_hex(16)})
        request = Request("POST", "/v1/sessions", data, hedge_delay=HEDGE_DELAY, expects="session", needs="cursor")
        return Session(run(self._transport.call(request)).json(), sent, self._grace)

    def _keep(self, session: Session) -> None:
        """Sends keep-alives and releases until the session ends."""
        due, failures = session.next_renewal(session.validity.until + session.grace - session.ttl), 0
        while not (session.is_over() or session.is_drained()):
            if not session.is_renewed:
                due = session.validity.until + session.grace
                if now() >= due:
                    session.finish(Cause("expired"))
            elif session.is_due or now() >= due:
                due, failures = self._renew(session, failures)
            if self._send_releases(session, due):
                session.keeper_wakeup.wait(due - now())
            elif not session.is_drained():
                session.end.wait(min(_retry.spread(RELEASE_DELAY_MAX, _retry.jitter()), due - now()))

    def _renew(self, session: Session, failures: int) -> tuple[float, int]:
        """Returns when the next keep-alive is due, and how many have failed in a row."""
        session.is_due, sent, choice = False, now(), self._transport.route.choice
        try:
            if run(session.keep_alive(partial(self._transport.send_now, timeout=_timeout(session)))):
                session.comparison_wakeup.set()
            return session.next_renewal(sent - session.shortfall), 0
        except TenureError as error:
            session.validity.failure = failure = copy.copy(error)
        session.reporter.log(logging.INFO, "cannot renew the session that holds the locks, retrying: %s", failure)
        if not isinstance(failure, RequestError):
            # The session's wait may be connected to the same node.
            self._transport.route.move(choice, choice.index)
        failures += 1
        return session.next_attempt(now(), failures, getattr(failure, "retry_after", 0.0), _retry.jitter()), failures

    def _clean_up(self, session: Session) -> None:
        if session.process is not _process.current():
            return
        session.finish(Cause("closed"))
        if session.end.result().reason == "closed":
            self._end(session)
        for ticket in list(session.tickets):
            if ticket.run:
                fields = session.end.result()._asdict()
                _runs.give_up(
                    ticket, ticket.run, RequestError("the job's session has ended", code="session_ended", fields=fields)
                )
            session.forget(ticket)
        is_written: Latch[None] = Latch()
        session.reporter.call(partial(is_written.set, None))
        session.reporter.close()
        is_written.wait(CLOSE_MAX)

    def _send_releases(self, session: Session, until: float) -> bool:
        """Releases what callers have given up. False: one has failed.

        Thousands of tasks can be cancelled at once, which must not delay the next keep-alive.
        """
        singles_left = refusals = 0
        while not (session.is_drained() or session.is_over()) and now() < until:
            if not (tickets := session.next_releases()):
                break
            timeout = min(_timeout(session), max(until - now(), session.ttl / 10))
            if len(tickets) > 1 and singles_left <= 0:
                # A proxy may refuse only shared requests, so ever more go alone between two attempts.
                refusals = 0 if self._release_together(session, tickets, timeout) else refusals + 1
                singles_left = 2**refusals - 1
                continue
            try:
                self._release(tickets[0], timeout)
            except TenureError:
                session.postpone_release(tickets[0])
                return False
            session.forget(tickets[0])
            singles_left -= 1
        return True

    def _release_together(self, session: Session, tickets: list[Ticket], timeout: float) -> bool:
        """Makes one attempt. False: all have to be repeated."""
        body = {"session": session.secret, "requests": [ticket.release_entry() for ticket in tickets]}
        try:
            answer = self._post(timeout, f"/v1/sessions/{session.id}/release", body, "results")
            results = results_of(answer, "release", len(tickets))
        except TenureError as error:
            session.can_share_releases = not is_caused_by_sharing(error)
            return False
        for ticket, result in zip(tickets, results, strict=True):
            if _is_final(result):
                session.forget(ticket)
            else:
                session.postpone_release(ticket)
        return any(map(_is_final, results))

    def _end(self, session: Session) -> None:
        session.wait_for_callbacks(now() + CLOSE_MAX / 2)
        while self._has_lock_delay and len(tickets := session.next_releases()) > 1:
            if not self._release_together(session, tickets, CLOSE_MAX):
                break
        # If a step fails, the locks expire with the session.
        with contextlib.suppress(TenureError):
            for ticket in list(session.tickets):
                if ticket.outlasts_session:
                    self._outlast(ticket)
                elif ticket.run:
                    self._release(ticket, CLOSE_MAX)
                elif self._has_lock_delay and ticket.lease:
                    # The end of the session would start the delay.
                    with contextlib.suppress(RequestError):
                        self._release(ticket, CLOSE_MAX)
            self._post(CLOSE_MAX, f"/v1/sessions/{session.id}/end", {"session": session.secret})

    def _release(self, ticket: Ticket, timeout: float) -> None:
        """Raises an error only if another attempt can succeed."""
        try:
            if ticket.run:
                _runs.report(ticket, ticket.run, partial(self._post, timeout))
                ticket.run.answer.set(None)
            else:
                self._post(timeout, *ticket.release_request(), "revision" if ticket.undo else "released")
        except RequestError as error:
            if error.code in _TEMPORARY:
                raise
            if ticket.run:
                _runs.give_up(ticket, ticket.run, error)
            if error.code == "session_ended":
                ticket.session.finish(Cause.of(error.fields))

    def _outlast(self, ticket: Ticket) -> None:
        """Moves a grant out of the session, for as long as the program waits for the end of that."""
        body = {"lease": ticket.lease, "ttl": CLOSE_MAX, "request_id": secrets.token_hex(16)}
        try:
            if ticket.run:
                _runs.mark(ticket, ticket.run, partial(self._post, CLOSE_MAX))
                ticket.run.answer.set(None)
            self._post(CLOSE_MAX, f"/v1/locks/{quote(ticket.names[0], safe='')}/hand_over", body, "lease")
        except RequestError as error:
            # Its thread has released it meanwhile.
            if error.code != "lost":
                raise

    def _post(self, timeout: float, path: str, body: Mapping[str, Any], expects: str | None = None) -> Any:
        # In time for two silent servers.
        delay = min(timeout / 4, HEDGE_DELAY)
        request = Request("POST", path, encode(body), hedge_delay=delay, expects=expects)
        return run(self._transport.send_now(request, timeout)).json()

    def _compare(self, session: Session) -> None:
        comparisons = Comparisons(self._transport)
        _supervise(comparisons.follow, session)
        comparisons.close(session)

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


def _supervise(work: Callable[[Session], None], session: Session) -> None:
    """Begins the work of a thread again after any error, because the locks depend on it."""
    was_logged = False
    while not session.is_over():
        try:
            work(session)
            return
        except Exception as error:
            # `contextlib.suppress` would need memory.
            try:
                time.sleep(RESTART_DELAY)
                session.is_due = True
                if not was_logged:
                    session.reporter.log(logging.ERROR, "a background thread has failed, and is restarted", error=error)
                was_logged = True
            except MemoryError:
                continue


def _is_final(result: Result) -> bool:
    return result.code not in _TEMPORARY if isinstance(result, RequestError) else not isinstance(result, TenureError)


def _timeout(session: Session) -> float:
    return min(session.ttl / 3, ANSWER_MAX)
