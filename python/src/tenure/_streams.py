"""Streams of changes and of messages. A lost connection is made again."""

import threading
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Generic, TypeVar

from tenure import _arguments, _process, _retry
from tenure._client import Client, new_request_id
from tenure._clock import now
from tenure._events import Event, EventReader
from tenure._http import Quiet, Response
from tenure._signals import raise_if_from_handler
from tenure.errors import ConflictError, OutcomeUnknownError, RequestError, UnavailableError

T = TypeVar("T")

# Shortest time between two writes of a consumer's position. After a crash the changes of this time are repeated.
STORE_INTERVAL = 1.0
# How often it is stored if nothing happens.
STORE_IDLE_INTERVAL = 300.0
# How often a start is repeated because another program started as the same consumer.
STARTS_MAX = 20


@dataclass(frozen=True)
class Change:
    """A change of a lock, a row or a resource."""

    kind: str
    """`lock`, `row` or `resource`; `resync`: changes are missing here, so read the state again."""
    cursor: str
    """The position after it: continue from there with `after`."""
    action: str = ""
    """What happened, such as `granted`, `create` or `ACTIVE`."""
    name: str = ""
    """The lock, the key of the row, or the id of the resource."""
    table: str = ""
    """The table of the row, or the kind of the resource."""
    revision: int = 0
    """It rises with each change of the same lock, row or resource."""
    value: Any = None
    """The new value of the row or resource."""
    topic: str | None = None
    fields: Mapping[str, Any] = field(default_factory=dict, repr=False)
    """All fields, as the HTTP API has them."""
    at: datetime | None = None
    """When it happened, in UTC. `None` for `resync`, and if an older version of the server has stored it."""
    under: str | None = None
    """Of a lock: the lock under which it was requested, as by a nested `tenure lock`."""


@dataclass(frozen=True)
class Message:
    """A message to a topic."""

    topic: str
    value: Any = None
    is_gap: bool = False
    """No message: some of this topic may be missing here."""


