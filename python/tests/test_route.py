"""The choice of server and connection, without a clock and without a network."""

import math

import pytest

from tenure import OutcomeUnknownError, UnavailableError, _url
from tenure._http import Request
from tenure._route import HEDGES_PER_SECOND_MAX, Attempt, Attempts, Route

TIMEOUT = 6.0


def route_to(count: int) -> Route:
    return Route(_url.parse(",".join(f"http://node-{index}" for index in range(count))).servers)


def keep_alive() -> Request:
    return Request("POST", "/", hedge_delay=1.0, is_keep_alive=True)


def acquire(hold: float = 0.0) -> Request:
    return Request("POST", "/", hedge_delay=1.0, hold=hold)


class Sending:
    """Does what the transport does, at the time that the waits add up to."""

    def __init__(self, route: Route, request: Request) -> None:
        self.now = 0.0
        self.attempts = Attempts(route, request, request.hold + TIMEOUT, self.now)
        self.sent: list[Attempt] = []
        self.round: list[Attempt] = []

    def next(self) -> Attempt:
        """Waits in silence for the next attempt."""
        while (first := self._next_round()[0]) in self.sent:
            self.now += sum(attempt.wait for attempt in self.round)
        return first

    def send(self) -> Attempt:
        self.sent.append(self.next())
        self.attempts.record_sent(self.sent[-1], self.now)
        return self.sent[-1]

    def send_all(self) -> None:
        """Goes on in silence until the error."""
        for _ in range(100):
            self.send()

    def refuse(self, error: UnavailableError | None = None) -> None:
        self.attempts.record_failure(self.next(), error or UnavailableError("refused"), self.now)

    def connect_in_vain(self) -> float:
        attempt = self.next()
        self.now += attempt.connect_timeout
        self.attempts.record_failure(attempt, UnavailableError("timed out"), self.now)
        return attempt.connect_timeout

    def schedule(self) -> list[tuple[float, int]]:
        return [(round(attempt.began, 1), attempt.index) for attempt in self.sent]

    def _next_round(self) -> list[Attempt]:
        self.round = self.attempts.next_round(self.now)
        return self.round


def test_late_request_goes_to_one_more_server_each_second() -> None:
    sending = Sending(route_to(5), keep_alive())
    with pytest.raises(OutcomeUnknownError, match="node-0 gave no answer: timed out"):
        sending.send_all()
    assert sending.schedule() == [(0, 0), (1, 1), (2, 2), (3, 3), (4, 4), (5, 0)]
    assert sending.round == sending.sent[::-1]
    assert sending.now == pytest.approx(TIMEOUT, abs=0.01)


def test_server_that_answers_first_is_preferred() -> None:
    route = route_to(5)
    old, sending = route.choice, Sending(route, keep_alive())
    winner = [sending.send() for _ in range(4)][2]
    assert sending.attempts.record_response(winner) is route.choice
    assert old.is_left.is_done()
    assert Sending(route, acquire()).send().index == 2
    assert route.server_for_stream(route.choice).host == "node-2"


@pytest.mark.parametrize("count", [1, 3])
def test_slow_server_that_still_answers_first_stays_preferred(count: int) -> None:
    route, request = route_to(count), keep_alive()
    old, sending = route.choice, Sending(route, request)
    first = sending.send()
    assert not request.is_duplicated
    sending.send()
    assert request.is_duplicated
    assert sending.attempts.record_response(first) is route.choice is old


@pytest.mark.parametrize(("request_", "moves"), [(keep_alive(), True), (acquire(), False)])
def test_behind_one_address_only_a_keep_alive_moves_the_client(request_: Request, moves: bool) -> None:
    route = route_to(1)
    old, sending = route.choice, Sending(route, request_)
    first, second = sending.send(), sending.send()
    assert (first.is_first, second.is_first) == (True, False)
    assert sending.attempts.record_response(second) is route.choice
    assert old.is_left.is_done() == moves


def test_held_request_is_late_only_after_its_hold() -> None:
    sending = Sending(route_to(3), acquire(hold=3))
    for _ in range(3):
        sending.send()
    assert sending.schedule() == [(0, 0), (4, 1), (5, 2)]


def test_held_request_follows_a_move_and_does_not_undo_it() -> None:
    route = route_to(5)
    sending = Sending(route, acquire(hold=3))
    first = sending.send()
    new = route.move(route.choice, 3)
    assert sending.send().is_first
    assert sending.schedule() == [(0, 0), (0, 3)]
    assert sending.attempts.record_response(first) is not new
    assert route.choice is new


