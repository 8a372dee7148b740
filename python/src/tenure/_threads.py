"""The client for threads: the same as for asyncio, with calls that block."""

from __future__ import annotations

import math
import ssl
from collections.abc import AsyncIterator, Callable, Generator, Iterator
from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, Protocol, TypeVar, cast, overload

from tenure import _arguments, _base, _current, _decorators, _election, _locks, _resources, _scope, _wanted, _with
from tenure._arguments import Duration, Name
from tenure._client import Client, Options
from tenure._closing import TIMEOUT_DEFAULT, Closer
from tenure._election import Leader
from tenure._io import run
from tenure._lease import Recall
from tenure._resources import Resource
from tenure._stop import Stop
from tenure._streams import Change, ChangeStream, EventStream, Message, MessageStream
from tenure._table import Row
from tenure._table import Table as AsyncTable
from tenure._with import Block, exit_method
from tenure.errors import LockLostError, TenureError

if TYPE_CHECKING:
    from zoneinfo import ZoneInfo

    from typing_extensions import Self

P = ParamSpec("P")
T = TypeVar("T")


def _each(items: AsyncIterator[T]) -> Iterator[T]:
    """The items of an iterator whose calls block."""
    while True:
        try:
            yield run(_next(items))
        except StopAsyncIteration:
            return


async def _next(items: AsyncIterator[T]) -> T:
    return await items.__anext__()


