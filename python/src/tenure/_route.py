"""Which server and which connection a request uses. Decisions only: clock and connections are in `_transport.py`.

A client has one `Route`: the server that it prefers. Each sending of a request has its `Attempts`. An attempt that was
not executed is followed by one at the next server. A request with a `hedge_delay` is also *hedged*: while no response
comes, it is sent once more after each such delay, to the next server or on a new connection, and the earlier attempts
stay open. The first response counts.

If that response comes from another server, the client *moves*: it has a new `Choice`, it closes the idle connections
of the old one, and hedged requests that wait for a response are sent again at once. Behind one address, connections
lead to different nodes. There only a keep-alive moves the client. If each request could, they would keep moving each
other to new connections, some of which lead to the silent node again.
"""

import math
from collections import deque
from typing import NamedTuple

from tenure._http import Request
from tenure._problems import ForeignResponseError, OverloadError
from tenure._sync import Latch
from tenure._url import Server
from tenure.errors import OutcomeUnknownError, UnavailableError

# How long a request waits for a response before it is hedged, unless it has little time.
HEDGE_DELAY = 1.0
# Hedges in one second, without keep-alives. Each needs a connection, and a slow server makes all requests late.
HEDGES_PER_SECOND_MAX = 8
# How long a request waits for its latest attempt before it checks the earlier ones, and whether the client has moved.
CHECK_INTERVAL = 0.2
# How long it waits for each earlier attempt.
EARLIER_ATTEMPT_WAIT = 0.001

Failure = UnavailableError | OutcomeUnknownError


class Answer(NamedTuple):
    """Why a server has not executed a request, in its own words."""

    server_index: int
    text: str


class Choice:
    """The preferred server, from one move to the next."""

    def __init__(self, index: int) -> None:
        self.index = index
        self.is_left: Latch[None] = Latch()
        self.stream_failures = 0
        """They do not move the client: a proxy can hold back streams and pass on everything else."""


class Route:
    """What all threads and event loops of a client know about its servers."""

    def __init__(self, servers: tuple[Server, ...]) -> None:
        self.servers = servers
        self.choice = Choice(0)
        self.has_alternative = len(servers) > 1 or not (servers[0].socket or servers[0].program)
        """Whether another connection can lead to another node."""
        self.last_failure: str | None = None
        """`None` after a response."""
        self.last_answer: Answer | None = None
        """`None` after a response, and after a failure to connect to its server."""
        self._hedged_at: deque[float] = deque([-math.inf] * HEDGES_PER_SECOND_MAX, HEDGES_PER_SECOND_MAX)

    def move(self, old: Choice, index: int) -> Choice:
        """Prefers a server, unless the client has moved since `old`. Returns the new choice, or else `old`."""
        if self.choice is not old:
            return old
        new = self.choice = Choice(index)
        old.is_left.set(None)
        return new

    def server_for_stream(self, choice: Choice) -> Server:
        """The preferred server, or a later one for each stream that could not be opened."""
        return self.servers[(choice.index + choice.stream_failures) % len(self.servers)]

    def late_error(self) -> UnavailableError:
        """The error for a call whose time is over."""
        return UnavailableError(
            self.last_failure or f"{self.servers[self.choice.index].url} gave no answer: timed out; check the server"
        )

    def admit_hedge(self, now: float) -> bool:
        """Counts a hedge. False: there are too many."""
        if now - self._hedged_at[0] < 1.0:
            return False
        self._hedged_at.append(now)
        return True


class Attempt:
    """A request on one connection."""

    __slots__ = ("began", "choice", "connect_timeout", "index", "is_first", "is_on_old_connection", "is_sent", "wait")

    def __init__(self, choice: Choice, index: int, is_first: bool, began: float, connect_timeout: float) -> None:
        self.choice, self.index, self.began, self.connect_timeout = choice, index, began, connect_timeout
        self.is_first = is_first
        """Whether it is the first with this choice. The others need a new connection."""
        self.is_on_old_connection = False
        self.is_sent = False
        self.wait = CHECK_INTERVAL
        """How long to wait for its response in this round."""


