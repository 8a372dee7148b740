"""The client for asyncio. The names are those of the package `tenure`.

A lock that is lost cancels the work in `async with`, which then raises `LockLostError`. Locks are renewed on a
thread, so a blocked event loop does not lose them.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
import sys
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, Protocol, TypeVar, cast, overload

from tenure import _arguments, _base, _current, _decorators, _election, _locks, _resources, _scope, _wanted, _with
from tenure._arguments import Duration, Name
from tenure._client import Client, Options
from tenure._closing import TIMEOUT_DEFAULT, Closer
from tenure._election import Leader
from tenure._io import LoopIo, call_soon, result, running_loop
from tenure._lease import Recall
from tenure._schedules import scheduled_at
from tenure._stop import Stop
from tenure._streams import Change, ChangeStream, EventStream, Message, MessageStream
from tenure._sync import start_thread
from tenure._table import Table
from tenure._ticket import Entry
from tenure._with import Block, async_exit_method
from tenure.errors import LockLostError, TenureError

if TYPE_CHECKING:
    from types import CoroutineType
    from zoneinfo import ZoneInfo

    from typing_extensions import Self

__all__ = [
    "Election",
    "Events",
    "Grant",
    "Lock",
    "Mutex",
    "Operation",
    "Resources",
    "Table",
    "Tenure",
    "current_grant",
    "scheduled_at",
]

P = ParamSpec("P")
T = TypeVar("T")


class Grant(_base.GrantBase):
    """A lock that this program holds. `async with` releases it."""

    _work: _Work | None = None

    async def __aenter__(self) -> Self:
        _base.begin_block(self._entry, _with.begin(self))
        return self._begin_work()

    @async_exit_method
    def __aexit__(
        self, _: Block, kind: type[BaseException] | None, error: BaseException | None, trace: object
    ) -> Coroutine[Any, Any, None]:
        return self._leave(error)

    def _begin_work(self) -> Self:
        self._work = self._work or _Work(self._entry)
        return self

    @contextlib.contextmanager
    def _suspended(self) -> Iterator[None]:
        block, work = self._entry.block, self._work
        if not (work and block and block.is_in_plain_generator()):
            yield
            return
        work.task = None
        try:
            yield
        finally:
            work.task = _scope.runner()[1]

    def _leave(self, error: BaseException | None) -> Coroutine[Any, Any, None]:
        """Ends the entry at once, so that the session releases it even if the result is never awaited."""
        was_cancelled = self._work is not None and self._work.end(error)
        has_ended_now = self._entry.end()
        if block := self._entry.block:
            block.end()

        async def release() -> None:
            loss = await _base.end_block(self._entry, has_ended_now, error)
            if loss and (was_cancelled or error is None):
                raise loss from error

        return release()

    async def release(self) -> bool:
        """Gives it back. False: it was lost before, or given back. If no server can be reached, a thread tries on."""
        return await _locks.release(self._entry)

    async def wait_lost(self, timeout: Duration | None = None) -> LockLostError | None:
        """Waits until the lock is lost or released, and returns why. `None`: it is still held after `timeout`."""
        return await self._wait_lost(timeout)

    async def wait_stop(self, timeout: Duration | None = None) -> Stop | None:
        """Waits until the work should stop or the lock is released, and returns why. `None`: `timeout` is over."""
        return await self._wait_stop(timeout)

    async def set_note(self, note: str) -> None:
        """Changes the text that others see."""
        await _locks.set_note(self._entry, note)

    async def hand_over(self, good_for: Duration = 60.0) -> str:
        """Passes it to another process, which calls `resume` with this text within `good_for`. The text is as secret as
        a key."""
        return await _locks.hand_over(self._entry, good_for)


def current_grant(name: Name | None = None) -> Grant:
    """In a function with the decorator of a lock or a job: its grant. Of several the innermost, or that of `name`.

    The functions that it calls, its tasks and `asyncio.to_thread` get it, too. Elsewhere it raises `RuntimeError`.
    """
    return _current.find(Grant, name)


class _Work:
    """The work of a task under a lock. It is cancelled when the lock is lost."""

    def __init__(self, entry: Entry) -> None:
        self._entry, loop = entry, running_loop()
        self.task = entry.scope.runner[1] or _scope.runner()[1]
        """A weak reference; `None` while no task runs the work."""
        task = self.task and self.task()
        self._cancelled_before = task.cancelling() if task and sys.version_info >= (3, 11) else 0
        self._cancelled: asyncio.Task[Any] | None = None
        # One round of the loop later: a generator that the task has just dropped ends its block in this one.
        self._notify = partial(call_soon, loop, partial(loop.call_soon, self._cancel))
        entry.is_over.listen(self._notify)

    def _cancel(self) -> None:
        if self._entry.is_open() and not self._cancelled and self.task and (task := self.task()):
            self._cancelled = task
            task.cancel(str(self._entry.loss()))

    def end(self, error: BaseException | None) -> bool:
        """Whether the work ended because the lock was lost, and for no other reason."""
        self.task, task = None, self._cancelled
        self._entry.is_over.unlisten(self._notify)
        if not task or task is not asyncio.current_task(task.get_loop()):
            return False
        self._cancelled = None
        if sys.version_info >= (3, 11) and task.uncancel() > self._cancelled_before:
            return False
        return isinstance(error, asyncio.CancelledError)


class _Manager(_base.LockBase[Grant]):
    """`async with` for all kinds of locks."""

    _grant_class = Grant

    def _enter_as(self, block: Block, value_of: Callable[[Grant], T]) -> CoroutineType[Any, Any, T]:
        """The caller is the holder, also if another task awaits the result, as that of `asyncio.wait_for`."""
        scope = _scope.current()

        async def enter() -> T:
            return value_of((await self._open.acquire(self._client, self._wanted, scope, block))._begin_work())

        return cast("CoroutineType[Any, Any, T]", enter())

    @async_exit_method
    def __aexit__(
        self, block: Block, kind: type[BaseException] | None, error: BaseException | None, trace: object
    ) -> Coroutine[Any, Any, None]:
        grant = self._leave(block)
        return grant._leave(error) if grant else _nothing()

    async def locked(self) -> bool:
        """Whether anybody holds the lock, or one of several."""
        return await _locks.is_held(self._client, self._wanted)


async def _nothing() -> None:
    pass


class _Skipping(Protocol):
    """A decorator whose calls can be skipped."""

    @overload
    def __call__(self, function: Callable[P, AsyncIterator[T]]) -> Callable[P, AsyncGenerator[T, Any]]: ...
    @overload
    def __call__(self, function: Callable[P, Awaitable[T]]) -> Callable[P, Coroutine[Any, Any, T | None]]: ...


class Lock(_Manager):
    """A request for locks; see `Tenure.lock`. Tasks can share it: each `async with` gets a grant of its own."""

    async def acquire(self) -> Grant:
        """Waits for the lock. Raises `LockHeldError` when the wait is over. To release it, use the grant."""
        return await self._acquire(self._wanted)

    async def try_acquire(self) -> Grant | None:
        """Takes the lock if it is free."""
        return await self._try_acquire()

    def __aenter__(self) -> CoroutineType[Any, Any, Grant]:
        return self._enter_as(_with.begin(self), lambda grant: grant)

    @overload
    def __call__(self, function: Callable[P, AsyncIterator[T]]) -> Callable[P, AsyncGenerator[T, Any]]: ...
    @overload
    def __call__(self, function: Callable[P, Awaitable[T]]) -> Callable[P, Coroutine[Any, Any, T]]: ...
    def __call__(self, function: Callable[..., Any]) -> Callable[..., Any]:
        """Runs each call of a coroutine function under the lock, a generator until its end. Names can have the
        function's parameters as fields, such as `invoice/{invoice_id}`."""
        return _decorators.for_asyncio(function, self._wanted, partial(Lock, self._client))

    @property
    def skip_if_held(self) -> _Skipping:
        """A decorator like the lock itself, but the call returns `None` if the lock is held. It waits only with
        `wait`."""
        decorator = partial(_decorators.for_asyncio, wanted=self._wanted, lock=partial(_Attempt, self._client))
        return cast("_Skipping", decorator)


