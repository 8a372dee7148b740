"""Shortens the sessions of the drivers for OpenStack to what the API key's `max_ttl` allows."""

import logging
from collections.abc import Callable

from tenure._session import Session
from tenure.errors import RequestError

_WARNING = "the API key's max_ttl is below %g s, so locks last only %g s if this program is cut off: raise max_ttl"


class TtlFallback:
    """The clients of a driver share one, and so log one warning."""

    def __init__(self) -> None:
        self._has_warned = False

    def open(self, request: Callable[[float], Session], wanted_ttl: float) -> Session:
        """Tries the whole TTL for each session, because the key can change."""
        try:
            return request(wanted_ttl)
        except RequestError as error:
            if error.fields.get("limit") != "ttl_ms":
                raise
            ttl = float(error.fields["max"]) / 1000
        session = request(ttl)
        if not self._has_warned:
            self._has_warned = True
            session.reporter.log(logging.WARNING, _WARNING, wanted_ttl, ttl)
        return session
