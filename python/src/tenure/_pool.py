"""The idle connections to one server, and what is known about how long they last.

A request that is sent while the other side closes the connection has an unknown outcome, and a message cannot be sent
again then. A look at the connection finds those that have ended. But some proxies close each one a moment after the
first response, without notice. So a connection is used again only after a probe, a request without an effect, has shown
that connections to this server last.
"""

from dataclasses import dataclass

from tenure._clock import now
from tenure._credentials import Credentials
from tenure._http import Stream
from tenure._route import Choice

# Longest life of an unused connection. It is below the server's 75 s, so that the client closes it first.
IDLE_MAX = 60.0
# How long the number of responses after which a connection has broken is the limit for all others.
LIMIT_AGE_MAX = 10.0


@dataclass(slots=True)
class Connection:
    """A connection to a server."""

    stream: Stream
    credentials: Credentials
    choice: Choice
    responses: int = 0
    idle_since: float = 0.0


class Pool:
    """Threads and signal handlers can use it at once."""

    def __init__(self) -> None:
        self.needs_probe = True
        self._idle: list[Connection] = []
        self._responses_max, self._limited_until = 0, 0.0

    def take(self, credentials: Credentials, choice: Choice) -> Connection | None:
        """A connection that is still open, has these credentials, and is not from before the last move."""
        while self._idle:
            try:
                connection = self._idle.pop()
            except IndexError:
                # Another thread took it.
                return None
            try:
                is_current = connection.credentials is credentials and connection.choice is choice
                if is_current and now() - connection.idle_since < IDLE_MAX:
                    if connection.stream.is_open():
                        return connection
                    # Something else may be listening there now.
                    self.needs_probe = True
            except BaseException:
                connection.stream.close()
                raise
            connection.stream.close()
        return None

    def put(self, connection: Connection) -> None:
        """Keeps a connection whose response was read to its end."""
        connection.idle_since = now()
        if connection.idle_since < self._limited_until and connection.responses >= self._responses_max:
            connection.stream.close()
        else:
            self._idle.append(connection)

    def record_break(self, connection: Connection) -> None:
        """Records that a request got no response on this connection."""
        if connection.responses:
            self.needs_probe = True
            self._responses_max, self._limited_until = connection.responses, now() + LIMIT_AGE_MAX

    def close(self) -> None:
        """Closes what is not in use."""
        while True:
            try:
                connection = self._idle.pop()
            except IndexError:
                return
            connection.stream.close()
