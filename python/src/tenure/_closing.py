"""Tells the work of a client to stop, and waits for it. No lock is released under work that can still run."""

import logging
from collections.abc import Callable
from dataclasses import dataclass, field

from tenure import _scope, _signals
from tenure._clock import now
from tenure._exit import CLOSE_MAX
from tenure._lease import Cause
from tenure._session import Session
from tenure._stop import Stop
from tenure._sync import Wakeup
from tenure._ticket import Entry, Ticket

log = logging.getLogger("tenure")

# How long `close` waits for work, unless the caller chooses.
TIMEOUT_DEFAULT = 10.0


@dataclass(frozen=True)
class Closer:
    """The thread or task that calls `close`."""

    blocks_thread: bool
    scope: _scope.Scope = field(default_factory=_scope.current)
    is_handler: bool = field(default_factory=_signals.is_in_handler)
    """After a signal handler, the interrupted work goes on."""

    def releases(self, entry: Entry) -> bool:
        """Whether no work runs under it any more."""
        if entry.block:
            return False
        if entry.scope.has_ended():
            return entry.is_dropped
        return entry.scope.runner == self.scope.runner and not self.is_handler

    def suspends(self, ticket: Ticket) -> bool:
        """Whether its work may be waiting for `close` to return."""
        entries = list(ticket.entries)
        # Without entries it is being released, which a handler may have interrupted.
        scope = entries[0].scope if entries else ticket.scope
        if scope.has_ended():
            return False
        if scope.runner == self.scope.runner or (self.blocks_thread and scope.runner[0] == self.scope.runner[0]):
            return True
        return scope.id in self.scope.lineage and any(entry.block for entry in entries)


def drain(sessions: list[Session], closer: Closer, until: float) -> bool:
    """Waits for the work. False: some still runs, and the keeper ends its session after it."""
    for session in sessions:
        _stop_work(session, closer, until)
    busy = [session for session in sessions if not _wait_for_work(session, closer, until)]
    return not busy


def _stop_work(session: Session, closer: Closer, until: float) -> None:
    own = [ticket for ticket in session.work() if _has_only(ticket, closer.releases)]
    for ticket in own:
        ticket.lose(Cause("closed"))
    for ticket in session.work():
        _tell_to_stop(ticket)
    if own:
        session.wait_for_callbacks(min(until, now() + CLOSE_MAX / 2))
    for ticket in own:
        session.release_later(ticket)


def _wait_for_work(session: Session, closer: Closer, until: float) -> bool:
    suspended = set(filter(closer.suspends, session.work()))

    def is_done() -> bool:
        return (suspended.issuperset(session.work()) and not session.unreported()) or not session.is_renewed

    if not _wait(session, is_done, until):
        _give_up(session)
    elif session.work():
        _wait(session, lambda: not session.releases, min(until, now() + CLOSE_MAX))
    return not session.work()


def _has_only(ticket: Ticket, condition: Callable[[Entry], bool]) -> bool:
    entries = list(ticket.entries)
    return bool(entries) and all(map(condition, entries))


def _tell_to_stop(ticket: Ticket) -> None:
    if ticket.wanted and ticket.wanted.owner_prefix == "candidate-":
        # A leader works until it loses its office. The lock stays held until that work has ended.
        ticket.lose(Cause("closed"))
    for entry in list(ticket.entries):
        entry.tell_to_stop(Stop("closed", ticket.name))


def _wait(session: Session, is_done: Callable[[], bool], until: float) -> bool:
    wakeup = Wakeup()
    try:
        session.closers[wakeup] = None
        while not (is_done() or session.is_over()):
            if now() >= until:
                return False
            wakeup.wait(until - now())
        return True
    finally:
        session.closers.pop(wakeup, None)


def _give_up(session: Session) -> None:
    session.is_renewed, work = False, session.work()
    for ticket in work:
        ticket.lose(Cause("closed"))
    session.keeper_wakeup.set()
    if names := ", ".join(ticket.name for ticket in work):
        log.warning(
            "close() has stopped waiting for work that still runs, so these locks are left to expire: %s", names
        )
    if names := ", ".join(ticket.name for ticket in session.unreported()):
        log.warning(
            "the client was closed before the server confirmed the outcome of these jobs: %s; check with `tenure jobs`",
            names,
        )