def test_response_from_before_a_move_does_not_move_the_client() -> None:
    route = route_to(3)
    sending = Sending(route, keep_alive())
    second = [sending.send(), sending.send()][1]
    new = route.move(route.choice, 2)
    sending.attempts.record_response(second)
    assert route.choice is new


def test_other_requests_are_sent_once_and_the_next_begins_elsewhere() -> None:
    route = route_to(3)
    sending = Sending(route, Request("POST", "/"))
    assert sending.send().connect_timeout == math.inf
    with pytest.raises(OutcomeUnknownError):
        sending.send()
    assert route.choice.index == 1
    moved = Sending(route, Request("POST", "/"))
    moved.send()
    route.move(route.choice, 0)
    with pytest.raises(OutcomeUnknownError):
        moved.send()
    assert route.choice.index == 0


def test_nothing_is_hedged_on_one_unix_socket() -> None:
    sending = Sending(Route(_url.parse("unix:/s").servers), keep_alive())
    sending.send()
    with pytest.raises(OutcomeUnknownError):
        sending.send()


def test_request_that_was_not_executed_goes_on_at_once() -> None:
    sending = Sending(route_to(3), Request("POST", "/"))
    sending.refuse(UnavailableError("certificate", is_final=True))
    sending.refuse(UnavailableError("starting"))
    sending.refuse(UnavailableError("certificate", is_final=True))
    with pytest.raises(UnavailableError, match="starting"):
        sending.next()
    assert sending.now == 0


def test_rejection_of_a_hedge_leaves_the_outcome_unknown() -> None:
    sending = Sending(route_to(2), acquire())
    first = sending.send()
    sending.refuse()
    sending.attempts.record_failure(first, OutcomeUnknownError("reset"), sending.now)
    with pytest.raises(OutcomeUnknownError):
        sending.next()


def test_503_on_an_old_connection_is_followed_by_one_new_connection() -> None:
    sending = Sending(route_to(1), keep_alive())
    first = sending.send()
    first.is_on_old_connection = True
    sending.attempts.record_failure(first, UnavailableError("no majority"), 0)
    sending.attempts.record_failure(sending.send(), UnavailableError("no majority"), 0)
    with pytest.raises(UnavailableError):
        sending.next()
    assert sending.schedule() == [(0, 0), (0, 0)]


@pytest.mark.parametrize("live", range(3))
def test_answer_is_reported_until_its_server_refuses_connections(live: int) -> None:
    route = route_to(3)
    sending = Sending(route, acquire())
    for index in range(3):
        if index == live:
            sending.attempts.record_failure(sending.send(), UnavailableError("no majority", retry_after=1), 0)
        else:
            sending.refuse()
    with pytest.raises(UnavailableError, match="no majority") as raised:
        sending.next()
    # The pause is still that of the last attempt.
    assert raised.value.retry_after == (1 if live == 2 else 0)
    sending = Sending(route, acquire())
    for index in range(3):
        sending.refuse()
        assert str(route.late_error()) == ("no majority" if index < live else "refused")


def test_answer_is_forgotten_after_a_success() -> None:
    route = route_to(2)
    sending = Sending(route, acquire())
    sending.attempts.record_failure(sending.send(), UnavailableError("no majority"), 0)
    sending.attempts.record_response(sending.send())
    Sending(route, acquire()).refuse()
    assert str(route.late_error()) == "refused"


@pytest.mark.parametrize(("count", "timeouts"), [(1, [1, 2, 4]), (3, [1, 2, 4]), (5, [1, 1, 2, 4, 6])])
def test_slow_network_gets_more_time_to_connect(count: int, timeouts: list[float]) -> None:
    sending = Sending(route_to(count), keep_alive())
    assert [sending.connect_in_vain() for _ in timeouts] == timeouts
    with pytest.raises(UnavailableError):
        sending.next()


def test_hedges_are_limited_except_for_keep_alives() -> None:
    route = route_to(3)
    sendings = [Sending(route, request) for request in [*(acquire() for _ in range(20)), keep_alive()]]
    for sending in sendings:
        sending.send()
    hedged = [len(sending.attempts.next_round(1.0)) == 2 for sending in sendings]
    assert hedged == [True] * HEDGES_PER_SECOND_MAX + [False] * (20 - HEDGES_PER_SECOND_MAX) + [True]
    assert len(sendings[-2].attempts.next_round(2.0)) == 2
