"""A subscription whose topics change while it is read.

Each topic is a stream of its own. One stream for all would have to be replaced at each change, and messages have no
numbers by which two streams could be joined. Its URL would also hold fewer than 200 UUIDs.
"""

import contextlib
import itertools
import logging
import math
import secrets
import socket
import threading
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from tenure import _arguments, _process, _retry
from tenure._client import Client
from tenure._clock import now
from tenure._multiplex import Arrival, Streams
from tenure._problems import OverloadError, closed, is_rate_limit
from tenure._streams import Message
from tenure._sync import Latch, Wakeup
from tenure._transport import ANSWER_MAX
from tenure.errors import RequestError, SettingsError, TenureError, UnavailableError

log = logging.getLogger("tenure")

# Messages that wait for the callback. If there are more, a gap replaces them.
BACKLOG_MAX = 10_000
_GAP = Message("", is_gap=True)


@dataclass(eq=False)
class _Topic:
    name: str
    has_begun: Latch[None] = field(default_factory=Latch)
    """Done at the server's first confirmation. Each later one follows a gap."""
    failure: str = "the server has not confirmed it in time; try again later"
    is_removed: bool = False

    def record_failure(self, error: Exception) -> None:
        """Ends the wait of `add` if further attempts are of no use."""
        self.failure = str(error)
        is_rejection = isinstance(error, RequestError | SettingsError) and not is_rate_limit(error)
        if is_rejection or getattr(error, "is_final", False):
            self.has_begun.fail(error)


class Subscription:
    """One thread reads all topics, and a second one calls the callback, which can therefore add topics.

    A gap stands for all topics. The callback must not raise. A forked process needs its own subscription.
    """

    def __init__(self, client: Client, callback: Callable[[Message], None]) -> None:
        self._client, self._transport, self._process = client, client.transport(), _process.current()
        self._topics: dict[str, _Topic] = {}
        self._is_closed: Latch[None] = Latch()
        self._has_topics = Wakeup()
        # A byte in it interrupts the reader's wait for the server.
        self._wakeup, self._waker = socket.socketpair()
        self._wakeup.setblocking(False)
        self._waker.setblocking(False)
        self._backlog = _Backlog()
        threading.Thread(target=self._read, name="tenure-topics", daemon=True).start()
        threading.Thread(target=self._dispatch, args=(callback,), name="tenure-messages", daemon=True).start()

    def add(self, names: Iterable[str]) -> None:
        """Returns when the server has confirmed these topics. After an error, none of them is added."""
        new = {name: _Topic(_arguments.name(name, "topic")) for name in names if name not in self._topics}
        try:
            self._topics.update(new)
            self._wake_reader()
            for topic in new.values():
                if self._is_closed.is_done():
                    raise closed()
                if not topic.has_begun.wait(max(self._transport.retry, ANSWER_MAX)):
                    raise UnavailableError(f"cannot subscribe to {topic.name}: {topic.failure}")
                topic.has_begun.result()
        except BaseException:
            self.remove(new)
            raise

    def remove(self, names: Iterable[str]) -> None:
        """Ignores these topics from now on, also their messages in the backlog."""
        for name in names:
            if topic := self._topics.pop(name, None):
                topic.is_removed = True
                topic.has_begun.set(None)
        self._wake_reader()

    def close(self) -> None:
        """Ends both threads and the connection soon."""
        self._is_closed.set(None)
        self.remove(list(self._topics))
        # It wakes the second thread.
        self._backlog.add_gap()

    def _wake_reader(self) -> None:
        self._has_topics.set()
        # It is full if the reader has been woken already, and closed if the reader has ended.
        with contextlib.suppress(OSError):
            self._waker.send(b".")

    def _is_active(self) -> bool:
        # A fork copies green threads.
        return not self._is_closed.is_done() and self._process is _process.current()

    def _dispatch(self, callback: Callable[[Message], None]) -> None:
        while (message := self._backlog.take()) and self._is_active():
            callback(message)

    def _read(self) -> None:
        failures = 0
        self._skip_servers(at_least=0)
        with self._wakeup, self._waker:
            while self._is_active():
                if not self._topics:
                    self._has_topics.wait()
                    continue
                attempt = _Attempt(self._client, self._backlog)
                try:
                    self._read_until_failure(attempt)
                except Exception as error:
                    failures = 1 if attempt.has_worked else failures + 1
                    if failures == 1 or isinstance(error, RequestError):
                        log.warning("the subscription is interrupted, reconnecting: %s", error)
                    for topic in list(self._topics.values()):
                        topic.record_failure(error)
                    self._is_closed.wait(_retry.delay(failures, getattr(error, "retry_after", 0.0), _retry.jitter()))

    def _read_until_failure(self, attempt: "_Attempt") -> None:
        streams, has_changed = Streams(self._transport, self._wakeup), True
        try:
            while self._is_active() and self._topics:
                with contextlib.suppress(BlockingIOError):
                    has_changed |= bool(self._wakeup.recv(4096))
                if has_changed or attempt.retry_at <= now():
                    has_changed = False
                    attempt.request(streams, set(self._topics.values()))
                    # The byte that was read may have announced the end.
                    continue
                attempt.receive(streams.read(attempt.retry_at))
        finally:
            streams.close()
            self._skip_servers(at_least=1)

    def _skip_servers(self, at_least: int) -> None:
        """A random number of them. With always the next one, a rolling restart would gather all subscribers at one."""
        route = self._transport.route
        route.choice.stream_failures += at_least + secrets.randbelow(max(len(route.servers) - at_least, 1))


