"""Keeps a call that does not wait alive until the lock of a holder that has crashed long ago is free.

Without a server, a TTL passes only while a program runs. The program `tenure` reports a holder as overdue if its TTL is
over by the date. That is no proof, so the call repeats its request until the whole TTL, or a renewal, was observed.
"""

import math

from tenure.errors import LockHeldError, RequestError

# How long a call watches: a TTL of 30 s, and a second for its requests.
WATCH_MAX = 31.0
POLL_INTERVAL = 0.25


class OverdueWatch:
    """What one call has seen of overdue holders."""

    def __init__(self) -> None:
        self._give_up_at = math.inf
        self._token: object = None
        self._left = math.inf

    def delay_after(self, error: LockHeldError, now: float) -> float:
        """The delay before the next request. Raises the error for the caller if there is none."""
        token, left = error.fields.get("token"), float(error.fields["retry_after"])
        if token == self._token and left > self._left:
            # It has renewed, so one of the clocks is wrong.
            raise error
        self._token, self._left, self._give_up_at = token, left, min(self._give_up_at, now + WATCH_MAX)
        if now + left <= self._give_up_at:
            return POLL_INTERVAL
        raise RequestError(
            f"{error}, but its time is over by the date, so its holder has probably crashed. Without a server, that"
            f" time passes only while a client waits: acquire it once with wait={int(left) + 2}, or end it with"
            " `tenure break`",
            code="bad_request",
            fields=error.fields,
        ) from None