class Grant(_base.GrantBase):
    """A lock that this program holds. `with` releases it."""

    def __enter__(self) -> Self:
        _base.begin_block(self._entry, _with.begin(self))
        return self

    @exit_method
    def __exit__(self, _: Block, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        self._leave(error)

    def _leave(self, error: BaseException | None) -> None:
        loss = run(_base.end_block(self._entry, self._entry.end(), error))
        if loss and error is None:
            raise loss

    def release(self) -> bool:
        """Gives it back. False: it was lost before, or given back. If no server can be reached, a thread tries on."""
        return run(_locks.release(self._entry))

    def wait_lost(self, timeout: Duration | None = None) -> LockLostError | None:
        """Waits until the lock is lost or released, and returns why. `None`: it is still held after `timeout`."""
        return run(self._wait_lost(timeout))

    def wait_stop(self, timeout: Duration | None = None) -> Stop | None:
        """Waits until the work should stop or the lock is released, and returns why. `None`: `timeout` is over."""
        return run(self._wait_stop(timeout))

    def set_note(self, note: str) -> None:
        """Changes the text that others see."""
        run(_locks.set_note(self._entry, note))

    def hand_over(self, good_for: Duration = 60.0) -> str:
        """Passes it to another process, which calls `resume` with this text within `good_for`. The text is as secret as
        a key."""
        return run(_locks.hand_over(self._entry, good_for))


def current_grant(name: Name | None = None) -> Grant:
    """In a function with the decorator of a lock or a job: its grant. Of several the innermost, or that of `name`.

    The functions that it calls get it, too; a thread that it starts does not. Elsewhere it raises `RuntimeError`.
    """
    return _current.find(Grant, name)


class _Manager(_base.LockBase[Grant]):
    """The end of `with` for all kinds of locks."""

    _grant_class = Grant

    @exit_method
    def __exit__(
        self, block: Block, kind: type[BaseException] | None, error: BaseException | None, trace: object
    ) -> None:
        if grant := self._leave(block):
            grant._leave(error)

    def locked(self) -> bool:
        """Whether anybody holds the lock, or one of several."""
        return run(_locks.is_held(self._client, self._wanted))


class _Skipping(Protocol):
    """A decorator whose calls can be skipped. A generator then has no items."""

    @overload
    def __call__(self, function: Callable[P, Iterator[T]]) -> Callable[P, Generator[T, Any, Any]]: ...
    @overload
    def __call__(self, function: Callable[P, T]) -> Callable[P, T | None]: ...


class Lock(_Manager):
    """A request for locks; see `Tenure.lock`. Threads can share it: each `with` gets a grant of its own."""

    def acquire(self) -> Grant:
        """Waits for the lock. Raises `LockHeldError` when the wait is over. To release it, use the grant."""
        return run(self._acquire(self._wanted))

    def try_acquire(self) -> Grant | None:
        """Takes the lock if it is free."""
        return run(self._try_acquire())

    def __enter__(self) -> Grant:
        return run(self._enter(_with.begin(self)))

    def __call__(self, function: Callable[P, T]) -> Callable[P, T]:
        """Runs each call of a function under the lock, a generator until its end. Names can have the function's
        parameters as fields, such as `invoice/{invoice_id}`. A name with any other field stays as it is.

        After a loss, the `yield` of a generator raises `LockLostError`. If the body would run after the release, as
        with `@contextmanager` below this decorator, the call raises `TypeError`.
        """
        return _decorators.for_threads(function, self._wanted, partial(Lock, self._client), skips=False)

    @property
    def skip_if_held(self) -> _Skipping:
        """A decorator like the lock itself, but the call returns `None` if the lock is held. It waits only with
        `wait`."""
        return cast(
            "_Skipping",
            partial(_decorators.for_threads, wanted=self._wanted, lock=partial(_Attempt, self._client), skips=True),
        )


class _Attempt(_Manager):
    """A lock whose block gets no grant if it is held."""

    def __enter__(self) -> Grant | None:
        return run(self._enter_or_skip(_with.begin(self)))


class Mutex(_Manager, _base.MutexBase[Grant]):
    """A lock with the methods of `threading.Lock` and of redis-py's lock; see `Tenure.mutex`.

    Another thread can release what `acquire` has taken, unless its own `acquire` has just failed.
    """

    def __enter__(self) -> Self:
        run(self._enter(_with.begin(self)))
        return self

    def acquire(
        self,
        blocking: bool | None = True,
        timeout: Duration | None = -1,
        *,
        blocking_timeout: Duration | None = None,
        sleep: float | None = None,  # noqa: ARG002
    ) -> bool:
        """Waits for the lock. False: it is still held after `timeout` or `blocking_timeout`, or else after the `wait`
        of the mutex. `sleep` has no effect, because waiters do not poll."""
        return run(self._acquire_and_keep(_scope.current(), blocking, timeout, blocking_timeout))

    def release(self) -> None:
        """Gives it back. Raises `LockLostError` if it was lost, and `RuntimeError` if it was not acquired."""
        self._to_release()._leave(None)

    def owned(self) -> bool:
        """Whether this thread holds it."""
        return self._is_owned_by_caller()

    def extend(self, additional_time: Duration, replace_ttl: bool = False) -> bool:
        """Adds to the time that `at_most` has left, or replaces it. Raises `LockLostError` if it is lost."""
        return self._extend(additional_time, replace_ttl)

    def reacquire(self) -> bool:
        """Lets `at_most` begin again. Raises `LockLostError` if it is lost."""
        return self._extend(None, True)

    # What `threading.Condition` calls.

    def _is_owned(self) -> bool:
        return self._open.own() is not None

    def _release_save(self) -> int:
        depth = 0
        while self._is_owned():
            self.release()
            depth += 1
        return depth

    def _acquire_restore(self, depth: int) -> None:
        for _ in range(depth):
            self.acquire(timeout=math.inf)


class Election:
    """An election; see `Tenure.election`."""

    def __init__(self, client: Client, name: Name) -> None:
        self._client, self.name = client, _arguments.name(name, "the name of an election")

    def campaign(self, value: str, wait: Duration | None = None) -> Lock:
        """The lock whose holder is the leader. It announces `value`, for example its address."""
        return Lock(self._client, _election.candidacy(self.name, value, wait))

    def lead(self, value: str, work: Callable[[Grant], T]) -> T | None:
        """Calls `work` with the grant each time this program is elected. Campaigns again after a loss or an outage.

        Returns the result when `work` returns while it is still the leader, and `None` when the client is closed. If
        `work` returns after a recall, it campaigns again.
        """
        lock = self.campaign(value)
        _decorators.check_for_threads(work)

        async def term() -> tuple[T, Recall | None]:
            with lock as grant:
                result: T = _decorators.complete(work, work(grant))
                return result, grant.recalled

        return run(_election.lead(self._client, self.name, term))

    def leader(self) -> Leader | None:
        """The leader now."""
        return run(_election.leader(self._client, self.name))

    def leaders(self) -> Iterator[Leader | None]:
        """The leader now and each later one; `None` while there is none."""
        return _each(_election.leaders(self._client, self.name))


class Table:
    """A table; see `Tenure.table`. It exists from its first row on."""

    def __init__(self, client: Client, name: Name) -> None:
        self._table = AsyncTable(client, name)
        self.name = self._table.name

    def get(self, key: Name) -> Row | None:
        """The row, or `None`."""
        return run(self._table.get(key))

    def rows(self, prefix: Name = "", topic: str | None = None) -> Iterator[Row]:
        """All rows in order of their keys; only those whose keys begin with `prefix`, and those of a topic."""
        return _each(self._table.rows(prefix, topic))

    def create(self, key: Name, value: Any, topic: str | None = None, ephemeral: bool = False) -> int:
        """Writes a new row and returns its revision. Raises `ConflictError` if it exists.

        `ephemeral`: it is deleted when this program ends. `topic`: readers can select rows by it.
        """
        return run(self._table.create(key, value, topic, ephemeral))

    def set(self, key: Name, value: Any, revision: int | None = None, topic: str | None = None) -> int:
        """Replaces a row and returns its new revision. Raises `ConflictError` if it does not exist, or has another
        revision than `revision`."""
        return run(self._table.set(key, value, revision, topic))

    def put(self, key: Name, value: Any, topic: str | None = None) -> int:
        """Writes a row, whether it exists or not. What others have written meanwhile is lost: prefer `update`."""
        return run(self._table.put(key, value, topic))

    def update(self, key: Name, change: Callable[[Any], Any]) -> Row:
        """Replaces the value of a row by `change(value)`, again if another program was faster. A row that does not
        exist has the value `None`, and is created."""
        return run(self._table.update(key, change))

    def delete(self, key: Name, revision: int | None = None) -> None:
        """Deletes a row. Raises `ConflictError` if it does not exist, or has another revision than `revision`."""
        run(self._table.delete(key, revision))

    def next_id(self) -> int:
        """A number that no caller gets twice. There may be gaps."""
        return run(self._table.next_id())


class Operation(_base.OperationBase):
    """An operation on a resource. The end of `with` commits it; an exception ends it as failed, with its type."""

    def __enter__(self) -> Self:
        _base.begin_block(self._begun.entry, _with.begin(self))
        return self

    @exit_method
    def __exit__(self, _: Block, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        run(_resources.finish(self._begun, error))

    def commit(self, value: Any = None) -> int:
        """Ends it: the other system has done it. Returns the new revision of the resource."""
        return run(_resources.settle(self._begun, "commit", {} if value is None else {"value": value}))

    def fail(self, reason: str) -> int:
        """Ends it: the other system has not done it. The resource gets the status `ERROR`."""
        return run(_resources.settle(self._begun, "fail", {"reason": reason}))


class Resources:
    """The resources of one kind; see `Tenure.resources`."""

    def __init__(self, client: Client, kind: Name) -> None:
        self._resources = _resources.ResourcesBase(client, kind)
        self._client, self.kind = client, self._resources.kind

    def create(self, id: Name, value: Any, wait: Duration | None = 0.0) -> Operation:
        """Begins to create a resource. While another program works on it, waits for so long."""
        return Operation(run(_resources.begin(self._client, self.kind, "create", id, value, wait)))

    def update(self, id: Name, value: Any, wait: Duration | None = 0.0) -> Operation:
        """Begins to change a resource."""
        return Operation(run(_resources.begin(self._client, self.kind, "update", id, value, wait)))

    def delete(self, id: Name, wait: Duration | None = 0.0) -> Operation:
        """Begins to delete a resource."""
        return Operation(run(_resources.begin(self._client, self.kind, "delete", id, None, wait)))

    def claim(self) -> Iterator[Operation]:
        """Takes over operations whose programs are gone. Enter each with `with`."""
        for begun in _each(_resources.claim(self._client, self.kind)):
            yield Operation(begun)

    def get(self, id: Name) -> Resource | None:
        """The resource, or `None`."""
        return run(self._resources.get(id))

    def list(self, status: str | None = None, prefix: str | None = None) -> Iterator[Resource]:
        """All of them in order of their ids."""
        return _each(self._resources.list(status, prefix))


E = TypeVar("E")


class Events(Generic[E]):
    """Events to read with `for`, which waits for the next one. `with` closes the connection at its end."""

    def __init__(self, stream: EventStream[E]) -> None:
        self._stream = stream
        run(stream.open())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: object) -> None:
        try:
            self.close()
        except TenureError:
            # The error of the caller says more.
            if error is None:
                raise

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> E:
        event = run(self._stream.next())
        if event is None:
            raise StopIteration
        return event

    def close(self) -> None:
        """Ends the stream."""
        run(self._stream.close())


class Tenure:
    """Locks, tables and messages of one place. Make one for a program, for example while a module is imported: it
    connects when it is first used.

    `url`: one server or several with commas, or a database. Without it, `TENURE_URL`, `client.toml` and the server of
    this machine are tried, as by the command `tenure`. Locks live as long as the program, and `session_ttl` longer
    if it dies. While no server can be reached, requests are repeated for `retry` (10 s). A call that is already in
    the queue of a lock keeps waiting through an outage, until its `wait` is over.

    `grace`: a lock that cannot be renewed is reported as lost so long before others can get it; by default a quarter
    of `session_ttl`, and 5 s at most. `lock_delay`: a lock that has expired stays unavailable for so long.

    Durations are seconds, a `timedelta`, or a string such as `"5s"`.
    """

    def __init__(
        self,
        url: str | None = None,
        *,
        api_key: str | None = None,
        tls: ssl.SSLContext | None = None,
        session_ttl: Duration = 30.0,
        note: str | None = None,
        retry: Duration | None = None,
        grace: Duration | None = None,
        lock_delay: Duration = 0.0,
    ) -> None:
        self._client = Client(
            Options.checked(url, api_key, tls, session_ttl, note, retry, grace, lock_delay, is_async=False)
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def lock(
        self,
        *names: Name,
        wait: Duration | None = None,
        shared: bool = False,
        permits: int | None = None,
        weight: int = 1,
        at_least: Duration = 0.0,
        at_most: Duration | None = None,
        reentrant: bool = False,
        note: str | None = None,
        template: bool = True,
    ) -> Lock:
        """A lock, or several of which all are acquired or none. `with` acquires and releases it.

        `wait`: the longest time, `None` without limit. If no server responds, the call takes up to 1 s longer.
        `shared`: together with other shared holders. `permits`: the size of a semaphore, of which `weight` are taken.
        `at_least`: no other client gets it for so long, even if it is released earlier. `at_most`: it is lost after so
        long, even if the work goes on. `reentrant`: inside a block that holds it, it shares that grant. `note`: what
        others see. `template=False`: a decorator takes braces in the names literally.
        """
        kind = {"shared": shared, "permits": permits, "weight": weight, "reentrant": reentrant, "template": template}
        return Lock(
            self._client, _wanted.checked(names, wait=wait, at_least=at_least, at_most=at_most, note=note, **kind)
        )

    def mutex(
        self,
        name: Name,
        *,
        wait: Duration | None = None,
        at_most: Duration | None = None,
        reentrant: bool = False,
        note: str | None = None,
    ) -> Mutex:
        """The same lock for code that calls `acquire` and `release` on one object. The arguments are as for `lock`."""
        return Mutex(self._client, _wanted.checked((name,), wait=wait, at_most=at_most, reentrant=reentrant, note=note))

    def once(
        self,
        name: Name,
        *,
        every: Duration | None = None,
        schedule: str | None = None,
        time_zone: str | ZoneInfo | None = None,
        retries: int = 0,
        wait: Duration | None = None,
        hung_after: Duration | None = None,
        overdue_after: Duration | None = None,
        rerun: bool = False,
        ttl: Duration | None = None,
        template: bool = True,
    ) -> _Skipping:
        """A decorator: of all programs, one runs the function in each period. The others get `None`.

        `schedule`: a cron expression. Or `every`: the next run can begin after 90 % of it. `time_zone`: that of the
        schedule; by default the job's stored zone, or this machine's for a new job.
        `retries`: how often later calls repeat a run without success in its period. `hung_after`: when a run is
        reported as hung. `rerun`: it runs even if it is not due. `ttl`: how long the lock outlasts a crash, by default
        up to 10 minutes. `template` is as for `lock`.

        `wait`: how long a call waits for the job's lock before it is skipped; by default until its period ends.
        `overdue_after`: how late the next run may begin. `tenure.scheduled_at()` tells a run the time that it is for.
        """
        options = {"retries": retries, "hung_after": hung_after, "rerun": rerun, "ttl": ttl, "template": template}
        timing = {"every": every, "schedule": schedule, "time_zone": time_zone}
        wanted = _wanted.once(name, wait=wait, overdue_after=overdue_after, **timing, **options)
        return Lock(self._client, wanted).skip_if_held

    def election(self, name: Name) -> Election:
        """An election: one program at a time is the leader."""
        return Election(self._client, name)

    def resume(self, handle: str) -> Grant:
        """Takes over a lock that another process has handed over."""
        return Grant(run(_base.resume(self._client, handle)))

    def table(self, name: Name) -> Table:
        """A table of JSON."""
        return Table(self._client, name)

    def resources(self, kind: Name) -> Resources:
        """Objects of another system, such as networks, that one program at a time works on."""
        return Resources(self._client, kind)

    def changes(
        self,
        *,
        after: str | None = None,
        since: datetime | timedelta | None = None,
        consumer: str | None = None,
        kind: str | None = None,
        table: str | None = None,
        topic: str | None = None,
        prefix: str | None = None,
    ) -> Events[Change]:
        """Every change of locks, rows and resources in order. It begins now, `after` the `cursor` of a change, or
        `since` a time: a `datetime` (local time if it is naive), or a `timedelta` back from now.

        As a `consumer` it continues where the last program with this name was. Asking for the next change means that
        the one before is done. This position is stored once a second, and at the end of `with`.
        """
        filters = {"kind": kind, "table": table, "topic": topic, "prefix": prefix}
        return Events(ChangeStream(self._client, after, filters, consumer, since))

    def publish(self, topic: Name, value: Any) -> None:
        """Sends a message to all who listen to the topic now."""
        run(_base.publish(self._client, topic, value))

    def subscribe(self, *topics: Name) -> Events[Message]:
        """Messages to these topics from now on."""
        return Events(MessageStream(self._client, topics))

    def why(self, name: Name) -> dict[str, Any]:
        """Who holds a lock, who waits for it, and who had it before."""
        return run(_locks.view(self._client, _arguments.name(name, "name")))

    def call(self, method: str, path: str, body: Any = None, **headers: str) -> Any:
        """Calls any route of the HTTP API, such as `/v1/stats`, and returns its JSON."""
        return run(_base.call(self._client, method, path, body, headers))

    def close(self, timeout: Duration | None = TIMEOUT_DEFAULT) -> None:
        """Refuses new acquires, tells all work to stop, and waits until it has released its locks.

        Grants that the caller has acquired outside a block are released at once. After `timeout` the remaining locks
        are lost, and left to expire. The lock of a leader is reported as lost at once, which ends its term.

        It neither releases nor waits for the lock of a block around the call, or of work that a signal handler has
        interrupted. The session then ends after their release.
        """
        self._client.close(Closer(blocks_thread=True), timeout)