class _Attempt(_Manager):
    """A lock whose block gets no grant if it is held."""

    async def __aenter__(self) -> Grant | None:
        grant = await self._enter_or_skip(_with.begin(self))
        return grant._begin_work() if grant else None


class Mutex(_Manager, _base.MutexBase[Grant]):
    """A lock with the methods of the lock of `redis.asyncio`; see `Tenure.mutex`."""

    def __aenter__(self) -> CoroutineType[Any, Any, Self]:
        return self._enter_as(_with.begin(self), lambda _: self)

    def acquire(
        self,
        blocking: bool | None = True,
        timeout: Duration | None = -1,
        *,
        blocking_timeout: Duration | None = None,
        sleep: float | None = None,  # noqa: ARG002
    ) -> Coroutine[Any, Any, bool]:
        """Waits for the lock. False: it is still held after `timeout` or `blocking_timeout`, or else after the `wait`
        of the mutex. `sleep` has no effect, because waiters do not poll."""
        return self._acquire_and_keep(_scope.current(), blocking, timeout, blocking_timeout)

    def release(self) -> Coroutine[Any, Any, None]:
        """Gives it back. Raises `LockLostError` if it was lost, and `RuntimeError` if it was not acquired."""
        return self._to_release()._leave(None)

    async def owned(self) -> bool:
        """Whether this task holds it."""
        return self._is_owned_by_caller()

    async def extend(self, additional_time: Duration, replace_ttl: bool = False) -> bool:
        """Adds to the time that `at_most` has left, or replaces it. Raises `LockLostError` if it is lost."""
        return self._extend(additional_time, replace_ttl)

    async def reacquire(self) -> bool:
        """Lets `at_most` begin again. Raises `LockLostError` if it is lost."""
        return self._extend(None, True)


