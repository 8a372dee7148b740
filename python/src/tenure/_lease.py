"""The life of a session's lease and of the grants that depend on it. Decisions only: the time is an argument.

The inputs are the responses and events of the server, the end of a grant, and the time. The outputs are how long a
grant is valid, when to renew, when to check again, and the calls of `report_loss` and `report_recall`. `Session` and
`Ticket` add the clock, the threads and the callbacks. The scripts in `testing/conformance/lease` test this module and
the Rust library alike.

Threads and signal handlers change these objects without a mutex (`_sync.py`).
"""

import math
from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

from tenure import _retry
from tenure._sync import Latch

# Longest part of the time of validity that is left for stopping the work: with a grace of 0, and by default.
STOPPING_MAX = 0.2
DEFAULT_GRACE_MAX = 5.0
# A recall that ends earlier than the last one, by more than messages are late, is a new one.
RECALL_LATE_MAX = 1.0
# Losses and recalls that are remembered for grants whose answers are still on their way.
LOSSES_MAX = 256
# Longest delay before the next attempt if a renewal is overdue.
OVERDUE_DELAY_MAX = 0.5


def valid_until(sent: float, valid_for: float, since_request: float = 0.0, grace: float = 0.0) -> float:
    """When work under a lock must have stopped.

    It counts from when the request was *sent*, so that time on the network never makes it longer, and ends `grace`, or
    at least a little, before the time of the server. `since_request`: how long the server held the request;
    clocks differ by up to 1 %.
    """
    return sent + 0.99 * since_request + valid_for - max(grace, min(valid_for / 50, STOPPING_MAX))


def grace_for(ttl: float, chosen: float | None) -> float:
    """How long before the end of the validity a loss is reported."""
    return min(ttl / 4, DEFAULT_GRACE_MAX) if chosen is None else min(chosen, ttl / 2)


@dataclass(frozen=True)
class Recall:
    """An operator asks the holder to release the lock."""

    within: float
    """How many seconds the holder has."""
    reason: str
    by: str | None = None
    """The API key of the operator."""


class Cause(NamedTuple):
    """Why a grant or a session has ended; the fields of `LockLostError`."""

    reason: str
    by: str | None = None
    why: str | None = None

    @classmethod
    def of(cls, fields: Mapping[str, Any]) -> "Cause":
        """From an event or an error of the server."""
        return cls(str(fields.get("reason", "unknown")), fields.get("by"), fields.get("why"))


class Validity:
    """How long everything in a session is certainly valid. Extended by its renewals."""

    __slots__ = ("failure", "successors", "until")

    def __init__(self, until: float) -> None:
        self.until = until
        self.failure: Exception | None = None
        """Why the last attempt to extend it has failed."""
        self.successors: list[Validity] = []
        """For the grants after it was over. The first one counts."""


class GrantState:
    """The locks of one request: waiting, held, or lost for good."""

    def __init__(self, lease: "Lease") -> None:
        self.tokens: Mapping[str, int] = {}
        """Empty until it is granted."""
        self.validity = lease.validity
        self.deadline = math.inf
        """The end of the longest holding time."""
        self.outlasts_session = False
        """Whether it has to stay held for a moment after the session was closed."""
        self.recall: Recall | None = None
        self._recalled_until = 0.0
        self._losses: list[Cause] = []

    def time_left(self, now: float) -> float:
        """Seconds that it is certainly held."""
        return 0.0 if self._losses else max(min(self.validity.until, self.deadline) - now, 0.0)

    def loss_at(self, now: float) -> Cause | None:
        """Why it is no longer held, if it is not."""
        if self.time_left(now):
            return None
        if self._losses:
            return self._losses[0]
        return Cause("held_too_long" if self.deadline <= self.validity.until else "unreachable")

    def lose(self, cause: Cause) -> None:
        """Records that it is lost. Only the first cause counts."""
        # A copy, so that only one caller finds its own first.
        self._losses.append(own := Cause(*cause))
        del self._losses[1:]
        self.report_loss(self._losses[0], is_new=self._losses[0] is own)

    def record_recall(self, recall: Recall, now: float) -> None:
        """Records that an operator asks for it."""
        until = now + recall.within
        is_known = self.recall and (self.recall.reason, self.recall.by) == (recall.reason, recall.by)
        # Each keep-alive repeats it, with what is left of the time.
        if not is_known or until <= self._recalled_until - RECALL_LATE_MAX:
            self.recall, self._recalled_until = recall, until
            self.report_recall(recall)

    def report_loss(self, cause: Cause, is_new: bool) -> None:
        """Called each time a loss is recorded, because an exception can interrupt the first call."""
        raise NotImplementedError

    def report_recall(self, recall: Recall) -> None:
        """Called for each new recall."""
        raise NotImplementedError


