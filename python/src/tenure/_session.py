"""Sessions: all locks and ephemeral rows of a client depend on one, which threads here keep alive."""

import contextlib
import itertools
import threading
import time
from collections import deque
from collections.abc import Mapping
from typing import Any

from tenure import _retry
from tenure._clock import now
from tenure._grant import HeldGrant, Recall, Validity, log, valid_until
from tenure._http import Request
from tenure._io import run
from tenure._sync import Latch
from tenure._transport import ANSWER_MAX, Transport, encode
from tenure.errors import OutcomeUnknownError, RequestError, TenureError, UnavailableError

# Losses that are remembered for grants whose answers are still on their way.
LOSSES_MAX = 256
# How often the clock is read while locks are held: timers stand still while the machine sleeps.
GLANCE_MAX = 1.0
# Longest delay before the next attempt if a renewal is overdue.
OVERDUE_DELAY_MAX = 0.5
# How long a program waits at its end for the server to free its locks.
CLOSE_MAX = 2.0


class Session:
    """One session, as this process knows it."""

    def __init__(self, opened: Mapping[str, Any], sent: float) -> None:
        self.id: str = opened["id"]
        self.secret: str = opened["session"]
        self.ttl = float(opened["ttl"])
        self.validity = Validity(valid_until(sent, float(opened["valid_for"])))
        self.wake = threading.Event()
        self.releases: deque[dict[str, Any]] = deque()
        """What the keeper gives back when it has time: bodies of `POST /v1/release`."""
        self.end: tuple[str, str | None, str | None] | None = None
        """Why it has ended, by whom and for what reason."""
        self.is_due = False
        """Whether a keep-alive is needed at once."""
        self._numbers = itertools.count(1)
        self._grants: dict[tuple[str, int], HeldGrant] = {}
        self._losses: deque[dict[str, Any]] = deque(maxlen=LOSSES_MAX)
        self._lock = threading.Lock()

    def next_request_id(self) -> str:
        """Numbers that rise, so that the server need not remember each of them."""
        return f"seq-{next(self._numbers):010}"

    def add(self, grant: HeldGrant) -> None:
        """Records a new grant. Its loss may have been reported before the answer that granted it."""
        with self._lock:
            self._grants.update(dict.fromkeys(grant.tokens.items(), grant))
            losses = [loss for loss in self._losses if (loss["name"], loss["token"]) in grant.tokens.items()]
            end = self.end
        if losses:
            grant.lose(losses[0]["reason"], losses[0].get("by"), losses[0].get("why"))
        elif end:
            grant.lose("session_ended", *end[1:])

    def remove(self, grant: HeldGrant) -> None:
        """Forgets a grant that is given back."""
        with self._lock:
            for place in grant.tokens.items():
                self._grants.pop(place, None)

    def name_of(self, token: int | None) -> str | None:
        """The lock with this token."""
        return next((name for name, found in list(self._grants) if found == token), None)

    def has_grants(self) -> bool:
        """Whether locks depend on it."""
        return bool(self._grants)

    def extend(self, until: float) -> None:
        """Records a renewal. If the old one was over before it came, the locks are lost nevertheless."""
        self.check(now())
        self.validity.until = max(self.validity.until, until)

    def check(self, at: float) -> None:
        """Loses all grants if the session is no longer certainly valid."""
        if self.validity.until <= at:
            self.lose_all("unreachable")
            # Grants from before keep the old time, so that a later renewal does not bring them back.
            self.validity = Validity(self.validity.until)

    def lose_all(self, reason: str, by: str | None = None, why: str | None = None) -> None:
        """Loses all grants."""
        with self._lock:
            grants = list(self._grants.values())
            self._grants.clear()
        for grant in grants:
            grant.lose(reason, by, why)

    def finish(self, reason: str, by: str | None = None, why: str | None = None) -> None:
        """Records its end. Only the first reason counts."""
        with self._lock:
            self.end = self.end or (reason, by, why)
        self.lose_all(reason if reason in ("closed", "forked") else "session_ended", by, why)
        self.wake.set()

    def record(self, lost: list[dict[str, Any]], recalled: list[dict[str, Any]]) -> None:
        """Records the events of a stream or a keep-alive, which repeat each other."""
        for loss in lost:
            with self._lock:
                grant = self._grants.pop((loss["name"], loss["token"]), None)
                if loss not in self._losses:
                    self._losses.append(loss)
            if grant:
                grant.lose(loss["reason"], loss.get("by"), loss.get("why"))
        for recall in recalled:
            grant = self._grants.get((recall["name"], recall["token"]))
            if grant:
                grant.record_recall(Recall(float(recall["within"]), str(recall["reason"]), recall.get("by")))

    def silence(self) -> None:
        """Removes the callbacks of all grants."""
        for grant in list(self._grants.values()):
            grant.silence()

    def forked(self) -> None:
        """Loses everything in a process that was forked from the one with this session."""
        # Locks that another thread held during the fork are held for ever.
        self._lock, self.wake = threading.Lock(), threading.Event()
        # The parent process still holds the locks, so the callbacks of this one are not called.
        self.silence()
        self.finish("forked")

    def release_later(self, body: dict[str, Any]) -> None:
        """Gives something back in the background."""
        self.releases.append(body)
        self.wake.set()


