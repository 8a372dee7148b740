"""A session as this process knows it: its tickets, and how long they are valid. `_keeper.py` keeps it alive."""

import itertools
import math
from collections import OrderedDict, deque
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any

from tenure import _process
from tenure._clock import now
from tenure._http import Request, Response
from tenure._route import HEDGE_DELAY
from tenure._sync import Latch, Wakeup
from tenure._ticket import Cause, Recall, Ticket, Validity, valid_until
from tenure._transport import encode
from tenure.errors import RequestError

# Losses that are remembered for grants whose answers are still on their way.
LOSSES_MAX = 256
# How often the tickets are checked while there are any: timers stand still while the machine sleeps.
CHECK_INTERVAL = 1.0


class Session:
    """One session. All locks and ephemeral rows of a client depend on it."""

    def __init__(self, opened: Mapping[str, Any], sent: float) -> None:
        self.id: str = opened["id"]
        self.secret: str = opened["session"]
        self.ttl = float(opened["ttl"])
        self.process = _process.current()
        self.validity = Validity(valid_until(sent, float(opened["valid_for"])))
        self.tickets: dict[Ticket, None] = {}
        """All that the server may have."""
        self.releases: OrderedDict[Ticket, None] = OrderedDict()
        """Those that the keeper has to release."""
        self.outlasting: list[Ticket] = []
        """Those that have to stay held for a moment after the session was closed."""
        self.closing_callbacks: list[Latch[None]] = []
        """Callbacks that stop the work under a lock, because the session was closed."""
        self.end: Latch[Cause] = Latch()
        self.is_due = False
        """Whether a keep-alive is needed at once."""
        self.keeper_wakeup, self.timer_wakeup = Wakeup(), Wakeup()
        self._numbers = itertools.count(1)
        self._granted: dict[tuple[str, int], Ticket] = {}
        self._losses: deque[Mapping[str, Any]] = deque(maxlen=LOSSES_MAX)
        self._next_check = math.inf
        self._was_used = False
        self._unneeded: set[Ticket] = set()

    def next_request_id(self) -> str:
        """Numbers that rise, so that the server need not remember each of them."""
        return f"seq-{next(self._numbers):010}"

    def register(self, ticket: Ticket) -> None:
        """Records a request before it is sent."""
        self._was_used = True
        if self._next_check == math.inf:
            self.timer_wakeup.set()
        self.tickets[ticket] = None

    def record_grant(self, ticket: Ticket) -> None:
        """Records a new grant. Its loss may have been reported before the answer that granted it."""
        for lock in ticket.tokens.items():
            self._granted[lock] = ticket
        for loss in list(self._losses):
            if ticket.tokens.get(loss["name"]) == loss["token"]:
                ticket.lose(Cause.of(loss))
        if self.end.is_done():
            ticket.lose(_cause_for_grants(self.end.result()))
        if ticket.deadline < self._next_check:
            self.timer_wakeup.set()

    def forget(self, ticket: Ticket) -> None:
        """Records that the server does not have a ticket."""
        for lock in ticket.tokens.items():
            self._granted.pop(lock, None)
        self.tickets.pop(ticket, None)
        self.releases.pop(ticket, None)

    def release_later(self, ticket: Ticket) -> None:
        """Releases or cancels a ticket in the background, unless it is forgotten."""
        if ticket in self.tickets and self.process is _process.current():
            self.releases[ticket] = None
            self.keeper_wakeup.set()

    def is_releasing_for(self, ticket: Ticket) -> bool:
        """Whether a ticket that the program is done with may still be in the way of this one."""
        if not self.releases:
            return False
        names = set(ticket.names)
        return any(old.owner == ticket.owner or not names.isdisjoint(old.names) for old in _keys(self.releases))

    def next_release(self) -> Ticket | None:
        """The ticket that has waited longest for its release."""
        return next(iter(_keys(self.releases, 1)), None)

    def name_of(self, token: int | None) -> str | None:
        """The lock with this token."""
        return next((name for name, found in list(self._granted) if found == token), None)

    async def keep_alive(self, send: Callable[[Request], Awaitable[Response]]) -> None:
        """Renews it, or learns that it has ended."""
        sent, path, data = now(), f"/v1/sessions/{self.id}/keepalive", encode({"session": self.secret})
        request = Request("POST", path, data, hedge_delay=min(self.ttl / 10, HEDGE_DELAY), is_keep_alive=True)
        try:
            response = await send(request)
        except RequestError as error:
            if error.code != "session_ended":
                raise
            self.finish(Cause.of(error.fields))
            return
        answer = response.json()
        self.record(answer.get("lost") or [], answer.get("recalled") or [])
        self.extend(valid_until(sent, float(answer["valid_for"])))

    def is_over(self) -> bool:
        """Whether its threads have to stop. If they are greenlets, a forked child has them, too."""
        return self.end.is_done() or self.process is not _process.current()

    def is_valid(self) -> bool:
        """Whether the server certainly still has it."""
        return self.validity.until > now() and not self.end.is_done()

    def extend(self, until: float) -> None:
        """Records a renewal. If the old one was over before it came, the grants from before stay lost."""
        validity = self.validity
        while validity.until <= now() < until:
            validity.successors.append(Validity(until))
            validity = self.validity = validity.successors[0]
        if now() < validity.until < until:
            validity.until = until

    def record(self, lost: Iterable[Mapping[str, Any]], recalled: Iterable[Mapping[str, Any]]) -> None:
        """Records the events of a stream or a keep-alive, which repeat each other."""
        for loss in lost:
            if loss not in list(self._losses):
                self._losses.append(loss)
            if ticket := self._granted.get((loss["name"], loss["token"])):
                ticket.lose(Cause.of(loss))
        for recall in recalled:
            if ticket := self._granted.get((recall["name"], recall["token"])):
                ticket.record_recall(Recall(float(recall["within"]), str(recall["reason"]), recall.get("by")))

    def check(self) -> float | None:
        """Reports the grants whose time is over, and releases what nothing needs. Returns the seconds until the next
        check; `None` while the session is not used."""
        # Each change from now on wakes the timer.
        self._next_check, was_used, self._was_used = math.inf, self._was_used, False
        pause, unneeded_before, self._unneeded = CHECK_INTERVAL, self._unneeded, set()
        for ticket in list(self.tickets):
            for entry in list(ticket.entries):
                if not entry.is_open():
                    entry.end()
            if ticket.tokens and (cause := ticket.cause_of_loss()):
                ticket.lose(cause)
            elif ticket.tokens:
                pause = min(pause, ticket.valid_for())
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
        """Records its end. Only the first cause counts."""
        if not self.end.is_done():
            # Before the keeper learns of it: it waits for the callbacks.
            self._lose_all(cause)
        self.end.set(cause)
        self._lose_all(self.end.result())
        self.keeper_wakeup.set()
        self.timer_wakeup.set()

    def _lose_all(self, cause: Cause) -> None:
        for ticket in list(self._granted.values()):
            if ticket not in self.outlasting:
                ticket.lose(_cause_for_grants(cause))


def _cause_for_grants(of_session: Cause) -> Cause:
    return of_session if of_session.reason == "closed" else of_session._replace(reason="session_ended")


def _keys(tickets: "OrderedDict[Ticket, None]", count: int | None = None) -> list[Ticket]:
    while True:
        try:
            return list(itertools.islice(tickets, count))
        except RuntimeError:
            # Another thread has changed it before the iterator was read.
            continue
