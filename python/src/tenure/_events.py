"""Reads server-sent events."""

import asyncio
import json
from typing import Any

from tenure._http import Body, Quiet, Stream
from tenure._signals import raise_if_from_handler


class Event:
    """One event of a stream."""

    __slots__ = ("data", "id", "name")

    def __init__(self, block: str) -> None:
        self.id: str | None = None
        self.name, data = "", []
        for line in block.split("\n"):
            field, _, value = line.partition(":")
            value = value.removeprefix(" ")
            if field == "id":
                self.id = value
            elif field == "event":
                self.name = value
            elif field == "data":
                data.append(value)
        self.data = "\n".join(data)

    def json(self) -> Any:
        """The data."""
        return json.loads(self.data)


class EventReader:
    """Reads an open stream of events."""

    # Longest event. A longer one is not from a Tenure server.
    EVENT_BYTES_MAX = 4 * 1024 * 1024

    def __init__(self, stream: Stream, body: Body) -> None:
        self._stream, self._body = stream, body
        self._pending = b""
        self._is_closed = False

    async def next(self, until: float | None = None) -> Event | None:
        """The next event that has an id or data. Raises `Quiet` if none has come `until` then.

        `None`: the stream has ended, has failed, was silent for too long, or belongs to another process.
        """
        try:
            event = None if self._is_closed or self._stream.is_inherited() else await self._read(until)
        except (Quiet, asyncio.CancelledError):
            raise
        except BaseException as error:
            # An exception can arrive between two steps of reading, so bytes may be lost.
            self.close()
            # If another thread has closed the socket, TLS raises `ValueError` and eventlet `EOFError`.
            if not isinstance(error, OSError | ValueError | EOFError):
                raise
            raise_if_from_handler(error)
            return None
        if event is None:
            self.close()
        return event

    def close(self) -> None:
        """Closes the connection, also while another thread or task waits for the next event."""
        self._is_closed = True
        self._stream.shut_down()

    async def _read(self, until: float | None) -> Event | None:
        while True:
            end = self._pending.find(b"\n\n")
            if end < 0:
                part = await self._body.read(until)
                if not part or len(self._pending) > self.EVENT_BYTES_MAX:
                    return None
                self._pending += part.replace(b"\r", b"")
                continue
            block, self._pending = self._pending[:end], self._pending[end + 2 :]
            event = Event(block.decode(errors="replace"))
            if event.id is not None or event.data:
                return event