class Attempts:
    """One sending of a request. The caller works through each round, and reports what happens to its attempts."""

    def __init__(self, route: Route, request: Request, timeout: float, now: float) -> None:
        self._route, self._request, self._timeout, self._began = route, request, timeout, now
        self._delay = request.hedge_delay if route.has_alternative else math.inf
        self._choice = route.choice
        # The servers of the attempts with that choice.
        self._tried: list[int] = []
        # Sent and without a response; the latest comes first.
        self._open: list[Attempt] = []
        self._hedge_at = self._give_up_at = math.inf
        self._is_next_due = True
        self._slow_connects = 0
        self._failure: Failure | None = None
        # Also kept here: the response to a shared request clears that of the route, even if all its entries fail.
        self._answer: Answer | None = None

    def next_round(self, now: float) -> list[Attempt]:
        """The attempts to wait for, one after the other. The first may be new. Raises the error if there are none."""
        left = self._request.deadline - now
        if left <= 0:
            late = self._route.late_error()
            raise OutcomeUnknownError(str(late)) if self._open else self._failure or late
        if self._is_next_due or (now < self._give_up_at and self._is_hedge_due(now)):
            attempts = [self._begin(now), *self._open]
            attempts[0].wait = min(CHECK_INTERVAL, self._delay, self._timeout, left)
            attempts[0].connect_timeout = min(attempts[0].connect_timeout, left)
        elif self._open and now < self._give_up_at:
            attempts = self._open.copy()
            until = self._hedge_at if now < self._hedge_at < self._give_up_at else self._give_up_at
            attempts[0].wait = min(CHECK_INTERVAL, until - now, left)
        else:
            raise self._give_up()
        for earlier in attempts[1:]:
            earlier.wait = EARLIER_ATTEMPT_WAIT
        return attempts

    def record_sent(self, attempt: Attempt, now: float) -> None:
        """Records that the request is on its way."""
        if self._open or isinstance(self._failure, OutcomeUnknownError):
            self._request.is_duplicated = True
            self._hedge_at = now + self._delay
        else:
            self._hedge_at, self._give_up_at = now + self._request.hold + self._delay, now + self._timeout
        attempt.is_sent = True
        self._open.insert(0, attempt)

    def record_rejection(self, attempt: Attempt) -> None:
        """Records that the request was not executed, and that this attempt sends it with other credentials."""
        if attempt in self._open:
            self._open.remove(attempt)

    def record_failure(self, attempt: Attempt, error: Failure, now: float) -> None:
        """Records that an attempt has ended without a result."""
        # Timers can end a little early.
        is_slow_connect = attempt not in self._open and now - attempt.began >= 0.9 * attempt.connect_timeout
        self._slow_connects += is_slow_connect
        self._failure = _more_telling(self._failure, self._prefer_answer(attempt, error))
        self.record_rejection(attempt)
        self._route.last_failure = str(self._failure)
        if not self._open and isinstance(self._failure, OutcomeUnknownError):
            self._is_next_due = False
        elif len(self._tried) < len(self._route.servers):
            self._is_next_due = True
        elif isinstance(error, OverloadError) and not self._request.is_keep_alive:
            self._is_next_due = False
        elif self._delay < math.inf and now < self._began + self._timeout:
            # A new connection may lead to another node.
            self._is_next_due |= attempt.is_on_old_connection or is_slow_connect

    def record_response(self, attempt: Attempt) -> Choice:
        """Records the response that counts. Returns the choice to which its connection belongs."""
        self._route.last_failure = None
        self._route.last_answer = None
        if attempt.index != attempt.choice.index or (self._request.is_keep_alive and not attempt.is_first):
            return self._route.move(attempt.choice, attempt.index)
        return attempt.choice

    def _prefer_answer(self, attempt: Attempt, error: Failure) -> Failure:
        """Gives a failure to connect the text of another server's answer. The pause after it stays the same."""
        if not isinstance(error, UnavailableError) or isinstance(error, ForeignResponseError) or error.is_final:
            return error
        answer = self._route.last_answer or self._answer
        if attempt in self._open:
            self._answer = self._route.last_answer = Answer(attempt.index, str(error))
        elif answer and not attempt.is_sent:
            if answer.server_index != attempt.index:
                return UnavailableError(answer.text)
            self._answer = self._route.last_answer = None
        return error

    def _is_hedge_due(self, now: float) -> bool:
        if not self._open or self._delay == math.inf:
            return False
        if self._choice is not self._route.choice:
            return True
        return now >= self._hedge_at and (self._request.is_keep_alive or self._route.admit_hedge(now))

    def _begin(self, now: float) -> Attempt:
        if self._choice is not self._route.choice:
            self._choice, self._tried = self._route.choice, []
        index = self._next_index()
        attempt = Attempt(self._choice, index, not self._tried, now, self._connect_timeout())
        self._tried.append(index)
        self._is_next_due, self._hedge_at = False, now + self._delay
        return attempt

    def _next_index(self) -> int:
        return (self._choice.index + len(self._tried)) % len(self._route.servers)

    def _connect_timeout(self) -> float:
        """Nothing else happens while an attempt connects, so a hedged request soon gives that up. If half of the
        servers were too slow, it is more likely the network, and each attempt gets twice the time."""
        if self._open or not self._slow_connects:
            return self._delay
        doublings = max(self._slow_connects + 1 - max(len(self._route.servers) // 2, 1), 0)
        return min(self._delay * (1 << doublings), self._timeout)

    def _give_up(self) -> Failure:
        if self._open:
            url = self._route.servers[self._open[-1].index].url
            answer = self._route.last_answer or self._answer
            cause = answer.text if answer else f"{url} gave no answer: timed out"
            self._failure = OutcomeUnknownError(f"{cause}; the request may have been executed")
        assert self._failure is not None
        if isinstance(self._failure, OutcomeUnknownError) and self._next_index() != self._choice.index:
            # The server may be frozen: the next request begins elsewhere.
            self._route.move(self._choice, self._next_index())
        return self._failure


def _more_telling(earlier: Failure | None, later: Failure) -> Failure:
    """An unknown outcome stays unknown. Otherwise another try is of use if any of the servers may come back."""
    if isinstance(earlier, OutcomeUnknownError):
        return earlier
    if earlier and isinstance(later, UnavailableError) and later.is_final and not earlier.is_final:
        return earlier
    return later
