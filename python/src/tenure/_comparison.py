"""Tells the server which requests of a session are open, so that it finds the writes that its storage has lost.

The server cancels a request that two comparisons in a row have left out. So each ticket of the session is listed, in
any state. One that has its number and is not registered yet is not sent yet either, and the next comparison lists it.
"""

import contextlib
from collections.abc import Mapping, Sequence
from typing import Any

from tenure import _process
from tenure._clock import now
from tenure._http import Request
from tenure._io import run
from tenure._lease import Cause
from tenure._route import Choice
from tenure._session import Session
from tenure._ticket import Ticket
from tenure._transport import Transport, encode
from tenure.errors import TenureError

# A page ends when its requests have so many locks.
PAGE_LOCKS_MAX = 256

Fields = Mapping[str, Any]


def page(requests: Mapping[int, Fields], below: int, differences: Sequence[Fields]) -> dict[str, Any]:
    """The body of a comparison without the session. `requests`: all open ones, by their numbers."""
    listed: dict[int, Fields] = {}
    locks = 0
    lowest = 0
    for number in sorted((number for number in requests if number < below), reverse=True):
        if locks >= PAGE_LOCKS_MAX:
            lowest = min(listed)
            break
        request = requests[number]
        listed[number] = request
        locks += len(request.get("holds") or request.get("waits") or ()) or 1
    differing = (difference["number"] for difference in differences)
    listed.update({number: requests[number] for number in differing if number in requests})
    return {"requests": list(listed.values()), "from": lowest, "below": below, "differences": differences}


class Comparisons:
    """Those of one session. They have a connection of their own, whose failures do not move the client."""

    def __init__(self, shared: Transport) -> None:
        self._shared = shared
        self._choice: Choice = shared.route.choice
        self._transport = shared.only_to(self._choice)
        self._differences: Sequence[Fields] = []
        self._next_below = 0
        """0: the next page begins at the top."""

    def follow(self, session: Session) -> None:
        """Compares each time the keeper asks for it, until the session ends."""
        while not session.is_over():
            session.comparison_wakeup.wait()
            self._compare(session)
            # A keep-alive that has met a comparison in flight causes no further one.
            session.comparison_wakeup.wait(0.0)

    def close(self, session: Session) -> None:
        """Tells the server if it has lost the whole session."""
        if session.has_vanished and session.process is _process.current():
            with contextlib.suppress(TenureError):
                self._send(session, {})
        self._transport.close()

    def _compare(self, session: Session) -> None:
        last_number = session.last_number
        requests = {ticket.number: _state_of(ticket) for ticket in list(session.tickets)}
        body = page(requests, self._next_below or max([last_number, *requests]) + 1, self._differences)
        # Only now, because a session that has ended forgets tickets whose work still runs.
        if session.is_over():
            return
        self._next_below = body["from"]
        try:
            answer = self._send(session, body)
        except TenureError:
            return
        self._differences = answer["differences"]
        _apply(session, answer)

    def _send(self, session: Session, fields: Fields) -> Any:
        if (choice := self._shared.route.choice) is not self._choice:
            self._transport.close()
            self._transport = self._shared.only_to(choice)
            self._choice = choice
        data = encode({"session": session.secret, **fields})
        request = Request("POST", f"/v1/sessions/{session.id}/compare", data, expects="differences")
        return run(self._transport.send_now(request)).json()


def _state_of(ticket: Ticket) -> Fields:
    if _is_holding(ticket):
        holds = [{"name": name, "token": token} for name, token in ticket.tokens.items()]
        return {"number": ticket.number, "holds": holds}
    if ticket.session.waiters.is_queued(ticket.request_id):
        return {"number": ticket.number, "waits": ticket.names}
    return {"number": ticket.number}


def _is_holding(ticket: Ticket) -> bool:
    # An operation on a resource has a token, and no lease.
    if not (ticket.lease and ticket.tokens and ticket.time_left(now())):
        return False
    is_ending = not ticket.entries or ticket.is_handing_over or ticket in ticket.session.releases
    return not (is_ending or ticket.is_released_elsewhere)


def _apply(session: Session, answer: Fields) -> None:
    lost = set(answer["lost"])
    released = set(answer["released"])
    repeat = set(answer["repeat"])
    for ticket in list(session.tickets):
        if ticket.number in lost and ticket.tokens:
            ticket.lose(Cause("unknown"))
        if ticket.number in released:
            ticket.is_released_elsewhere = True
        if ticket.number in repeat:
            session.waiters.repeat(ticket.request_id)