class Election:
    """An election; see `Tenure.election`."""

    def __init__(self, client: Client, name: Name) -> None:
        self._client, self.name = client, _arguments.name(name, "the name of an election")

    def campaign(self, value: str, wait: Duration | None = None) -> Lock:
        """The lock whose holder is the leader. It announces `value`, for example its address."""
        return Lock(self._client, _election.candidacy(self.name, value, wait))

    async def lead(self, value: str, work: Callable[[Grant], Awaitable[T]]) -> T | None:
        """Awaits `work` with the grant each time this program is elected. After a loss, which cancels the work, or an
        outage it campaigns again.

        Returns the result when `work` returns while it is still the leader, and `None` when the client is closed. If
        `work` returns after a recall, it campaigns again.
        """
        lock = self.campaign(value)

        async def term() -> tuple[T, Recall | None]:
            async with lock as grant:
                outcome: T = await _decorators.complete_async(work, work(grant))
                return outcome, grant.recalled

        return await _election.lead(self._client, self.name, term)

    async def leader(self) -> Leader | None:
        """The leader now."""
        return await _election.leader(self._client, self.name)

    def leaders(self) -> AsyncIterator[Leader | None]:
        """The leader now and each later one; `None` while there is none."""
        return _election.leaders(self._client, self.name)


class Operation(_base.OperationBase):
    """An operation on a resource. The end of `async with` commits it; an exception ends it as failed, with its type."""

    async def __aenter__(self) -> Self:
        _base.begin_block(self._begun.entry, _with.begin(self))
        self._work = _Work(self._begun.entry)
        return self

    @async_exit_method
    def __aexit__(
        self, block: Block, kind: type[BaseException] | None, error: BaseException | None, trace: object
    ) -> Coroutine[Any, Any, None]:
        block.end()
        return self._finish(error)

    async def _finish(self, error: BaseException | None) -> None:
        loss = self._begun.entry.loss()
        if self._work.end(error) and loss:
            self._begun.entry.abandon()
            raise loss from error
        await _resources.finish(self._begun, error)

    async def commit(self, value: Any = None) -> int:
        """Ends it: the other system has done it. Returns the new revision of the resource."""
        return await _resources.settle(self._begun, "commit", {} if value is None else {"value": value})

    async def fail(self, reason: str) -> int:
        """Ends it: the other system has not done it. The resource gets the status `ERROR`."""
        return await _resources.settle(self._begun, "fail", {"reason": reason})


