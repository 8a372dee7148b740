"""Shortens the sessions of the drivers for OpenStack to what the API key's `max_ttl` allows."""

import logging
from collections.abc import Callable

from tenure._arguments import TTL_MIN
from tenure._session import Session
from tenure.errors import RequestError

_WARNING = "the API key's max_ttl is below %g s, so locks last only %g s if this program is cut off: raise max_ttl"


class TtlFallback:
    """The clients of a driver share one, and so log one warning."""

    def __init__(self, usual_ttl: float) -> None:
        self._usual_ttl = usual_ttl
        self._has_warned = False

    def open(self, request: Callable[[float], Session], wanted_ttl: float) -> Session:
        """Tries the whole TTL for each session, because the key can change."""
        ttl = wanted_ttl
        while True:
            try:
                session = request(ttl)
                break
            except RequestError as error:
                if error.fields.get("field") != "ttl" or (shorter := self._shorten(ttl, error)) >= ttl:
                    raise
                ttl = shorter
        if ttl < wanted_ttl and not self._has_warned:
            self._has_warned = True
            session.reporter.log(logging.WARNING, _WARNING, wanted_ttl, ttl)
        return session

    def _shorten(self, ttl: float, error: RequestError) -> float:
        if error.fields.get("limit") == "ttl_ms":
            return float(error.fields["max"]) / 1000
        # An older server does not send its maximum. A key that allows the usual TTL gets no less.
        return max(ttl / 2, self._usual_ttl if ttl > self._usual_ttl else TTL_MIN)