class Lease:
    """A session and its grants."""

    def __init__(self, ttl: float, until: float) -> None:
        self.ttl = ttl
        self.validity = Validity(until)
        self.end: Latch[Cause] = Latch()
        self._granted: dict[tuple[str, int], GrantState] = {}
        self._losses: deque[Mapping[str, Any]] = deque(maxlen=LOSSES_MAX)
        self._recalls: deque[tuple[str, int, Recall, float]] = deque(maxlen=LOSSES_MAX)

    def is_valid(self, now: float) -> bool:
        """Whether the server certainly still has it."""
        return self.validity.until > now and not self.end.is_done()

    def extend(self, until: float, now: float) -> None:
        """Records a renewal. If the old one was over before it came, the grants from before stay lost."""
        validity = self.validity
        while validity.until <= now < until:
            validity.successors.append(Validity(until))
            validity = self.validity = validity.successors[0]
        if now < validity.until < until:
            validity.until, validity.failure = until, None

    def add(self, grant: GrantState, tokens: Mapping[str, int]) -> None:
        """Records a grant. It is valid as long as the session is now, and as each renewal in time makes it."""
        grant.validity = self.validity
        grant.tokens = tokens
        for lock in tokens.items():
            self._granted[lock] = grant
        # These may have been reported before the answer that granted it.
        for loss in list(self._losses):
            if tokens.get(loss["name"]) == loss["token"]:
                grant.lose(Cause.of(loss))
        for name, token, recall, at in list(self._recalls):
            if tokens.get(name) == token:
                grant.record_recall(recall, at)
        if self.end.is_done():
            grant.lose(_cause_for_grants(self.end.result()))

    def remove(self, grant: GrantState) -> None:
        """Records that the server does not have a grant. Nothing more is reported for it."""
        for lock in grant.tokens.items():
            # After a lost write, a later grant can have the same token.
            if self._granted.get(lock) is grant:
                self._granted.pop(lock, None)

    def name_of(self, token: int | None) -> str | None:
        """The lock with this token."""
        return next((name for name, found in list(self._granted) if found == token), None)

    def record(self, lost: Iterable[Mapping[str, Any]], recalled: Iterable[Mapping[str, Any]], now: float) -> None:
        """Records the events of the session's wait or a keep-alive, which repeat each other."""
        for loss in lost:
            if loss not in list(self._losses):
                self._losses.append(loss)
            if grant := self._granted.get((loss["name"], loss["token"])):
                grant.lose(Cause.of(loss))
        for fields in recalled:
            recall = Recall(float(fields["within"]), str(fields["reason"]), fields.get("by"))
            self._recalls.append((fields["name"], fields["token"], recall, now))
            if grant := self._granted.get((fields["name"], fields["token"])):
                grant.record_recall(recall, now)

    def expire(self, now: float) -> float:
        """Reports the grants whose time is over. Returns the seconds until that of the next one is."""
        pause = math.inf
        for grant in list(self._granted.values()):
            if cause := grant.loss_at(now):
                grant.lose(cause)
            else:
                pause = min(pause, grant.time_left(now))
        return pause

    def finish(self, cause: Cause) -> None:
        """Records its end. Only the first cause counts."""
        if not self.end.is_done():
            # Before the keeper learns of it: it waits for the callbacks.
            self._lose_all(cause)
        self.end.set(cause)
        self._lose_all(self.end.result())

    def next_renewal(self, sent: float) -> float:
        """When a keep-alive is due after a successful one."""
        return sent + self.ttl / 3

    def next_attempt(self, now: float, failures: int, retry_after: float, jitter: float) -> float:
        """When a keep-alive is due after so many failures in a row: in time, whatever the server asks for."""
        overdue_in = self.validity.until - self.ttl / 2 - now
        longest = min(max(overdue_in / 3, OVERDUE_DELAY_MAX), self.ttl / 6)
        return now + min(_retry.delay(failures, retry_after, jitter), _retry.spread(longest, jitter))

    def _lose_all(self, cause: Cause) -> None:
        for grant in list(self._granted.values()):
            if not grant.outlasts_session:
                grant.lose(_cause_for_grants(cause))


def _cause_for_grants(of_session: Cause) -> Cause:
    return of_session if of_session.reason == "closed" else of_session._replace(reason="session_ended")