class Keeper:
    """Opens a session when it is needed, and keeps it alive until it is closed."""

    def __init__(self, transport: Transport, ttl: float, note: str) -> None:
        self._transport, self._ttl, self._note = transport, ttl, note
        self._opening: Latch[Session] | None = None
        self._session: Session | None = None
        self._is_closed = False
        self._thread: threading.Thread | None = None
        self._lock = threading.Lock()

    def session(self) -> Session | Latch[Session]:
        """The session, or the one that is being opened."""
        session = self._session
        if session and session.end is None:
            return session
        with self._lock:
            if self._is_closed:
                raise UnavailableError("the client was closed", is_final=True)
            if self._session and self._session.end is None:
                return self._session
            if self._opening is None:
                opening: Latch[Session] = Latch()
                self._thread = threading.Thread(target=self._run, args=(opening,), name="tenure", daemon=True)
                # It fails if there are too many threads, or while Python stops.
                self._thread.start()
                self._opening = opening
            return self._opening

    def close(self, timeout: float) -> None:
        """Ends the session, which frees everything in it. Does not wait longer than `timeout` for the server."""
        with self._lock:
            self._is_closed = True
            thread, session = self._thread, self._session
        if session:
            session.wake.set()
        if thread and timeout:
            thread.join(timeout)
        if not (thread and thread.is_alive()):
            self._transport.close()

    def silence(self) -> None:
        """Removes the callbacks of all grants."""
        if self._session:
            self._session.silence()

    def forget(self) -> None:
        """Leaves the session to the process that this one was forked from."""
        if self._session:
            self._session.forked()
        self._opening = self._session = self._thread = None
        self._lock = threading.Lock()

    def _run(self, opening: Latch[Session]) -> None:
        """The life of one session, in a thread of its own."""
        sent = now()
        try:
            data = encode({"ttl": self._ttl, "note": self._note})
            answer = run(self._transport.call(Request("POST", "/v1/sessions", data)))
            session = Session(answer.json(), sent)
        except BaseException as error:
            with self._lock:
                self._opening = None
            opening.fail(error)
            return
        with self._lock:
            self._session, self._opening = session, None
        opening.set(session)
        threading.Thread(target=self._listen, args=(session,), name="tenure-events", daemon=True).start()
        self._keep(session)

    def _keep(self, session: Session) -> None:
        """Sends keep-alives until the session ends."""
        due, failures = now() + session.ttl / 3, 0
        while session.end is None:
            if self._is_closed:
                self._end(session)
                return
            session.check(now())
            if session.is_due or now() >= due:
                session.is_due = False
                sent = now()
                try:
                    self._keep_alive(session)
                    due, failures = sent + session.ttl / 3, 0
                except TenureError as error:
                    failures += 1
                    due = now() + self._next_delay(session, failures, error)
                    log.info("the session was not renewed: %s", error)
            self._send_releases(session, due)
            pause = due - now()
            if session.has_grants():
                pause = min(pause, max(session.validity.until - now(), 0.01), GLANCE_MAX)
            if pause > 0 and not session.releases:
                session.wake.wait(pause)
                session.wake.clear()

    def _keep_alive(self, session: Session) -> None:
        sent = now()
        timeout = min(session.ttl / 3, ANSWER_MAX)
        path, data = f"/v1/sessions/{session.id}/keepalive", encode({"session": session.secret})
        try:
            answer = run(self._transport.send_now(Request("POST", path, data), timeout)).json()
        except RequestError as error:
            if error.code == "session_ended":
                session.finish(error.fields.get("reason", "unknown"), error.fields.get("by"), error.fields.get("why"))
                return
            raise
        session.extend(valid_until(sent, float(answer["valid_for"])))
        session.record(answer.get("lost") or [], answer.get("recalled") or [])

    def _next_delay(self, session: Session, failures: int, error: TenureError) -> float:
        """Short enough to renew in time, whatever the server asks for."""
        retry_after = getattr(error, "retry_after", 0.0)
        overdue_in = session.validity.until - session.ttl / 2 - now()
        longest = min(max(overdue_in / 3, OVERDUE_DELAY_MAX), session.ttl / 6)
        return min(_retry.delay(failures, retry_after, 1.0), longest)

    def _send_releases(self, session: Session, until: float) -> None:
        """Gives back what callers have given up. What fails is tried again a moment later.

        Thousands of tasks can be cancelled at once, which must not delay the next keep-alive.
        """
        while session.releases and not self._is_closed and now() < until:
            # Only the first one is removed, and only here: the others see that the server may still have it.
            data = encode(session.releases[0])
            try:
                run(self._transport.send_now(Request("POST", "/v1/release", data), min(session.ttl / 3, ANSWER_MAX)))
            except (UnavailableError, OutcomeUnknownError):
                time.sleep(OVERDUE_DELAY_MAX)
                return
            except TenureError:
                # It has ended by itself.
                pass
            session.releases.popleft()

    def _end(self, session: Session) -> None:
        path, data = f"/v1/sessions/{session.id}/end", encode({"session": session.secret})
        with contextlib.suppress(TenureError):
            run(self._transport.send_now(Request("POST", path, data), CLOSE_MAX))
        session.finish("closed")
        self._transport.close()

    def _listen(self, session: Session) -> None:
        """Receives losses and recalls at once. Keep-alives repeat them, so nothing is missed without this."""
        failures = 0
        while session.end is None:
            try:
                events = run(
                    self._transport.open(f"/v1/sessions/{session.id}/events", {"Tenure-Session": session.secret})
                )
            except (TenureError, OSError):
                events = None
            if events:
                if failures:
                    session.is_due = True
                    session.wake.set()
                failures = 0
                with contextlib.closing(events), contextlib.suppress(OSError, ValueError, KeyError):
                    while event := run(events.next()):
                        self._record(session, event.name, event.json() if event.data else {})
            failures += 1
            if session.end is None:
                # A server that stops: the next keep-alive moves the session to another one.
                session.is_due = True
                session.wake.set()
                time.sleep(_retry.delay(failures, 0.0, 1.0))

    @staticmethod
    def _record(session: Session, name: str, data: dict[str, Any]) -> None:
        if name == "lost":
            session.record([data], [])
        elif name == "recalled":
            session.record([], [data])
        elif name == "ended":
            session.finish(str(data.get("reason", "unknown")), data.get("by"), data.get("why"))