class Resources(_resources.ResourcesBase):
    """The resources of one kind; see `Tenure.resources`."""

    @contextlib.asynccontextmanager
    async def create(self, id: Name, value: Any, wait: Duration | None = 0.0) -> AsyncIterator[Operation]:
        """Creates a resource. While another program works on it, waits for so long."""
        async with Operation(await _resources.begin(self._client, self.kind, "create", id, value, wait)) as operation:
            yield operation

    @contextlib.asynccontextmanager
    async def update(self, id: Name, value: Any, wait: Duration | None = 0.0) -> AsyncIterator[Operation]:
        """Changes a resource."""
        async with Operation(await _resources.begin(self._client, self.kind, "update", id, value, wait)) as operation:
            yield operation

    @contextlib.asynccontextmanager
    async def delete(self, id: Name, wait: Duration | None = 0.0) -> AsyncIterator[Operation]:
        """Deletes a resource."""
        async with Operation(await _resources.begin(self._client, self.kind, "delete", id, None, wait)) as operation:
            yield operation

    async def claim(self) -> AsyncIterator[Operation]:
        """Takes over operations whose programs are gone. Enter each with `async with`."""
        async for begun in _resources.claim(self._client, self.kind):
            yield Operation(begun)


E = TypeVar("E")


class Events(Generic[E]):
    """Events to read with `async for`. `async with` closes the connection at its end."""

    def __init__(self, stream: EventStream[E]) -> None:
        self._stream = stream

    async def __aenter__(self) -> Self:
        await self._stream.open()
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, _: object) -> None:
        try:
            await self._stream.close()
        except TenureError:
            # The error of the caller says more.
            if error is None:
                raise

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> E:
        event = await self._stream.next()
        if event is None:
            raise StopAsyncIteration
        return event

    async def close(self) -> None:
        """Ends the stream."""
        await self._stream.close()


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
            Options.checked(url, api_key, tls, session_ttl, note, retry, grace, lock_delay, is_async=True)
        )

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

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
        """A lock, or several of which all are acquired or none. `async with` acquires and releases it.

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

    async def resume(self, handle: str) -> Grant:
        """Takes over a lock that another process has handed over."""
        return Grant(await _base.resume(self._client, handle))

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
        the one before is done. This position is stored once a second, and at the end of `async with`.
        """
        filters = {"kind": kind, "table": table, "topic": topic, "prefix": prefix}
        return Events(ChangeStream(self._client, after, filters, consumer, since))

    async def publish(self, topic: Name, value: Any) -> None:
        """Sends a message to all who listen to the topic now."""
        await _base.publish(self._client, topic, value)

    def subscribe(self, *topics: Name) -> Events[Message]:
        """Messages to these topics, from the beginning of `async with` or `async for` on."""
        return Events(MessageStream(self._client, topics))

    async def why(self, name: Name) -> dict[str, Any]:
        """Who holds a lock, who waits for it, and who had it before."""
        return await _locks.view(self._client, _arguments.name(name, "name"))

    async def call(self, method: str, path: str, body: Any = None, **headers: str) -> Any:
        """Calls any route of the HTTP API, such as `/v1/stats`, and returns its JSON."""
        return await _base.call(self._client, method, path, body, headers)

    async def close(self, timeout: Duration | None = TIMEOUT_DEFAULT) -> None:
        """Refuses new acquires, tells all work to stop, and waits until it has released its locks.

        Grants that the caller has acquired outside a block are released at once. After `timeout` the remaining locks
        are lost, and left to expire.
        """
        close = partial(self._client.close, Closer(blocks_thread=False), timeout)
        await result(LoopIo(), start_thread("tenure-close", close))
