"""A session as this process knows it: its tickets, and how long they are valid. `_keeper.py` keeps it alive."""

import contextlib
import itertools
import logging
import math
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Mapping
from typing import Any
from weakref import WeakKeyDictionary

from tenure import _process
from tenure._clock import now
from tenure._http import Request, Response
from tenure._lease import Cause, Lease, grace_for, valid_until
from tenure._outbox import ENTRIES_MAX, Outbox, Outboxes
from tenure._reporter import Reporter
from tenure._route import HEDGE_DELAY
from tenure._sync import Latch, Wakeup, first_keys
from tenure._ticket import Ticket
from tenure._transport import Transport, encode
from tenure._waiters import Waiters
from tenure.errors import RequestError

# How often the tickets are checked while there are any: timers stand still while the machine sleeps.
CHECK_INTERVAL = 1.0


class Session(Lease):
    """One session. All locks and ephemeral rows of a client depend on it."""

    def __init__(self, opened: Mapping[str, Any], sent: float, grace: float | None) -> None:
        self.grace = grace_for(float(opened["ttl"]), grace)
        super().__init__(float(opened["ttl"]), self.valid_until(sent, float(opened["valid_for"])))
        self.id: str = opened["id"]
        self.secret: str = opened["session"]
        self.shortfall = 0.0
        """By how much less than the TTL the last keep-alive has extended it, because that shared an earlier write."""
        self.process = _process.current()
        self.tickets: dict[Ticket, None] = {}
        """All that the server may have."""
        self.releases: OrderedDict[Ticket, None] = OrderedDict()
        """Those that the keeper has to release."""
        self.can_share_releases = True
        """False if the keeper's shared request was too large or too slow."""
        self.lost: dict[Ticket, None] = {}
        """Those that are lost and not released."""
        self.waiters, self.reporter = Waiters(opened["cursor"]), Reporter()
        self.is_closing = False
        """Whether it ends after its work."""
        self.is_renewed = True
        """False after `close` has reached its limit."""
        self.closers: dict[Wakeup, None] = {}
        """Calls of `close` that wait for work."""
        self.closing_callbacks: list[Latch[None]] = []
        """Callbacks that stop the work under a lock, because the session was closed."""
        self.is_due = False
        """Whether a keep-alive is needed at once."""
        self.keeper_wakeup, self.timer_wakeup, self.wait_wakeup = Wakeup(), Wakeup(), Wakeup()
        self.comparison_wakeup = Wakeup()
        self.has_vanished = False
        """Whether the server has not known it while it was valid."""
        self.last_number = 0
        """That of the latest request, or of one that another thread has made at the same time."""
        self._outboxes: WeakKeyDictionary[Transport, Outboxes] = WeakKeyDictionary()
        self._numbers = itertools.count(1)
        self._next_check = math.inf
        self._was_used = False
        self._unneeded: set[Ticket] = set()

    def valid_until(self, sent: float, valid_for: float, since_request: float = 0.0) -> float:
        """When its grants are lost, by one response."""
        return valid_until(sent, valid_for, since_request, self.grace)

    def outboxes(self, transport: Transport) -> Outboxes:
        """Those of the threads, or of one event loop: another loop may be blocked."""
        return self._outboxes.get(transport) or self._outboxes.setdefault(transport, Outboxes(Outbox(), Outbox()))

    def renew_now(self) -> None:
        """Lets the keeper send a keep-alive."""
        self.is_due = True
        self.keeper_wakeup.set()

    def begin_closing(self) -> None:
        """Ends the waiting calls, and lets the keeper end the session after its work."""
        self.is_closing = True
        for ticket in list(self.tickets):
            # Its caller will not begin, and may be the one that waits for `close`.
            if ticket.run and not ticket.tokens:
                self.release_later(ticket)
        self.waiters.interrupt_all()
        self.keeper_wakeup.set()

    def work(self) -> list[Ticket]:
        """The grants that the program has not released, also lost ones."""
        grants = dict.fromkeys(self._granted.copy().values())
        return [grant for grant in grants if isinstance(grant, Ticket) and grant not in self.releases]

    def unreported(self) -> list[Ticket]:
        """The runs that have ended, and whose outcome the end of the session would lose."""
        return [ticket for ticket in first_keys(self.releases) if ticket.run]

    def is_drained(self) -> bool:
        """Whether it is closing, and no work or run is left."""
        return self.is_closing and not self.work() and not any(ticket.run for ticket in list(self.tickets))

    def wait_for_callbacks(self, until: float) -> None:
        """Waits for the `closing_callbacks`."""
        while self.closing_callbacks and now() < until:
            with contextlib.suppress(IndexError):
                self.closing_callbacks.pop().wait(until - now())

    def take_number(self) -> int:
        """The number for a new request. They rise, so that the server need not remember each of them."""
        number = next(self._numbers)
        self.last_number = number
        return number

    def register(self, ticket: Ticket) -> None:
        """Records a request before it is sent."""
        self._was_used = True
        if self._next_check == math.inf:
            self.timer_wakeup.set()
        self.tickets[ticket] = None
        self.wait_wakeup.set()

    def record_grant(self, ticket: Ticket, tokens: Mapping[str, int]) -> None:
        """Records a new grant."""
        self.add(ticket, tokens)
        if ticket.deadline < self._next_check:
            self.timer_wakeup.set()

    def forget(self, ticket: Ticket) -> None:
        """Records that the server does not have a ticket."""
        self.remove(ticket)
        self.tickets.pop(ticket, None)
        self.releases.pop(ticket, None)
        self.lost.pop(ticket, None)
        if ticket.is_forgotten:
            ticket.is_forgotten.set(None)
        if self.is_closing:
            self._wake()

    def release_later(self, ticket: Ticket) -> None:
        """Releases or cancels a ticket in the background, unless it is forgotten."""
        if ticket in self.tickets and self.process is _process.current():
            self.releases[ticket] = None
            self._wake()

    def is_releasing_for(self, ticket: Ticket) -> bool:
        """Whether a ticket that the program is done with may still be in the way of this one."""
        if not self.releases:
            return False
        names = set(ticket.names)
        return any(old.owner == ticket.owner or not names.isdisjoint(old.names) for old in first_keys(self.releases))

    def next_releases(self) -> list[Ticket]:
        """The ticket that has waited longest for its release, and those that can share its request."""
        tickets = first_keys(self.releases, ENTRIES_MAX if self.can_share_releases else 1)
        plain = list(itertools.takewhile(lambda ticket: not (ticket.run or ticket.undo), tickets))
        # Counting locks also bounds the size of the request.
        totals = itertools.accumulate(len(ticket.names) for ticket in plain)
        return plain[: sum(total <= ENTRIES_MAX for total in totals)] or tickets[:1]

    def postpone_release(self, ticket: Ticket) -> None:
        """Lets the other releases go before one that has failed."""
        with contextlib.suppress(KeyError):
            self.releases.move_to_end(ticket)

    async def keep_alive(self, send: Callable[[Request], Awaitable[Response]], deadline: float = math.inf) -> bool:
        """Renews it, or learns that it has ended. Returns whether the server asks for a comparison."""
        sent, path, data = now(), f"/v1/sessions/{self.id}/keepalive", encode({"session": self.secret})
        request = Request("POST", path, data, hedge_delay=min(self.ttl / 10, HEDGE_DELAY), is_keep_alive=True)
        request.expects, request.deadline = "valid_for", deadline
        try:
            response = await send(request)
        except RequestError as error:
            if error.code != "session_ended":
                raise
            self.finish(Cause.of(error.fields))
            return False
        answer = response.json()
        self.record(answer.get("lost") or [], answer.get("recalled") or [], now())
        self.extend(self.valid_until(sent, float(answer["valid_for"])), now())
        self.shortfall = max(0.0, self.ttl - float(answer.get("expires_in") or self.ttl))
        return bool(answer.get("compare"))

    def is_over(self) -> bool:
        """Whether its threads have to stop. If they are greenlets, a forked child has them, too."""
        return self.end.is_done() or self.process is not _process.current()

    def check(self) -> float | None:
        """Reports the grants whose time is over, and releases what nothing needs. Returns the seconds until the next
        check; `None` while the session is not used."""
        # Each change from now on wakes the timer.
        self._next_check, was_used, self._was_used = math.inf, self._was_used, False
        unneeded_before, self._unneeded = self._unneeded, set()
        # There can be thousands of waiters, whose callers are responsible for them.
        tickets = [ticket for ticket in list(self.tickets) if ticket.tokens or ticket.request_id not in self.waiters]
        for ticket in tickets:
            for entry in list(ticket.entries):
                if not entry.is_open():
                    entry.end()
                elif entry.expects_owner and entry.scope.has_ended():
                    entry.expects_owner = False
                    text = "the lock %s stays held, although its thread or task has ended: release it, or use `with`"
                    self.reporter.log(logging.WARNING, text, ticket.name)
        pause = min(self.expire(now()), CHECK_INTERVAL)
        for ticket in tickets:
            if not ticket.is_needed():
                # Without entries, the caller is usually releasing it at this moment.
                if ticket.entries or ticket in unneeded_before:
                    self.release_later(ticket)
                self._unneeded.add(ticket)
        if not (was_used or self._was_used or self.tickets):
            return None
        self._next_check = now() + pause
        return pause

    def finish(self, cause: Cause) -> None:
        if cause.reason == "unknown" and self.is_valid(now()):
            self.has_vanished = True
        super().finish(cause)
        self.waiters.repeat_all()
        self.timer_wakeup.set()
        self.wait_wakeup.set()
        self.comparison_wakeup.set()
        self._wake()

    def _wake(self) -> None:
        self.keeper_wakeup.set()
        for closer in list(self.closers):
            closer.set()