class EventStream(Generic[T]):
    """Events that are read one after the other, over lost connections."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._events: EventReader | None = None
        self._pending: deque[T] = deque()
        self._failures = 0
        self._was_open = self._is_closed = False

    def _path(self) -> str:
        """Where the stream continues."""
        raise NotImplementedError

    def _read(self, event: Event) -> list[T]:
        """What an event means for the caller."""
        raise NotImplementedError

    async def open(self) -> None:
        """Connects. Everything from now on is in the stream. Once it was open, it is connected again for ever."""
        began = now()
        while self._events is None and not self._is_closed:
            transport = self._client.transport()
            try:
                self._events = await transport.open(self._path())
                self._was_open = True
            except (UnavailableError, OutcomeUnknownError) as error:
                raise_if_from_handler(error)
                is_too_late = not self._was_open and now() - began >= transport.retry
                if is_too_late or getattr(error, "is_final", False):
                    raise
                await self._pause(error.retry_after)

    async def _pause(self, retry_after: float = 0.0) -> None:
        self._failures += 1
        await self._client.transport().io.sleep(_retry.delay(self._failures, retry_after, _retry.jitter()))

    async def _receive(self) -> Event | None:
        """The next event; `None` if the connection has ended. Raises `Quiet`."""
        event, events = None, self._events
        if events:
            event = await events.next(self._quiet_until())
            if event is None or event.name == "end":
                events.close()
                self._events = None
                return None
        return event

    async def next(self) -> T | None:
        """The next one; `None` when the stream was closed."""
        while not self._pending:
            await self.open()
            if self._pending:
                break
            try:
                event = await self._receive()
            except Quiet:
                await self._idle()
                continue
            if self._is_closed:
                self._disconnect()
                return None
            if event is None:
                await self._pause()
                continue
            self._failures = 0
            self._pending.extend(self._read(event))
            if not self._pending:
                await self._idle()
        return self._pending.popleft()

    def _quiet_until(self) -> float | None:
        """When `_idle` is due if nothing comes."""
        return None

    async def _idle(self) -> None:
        """Called from time to time while nothing comes."""

    def _disconnect(self) -> None:
        if self._events:
            self._events.close()
            self._events = None

    async def close(self) -> None:
        """Ends the stream."""
        self._is_closed = True
        self._disconnect()

    def __del__(self) -> None:
        # A loop over it may end early.
        self._disconnect()


class ChangeStream(EventStream[Change]):
    """Changes in the order in which they were committed; see `Tenure.changes`."""

    def __init__(
        self, client: Client, after: str | None, filters: Mapping[str, object], consumer: object, since: object = None
    ) -> None:
        super().__init__(client)
        if after is not None and since is not None:
            raise _arguments.invalid("after cannot be combined with since: pass only one of these arguments")
        self._after = after
        self._since = None if since is None else _arguments.past_time(since, "since")
        self._filters = {name: _arguments.prefix(value, name) for name, value in filters.items() if value is not None}
        self._consumer = None if consumer in (None, "") else Consumer(client, _arguments.name(consumer, "consumer"))

    def _path(self) -> str:
        filters: dict[str, str | None] = dict(self._filters)
        if table := filters.get("table"):
            filters["table"] = self._client.prefix + table
        elif self._client.prefix:
            # It stands before the name of a lock, and before the table of a row: `_is_wanted` selects.
            filters["prefix"] = None
        return "/v1/changes" + self._client.query(after=self._since if self._after is None else self._after, **filters)

    def _is_wanted(self, change: Change, data: Mapping[str, Any]) -> bool:
        """Whether its name begins with the prefixes of the URL and of the caller."""
        full = data.get("name") if change.kind == "lock" else data.get("table") or data.get("resource")
        names = [change.name, f"{change.table}/{change.name}"] if change.kind == "resource" else [change.name]
        prefix = self._filters.get("prefix") or ""
        return str(full).startswith(self._client.prefix) and any(name.startswith(prefix) for name in names)

    def _read(self, event: Event) -> list[Change]:
        if event.id is not None:
            self._after = event.id
        cursor = event.id or ""
        if event.name == "resync":
            return [Change("resync", cursor)]
        if event.name != "change":
            return []
        data = event.json()
        kind = str(data.get("kind"))
        name = {"lock": "name", "row": "key"}.get(kind, "id")
        table = str(data.get("table") or data.get("resource") or "")
        change = Change(
            kind=kind,
            cursor=cursor,
            action=str(data.get("action")),
            name=self._client.short(str(data.get(name))) if kind == "lock" else str(data.get(name)),
            table=self._client.short(table),
            revision=int(data.get("revision") or 0),
            value=data.get("value"),
            topic=data.get("topic"),
            fields=data,
            # Python 3.10 does not read the Z.
            at=datetime.fromisoformat(data["at"].replace("Z", "+00:00")) if data.get("at") else None,
            under=self._client.short(data["under"]) if data.get("under") else None,
        )
        return [change] if self._is_wanted(change, data) else []

    async def open(self) -> None:
        if self._consumer and not self._consumer.has_begun:
            if self._since:
                # A consumer stores a cursor, not a time.
                await self._connect()
                self._disconnect()
            self._after = await self._consumer.begin(self._after)
        await self._connect()

    async def _connect(self) -> None:
        await super().open()
        # The first event has the position at which the stream begins.
        while self._after is None and not self._is_closed:
            if event := await self._receive():
                self._pending.extend(self._read(event))
            else:
                await self._pause()
                await super().open()

    async def next(self) -> Change | None:
        if self._consumer and self._consumer.process is not _process.current():
            # A forked process is another program, which takes over at the stored position.
            self._consumer = Consumer(self._client, self._consumer.name)
            self._pending.clear()
            self._disconnect()
        if self._consumer:
            await self._consumer.commit()
        change = await super().next()
        if self._consumer and change:
            self._consumer.returned(change.cursor)
        return change

    def _quiet_until(self) -> float | None:
        return self._consumer.due_at() if self._consumer else None

    async def _idle(self) -> None:
        if self._consumer and self._after:
            await self._consumer.idle(self._after)

    async def close(self) -> None:
        await super().close()
        if self._consumer and self._consumer.process is _process.current():
            await self._consumer.store()


class Consumer:
    """The position of a reader, stored at the server. A later program with the same name continues from there."""

    def __init__(self, client: Client, name: str) -> None:
        self._client, self.name, self.process = client, name, _process.current()
        self._revision: int | None = None
        self._stored_at = 0.0
        self._done: str | None = None
        self._returned: str | None = None
        # The last write, until it is answered. Repeated under the same key, it is the same write.
        self._unanswered: tuple[str, Mapping[str, str]] | None = None
        # The end of a program may come while another thread stores the position.
        self._writing = threading.Lock()
        self.has_begun = False

    async def begin(self, new: str | None) -> str | None:
        """The position to continue from. Writing it makes an earlier program with this name fail."""
        self._path = f"/v1/consumers/{self._client.quote(self._client.prefix + self.name)}"
        for _ in range(STARTS_MAX):
            try:
                found = (await self._client.call("GET", self._path)).json()
                cursor, self._revision = str(found["cursor"]), int(found["revision"])
            except RequestError as error:
                if error.code != "not_found":
                    raise
                cursor = new if new is not None else await self._present()
            self._done, self._unanswered = cursor, None
            try:
                await self.store()
            except ConflictError:
                self._revision = None
                continue
            self.has_begun = True
            return cursor
        raise UnavailableError(f"other programs keep starting as the consumer {self.name}: give each its own name")

    async def _present(self) -> str:
        """The present position, which every list returns."""
        return str((await self._client.call("GET", "/v1/locks?limit=1")).json()["cursor"])

    def returned(self, cursor: str) -> None:
        """Records what the caller works on now."""
        self._returned = cursor

    def due_at(self) -> float | None:
        """When the position has to be stored; `None`: it is."""
        return None if self._done is None and self._unanswered is None else self._stored_at + STORE_INTERVAL

    async def commit(self) -> None:
        """The caller is done with what it got last. Stored once a second at most."""
        if self._returned is not None:
            self._done, self._returned = self._returned, None
            self._client.state().before_close[self] = lambda: self._store(self._client.call_at_end)
        if now() - self._stored_at >= STORE_INTERVAL:
            try:
                await self.store()
            except (UnavailableError, OutcomeUnknownError) as error:
                raise_if_from_handler(error)
                # The stream waits for a server as long as it takes, and this is tried again.
                self._stored_at = now()

    async def idle(self, cursor: str) -> None:
        """Nothing is left to do up to this position. It is stored before the server deletes the changes after the old
        one, but rarely, because each write is a change, too."""
        if now() - self._stored_at >= STORE_IDLE_INTERVAL:
            self._done = cursor
        await self.commit()

    async def store(self) -> None:
        """Stores the position if it has changed."""
        await self._store(self._client.call)

    async def _store(self, call: Callable[..., Awaitable[Response]]) -> None:
        if not self._writing.acquire(blocking=False):
            self._stored_at = now()
            return
        try:
            while write := self._next_write():
                cursor, headers = write
                answer = await call("PUT", self._path, {"cursor": cursor}, headers)
                self._revision, self._stored_at, self._unanswered = int(answer.json()["revision"]), now(), None
            self._client.state().before_close.pop(self, None)
        except ConflictError as error:
            self._done = self._unanswered = None
            if not self.has_begun:
                raise
            text = f"another program continues as the consumer {self.name}: stop this one, or give each its own name"
            raise ConflictError(text, code=error.code, fields=error.fields) from None
        finally:
            self._writing.release()

    def _next_write(self) -> tuple[str, Mapping[str, str]] | None:
        if self._unanswered is None and self._done is not None:
            condition = {"If-None-Match": "*"} if self._revision is None else {"If-Match": f'"{self._revision}"'}
            self._unanswered = self._done, {**condition, "Idempotency-Key": new_request_id()}
            self._done = None
        return self._unanswered


class MessageStream(EventStream[Message]):
    """Messages to some topics; see `Tenure.subscribe`."""

    def __init__(self, client: Client, topics: tuple[object, ...]) -> None:
        super().__init__(client)
        self._topics = [_arguments.name(topic, "topic") for topic in topics]

    def _path(self) -> str:
        prefix, quote = self._client.prefix, self._client.quote
        return "/v1/messages?" + "&".join(f"topic={quote(prefix + topic)}" for topic in self._topics)

    async def open(self) -> None:
        if self._events is not None:
            return
        if self._was_open:
            self._pending.extend(Message(topic, is_gap=True) for topic in self._topics)
        await super().open()
        # The server has subscribed when it says so for every topic.
        missing = len(set(self._topics))
        while missing and not self._is_closed:
            event = await self._receive()
            if event is None:
                await self._pause()
                await super().open()
                missing = len(set(self._topics))
            elif event.name == "subscribe":
                missing -= 1
            else:
                self._pending.extend(self._read(event))

    def _read(self, event: Event) -> list[Message]:
        if event.name == "message":
            data = event.json()
            return [Message(self._client.short(str(data["channel"])), data["data"])]
        if event.name == "recovered":
            return [Message(self._client.short(str(topic)), is_gap=True) for topic in event.json()["channels"]]
        return []