class _Attempt:
    """The state of the topics from one connection to the next."""

    def __init__(self, client: Client, backlog: "_Backlog") -> None:
        self._client, self._backlog = client, backlog
        self._numbers = itertools.count(1)
        self._requested: dict[int, _Topic] = {}
        self._unconfirmed: set[_Topic] = set()
        self._rejected: set[_Topic] = set()
        self._has_gap = self.has_worked = False
        self.retry_at = math.inf
        """When the rejected topics are requested again."""

    def request(self, streams: Streams, wanted: set[_Topic]) -> None:
        """Opens and cancels streams, so that there is one for each of these topics."""
        if self.retry_at <= now():
            self._rejected, self.retry_at = set(), math.inf
        for number in [number for number, topic in self._requested.items() if topic not in wanted]:
            self._unconfirmed.discard(self._requested.pop(number))
            streams.cancel(number)
        new = {next(self._numbers): topic for topic in wanted.difference(self._requested.values(), self._rejected)}
        self._requested.update(new)
        self._unconfirmed.update(new.values())
        prefix, query = self._client.prefix, self._client.query
        paths = {number: "/v1/messages" + query(topic=prefix + topic.name) for number, topic in new.items()}
        self.receive(streams.open(paths) if paths else ())

    def receive(self, arrivals: Iterable[Arrival]) -> None:
        """Raises an error if the topics need another connection."""
        for number, event in arrivals:
            topic = self._requested[number]
            if isinstance(event, TenureError):
                self._reject(self._requested.pop(number), event)
            elif event.name == "message":
                self._backlog.add(topic, Message(topic.name, event.json()["data"]))
            elif event.name == "recovered":
                self._has_gap = True
            elif event.name == "subscribe":
                self._unconfirmed.discard(topic)
                self._has_gap |= topic.has_begun.is_done() and not topic.is_removed
                self.has_worked = True
                topic.has_begun.set(None)
            elif event.name == "end":
                raise UnavailableError(f"the server has ended the subscription: {event.json()['reason']}")
        # Not earlier, because the callback reads the state again, and must learn of all changes after that.
        if self._has_gap and not self._unconfirmed:
            self._has_gap = False
            self._backlog.add_gap()

    def _reject(self, topic: _Topic, error: TenureError) -> None:
        if not isinstance(error, RequestError | OverloadError):
            raise error
        # A WebSocket keeps the key with which it was opened.
        if getattr(error, "code", "") == "forbidden" and self._client.transport().refresh_credentials():
            raise UnavailableError("the API key was replaced")
        if not self._rejected:
            self.retry_at = now() + _retry.spread(_retry.DELAY_MAX, _retry.jitter())
            if topic.has_begun.is_done():
                log.warning("cannot subscribe to %s again: %s", topic.name, error)
        self._unconfirmed.discard(topic)
        self._rejected.add(topic)
        topic.record_failure(error)


class _Backlog:
    """The queue between the two threads."""

    def __init__(self) -> None:
        self._entries: deque[tuple[_Topic | None, Message]] = deque()
        self._has_changed = threading.Condition()

    def add(self, topic: _Topic | None, message: Message) -> None:
        with self._has_changed:
            if len(self._entries) >= BACKLOG_MAX:
                self._entries = deque([(None, _GAP)])
            if not (message is _GAP and self._entries and self._entries[-1][1] is _GAP):
                self._entries.append((topic, message))
            self._has_changed.notify()

    def add_gap(self) -> None:
        self.add(None, _GAP)

    def take(self) -> Message:
        with self._has_changed:
            while True:
                self._has_changed.wait_for(lambda: self._entries)
                topic, message = self._entries.popleft()
                if not (topic and topic.is_removed):
                    return message
