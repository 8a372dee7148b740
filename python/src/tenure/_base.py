"""What the classes for threads and those for asyncio have in common."""

import logging
import warnings
import weakref
from collections.abc import Callable, Coroutine, Mapping
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, NoReturn, TypeVar

from tenure import _arguments, _locks, _schedules, _scope
from tenure._arguments import Duration
from tenure._callbacks import Callback
from tenure._client import Client
from tenure._clock import now
from tenure._current import Running
from tenure._http import Request
from tenure._lease import Recall
from tenure._resources import Begun, Op
from tenure._scope import Scope
from tenure._settings import header_fault
from tenure._stop import Stop
from tenure._ticket import Entry
from tenure._transport import encode
from tenure._wanted import Wanted
from tenure._with import Block
from tenure.errors import LockHeldError, LockLostError, RequestError

log = logging.getLogger("tenure")


class GrantBase:
    """A lock that this program holds, or several that were requested together."""

    def __init__(self, entry: Entry) -> None:
        self._entry = entry
        if not (entry.block and entry.block.is_statement):
            # Not `__del__`, which would run for each grant and lose the exception of a signal handler.
            entry.watcher = weakref.ref(self, partial(_dropped, entry))

    def __repr__(self) -> str:
        # Without the lease, which must not get into a log.
        return f"<Grant {self.name} token={self.token}>"

    def __reduce__(self) -> NoReturn:
        raise TypeError("a grant cannot be pickled or copied: pass the result of hand_over() to resume() instead")

    @property
    def name(self) -> str:
        """The lock; of several the first."""
        return self._entry.ticket.name

    @property
    def full_name(self) -> str:
        """`name` with the prefix of the URL. Give this to a guard: it is the same for all holders of the lock."""
        return self._entry.ticket.names[0]

    @property
    def token(self) -> int:
        """The fencing token of the (first) lock. Send it with every write, and reject lower ones there."""
        return next(iter(self._entry.ticket.tokens.values()))

    @property
    def tokens(self) -> Mapping[str, int]:
        """The token of each lock."""
        ticket = self._entry.ticket
        return {ticket.client.short(name): token for name, token in ticket.tokens.items()}

    @property
    def waited(self) -> float:
        """How many seconds its call has waited for it, by the clock of this process."""
        return self._entry.waited

    @property
    def valid_for(self) -> float:
        """How many seconds the lock is certainly ours, even if no server can be reached any more. 0: it is lost."""
        return self._entry.valid_for()

    @property
    def recalled(self) -> Recall | None:
        """Set when an operator asks for the lock: release it soon."""
        return self._entry.ticket.recall

    @property
    def should_stop(self) -> Stop | None:
        """Set after a loss, a recall or `close`, also of an outer lock: end the work, and release the lock."""
        return self._entry.stop_notice()

    def check(self) -> None:
        """Raises `LockLostError` if the lock is not held any more. Call it between two steps of long work."""
        if loss := self._entry.loss():
            raise loss

    def on_lost(self, act: Callable[[LockLostError], object]) -> None:
        """Calls `act` once, as soon as the lock is lost: on another thread, or in this event loop if it is `async`."""
        self._entry.on_lost(Callback(act, "on_lost"))

    def on_recalled(self, act: Callable[[Recall], object]) -> None:
        """Calls `act` when an operator asks for the lock, as `on_lost` does."""
        self._entry.on_recalled(Callback(act, "on_recalled"))

    def on_stop(self, act: Callable[[Stop], object]) -> None:
        """Calls `act` once, as soon as the work should stop, as `on_lost` does. A release does not call it."""
        self._entry.on_stop(Callback(act, "on_stop"))

    def _running(self) -> AbstractContextManager[None]:
        """Around the code of a decorated function."""
        ticket = self._entry.ticket
        if not ticket.run:
            return Running(self, nullcontext())
        return Running(self, _schedules.running_for(ticket.run.scheduled_at, ticket.run.time_zone))

    async def _wait_stop(self, timeout: Duration | None) -> Stop | None:
        entry, seconds = self._entry, _arguments.wait(timeout, "timeout")
        if not entry.stop_notice():
            await entry.ticket.client.transport().io.wait(entry.stop, seconds)
        return entry.stop_notice()

    async def _wait_lost(self, timeout: Duration | None) -> LockLostError | None:
        entry, seconds = self._entry, _arguments.wait(timeout, "timeout")
        if entry.valid_for():
            await entry.ticket.client.transport().io.wait(entry.is_over, seconds)
        return entry.loss()


def _dropped(entry: Entry, _: object) -> None:
    """Handles a grant that nothing refers to any more."""
    if not entry.valid_for():
        entry.abandon()
    elif entry.is_open():
        # It is not released, because the caller may rely on the lock, as in `if lock.try_acquire(): work()`.
        name, entry.is_dropped = entry.ticket.name, True
        text = (
            f"the lock {name} stays held until the client closes, because its grant was discarded:"
            " keep the result of acquire() and call release() on it, or use `with`"
        )
        log.warning("%s", text)
        warnings.warn(text, ResourceWarning, stacklevel=2)


G = TypeVar("G", bound=GrantBase)


class OpenGrants(Generic[G]):
    """The grants that a lock object keeps for its callers, until their blocks end or they call `release`."""

    def __init__(self, grant_class: type[G]) -> None:
        self._grant_class = grant_class
        self._grants: dict[object, G] = {}

    def __reduce__(self) -> tuple[Any, ...]:
        # A copy of a lock holds nothing.
        return OpenGrants, (self._grant_class,)

    async def acquire(self, client: Client, wanted: Wanted, scope: Scope, block: Block | None = None) -> G:
        """Acquires a lock and keeps its grant."""
        entry = Entry(scope, block)
        try:
            if block:
                block.watch(partial(self.abandon, entry))
            await _locks.acquire(client, wanted, entry)
            if not block:
                self._drop_lost(scope)
            grant = self._grants[block or entry] = self._grant_class(entry)
            return grant
        except BaseException:
            self.abandon(entry)
            raise

    def _drop_lost(self, scope: Scope) -> None:
        """Forgets what the caller has lost and never released."""
        for entry in [grant._entry for grant in self.all()]:
            if not entry.block and entry.scope.runner == scope.runner and not entry.valid_for():
                self.abandon(entry)

    def tie(self, grant: G, block: Block) -> None:
        """Makes a grant that was acquired without a block that of the block that begins."""
        entry = grant._entry
        block.watch(partial(self.abandon, entry))
        entry.block, self._grants[block] = block, grant
        del self._grants[entry]

    def all(self) -> list[G]:
        """All of them, the oldest first."""
        return list(self._grants.values())

    def own(self) -> G | None:
        """The last one that this thread or task has acquired."""
        return next((grant for grant in reversed(self.all()) if grant._entry.is_of_caller()), None)

    def pop(self, block: Block | None = None) -> G | None:
        """Takes out the grant that a block ends, or without a block the one that `release` ends."""
        grant = self._grants.pop(block, None)
        while not grant and (found := self._likeliest(block)):
            grant = found if self.remove(found) else None
        return grant

    def _likeliest(self, block: Block | None) -> G | None:
        """The grant of the caller, or else the oldest that any thread can end."""
        if block and block.has_begun:
            # The block has called `release`, and perhaps `acquire` after it.
            return self.own()
        others = []
        for grant in self.all():
            its_block = grant._entry.block
            if block and its_block and its_block.user and its_block.user.is_generator and its_block.user.is_running():
                return grant
            if its_block is None or (block and not its_block.is_statement):
                others.append(grant)
        return self.own() or next(iter(others), None)

    def remove(self, grant: G) -> bool:
        """Takes out a grant. False: another thread was faster."""
        entry = grant._entry
        return (self._grants.pop(entry.block, None) or self._grants.pop(entry, None)) is not None

    def abandon(self, entry: Entry) -> None:
        """Takes out a grant in any state, and leaves its release to the session."""
        entry.abandon()
        self._grants.pop(entry.block, None)
        self._grants.pop(entry, None)


class LockBase(Generic[G]):
    """A request for locks that any number of callers can make."""

    _grant_class: type[G]

    def __init__(self, client: Client, wanted: Wanted) -> None:
        self._client, self._wanted = client, wanted
        self._open = OpenGrants(self._grant_class)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._wanted.label()}>"

    if not TYPE_CHECKING:

        def __getattr__(self, name: str) -> NoReturn:
            advice = ": call it on the grant that acquire() returns, or use locks.mutex()" if name == "release" else ""
            raise AttributeError(f"{type(self).__name__!r} object has no attribute {name!r}{advice}")

    async def _acquire(self, wanted: Wanted) -> G:
        """A grant that the caller keeps."""
        entry = Entry(_scope.current())
        try:
            await _locks.acquire(self._client, wanted, entry)
            return self._grant_class(entry)
        except BaseException:
            entry.abandon()
            raise

    async def _try_acquire(self) -> G | None:
        try:
            return await self._acquire(self._wanted.waiting(0.0))
        except LockHeldError:
            return None

    def _enter(self, block: Block) -> Coroutine[Any, Any, G]:
        return self._open.acquire(self._client, self._wanted, _scope.current(), block)

    async def _enter_or_skip(self, block: Block) -> G | None:
        """Waits only if the caller has said for how long."""
        self._wanted = self._wanted.waiting(self._wanted.wait or 0.0)
        try:
            return await self._enter(block)
        except RequestError as error:
            if error.code not in ("held", "timed_out", "already_held"):
                raise
            log.info("the call is skipped: %s", error)
            return None

    def _leave(self, block: Block | None) -> G | None:
        """The grant that ends."""
        grant = self._open.pop(block)
        if grant is None and not (block and block.has_begun):
            raise self._not_acquired()
        return grant

    def _not_acquired(self) -> RuntimeError:
        return RuntimeError(
            f"the lock {self._wanted.label()} was not acquired through this object by this thread or task:"
            " acquire it first"
        )


class MutexBase(LockBase[G]):
    """A lock that keeps its grants itself."""

    @property
    def name(self) -> str:
        """The lock."""
        return self._wanted.names[0]

    @property
    def grant(self) -> G:
        """The grant of the caller, with the fencing token. Raises `RuntimeError` if it has not acquired the mutex."""
        if grant := self._open.own():
            return grant
        raise self._not_acquired()

    async def _acquire_and_keep(
        self, scope: Scope, blocking: bool | None, timeout: Duration | None, blocking_timeout: Duration | None
    ) -> bool:
        wait = self._wanted.wait
        if timeout not in (-1, None):
            if not blocking and blocking is not None:
                raise _arguments.invalid("timeout cannot be combined with blocking=False: remove one of them")
            wait = _arguments.wait(timeout, "timeout")
        elif blocking_timeout is not None:
            wait = _arguments.wait(blocking_timeout, "blocking_timeout")
        wanted, scope.refused_by = self._wanted.waiting(wait if blocking or blocking is None else 0.0), id(self)
        try:
            grant = await self._open.acquire(self._client, wanted, scope)
        except LockHeldError:
            return False
        scope.refused_by, grant._entry.expects_owner = None, True
        return True

    def _to_release(self) -> G:
        # Any thread can release a `threading.Lock`. But code for redis-py also releases after a failed `acquire`.
        if not self._open.own() and (self._wanted.reentrant or _scope.current().refused_by == id(self)):
            raise self._not_acquired()
        grant = self._leave(None)
        assert grant
        return grant

    def _is_owned_by_caller(self) -> bool:
        grant = self._open.own()
        return bool(grant and grant.valid_for)

    def _extend(self, additional_time: Duration | None, replace_ttl: bool) -> bool:
        seconds = self._wanted.at_most
        if additional_time is not None:
            seconds = _arguments.seconds(additional_time, "additional_time")
        # Programs for redis-py extend a lock on another thread.
        grant = self._open.own() or next(reversed(self._open.all()), None) or self.grant
        grant.check()
        ticket = grant._entry.ticket
        if self._wanted.at_most and seconds is not None:
            ticket.deadline = (now() if replace_ttl else ticket.deadline) + seconds
            ticket.session.timer_wakeup.set()
        return True


def begin_block(entry: Entry, block: Block) -> None:
    """Ties an entry that exists to the block that begins. Raises `LockLostError` instead if it is not held."""
    if entry.block is None:
        block.watch(entry.abandon)
        entry.scope.remove(entry)
        entry.block, entry.scope = block, _scope.current()
        if entry.ticket.wanted:
            entry.scope.add(entry)
    if loss := entry.loss():
        entry.abandon()
        raise loss


async def end_block(entry: Entry, has_ended_now: bool, raised: BaseException | None) -> LockLostError | None:
    """Releases an entry after `Entry.end`. Returns the loss if the lock was lost before."""
    try:
        loss = await _locks.give_back(entry, raised) if has_ended_now else None
        if entry.block:
            entry.block.end()
        return loss
    except BaseException:
        entry.abandon()
        raise


async def resume(client: Client, handle: str) -> Entry:
    """Takes over a lock that another process has handed over."""
    entry = Entry(_scope.current())
    try:
        await _locks.resume(client, handle, entry)
        return entry
    except BaseException:
        entry.abandon()
        raise


async def publish(client: Client, topic: object, value: Any) -> None:
    """Sends a message. Without an answer it is not sent again, because it would arrive twice."""
    name = _arguments.name(topic, "topic")
    await client.call("POST", f"/v1/topics/{client.quote(client.prefix + name)}", value, is_repeatable=False)


async def call(client: Client, method: str, path: str, body: Any, headers: Mapping[str, str]) -> Any:
    """Calls a route. Names of headers have underscores in Python."""
    named = {name.replace("_", "-"): _arguments.string(value, name) for name, value in headers.items()}
    for name, value in named.items():
        if fault := header_fault(name, value):
            raise ValueError(fault)
    if (
        not _arguments.string(path, "path").startswith("/")
        or not (path.isascii() and path.isprintable())
        or " " in path
    ):
        raise ValueError("path must begin with a slash and be percent-encoded, as in /v1/locks/my%20lock")
    method = _arguments.string(method, "method").upper()
    if method not in ("DELETE", "GET", "POST", "PUT"):
        raise ValueError(f"method must be GET, POST, PUT or DELETE, not {_arguments.shown(method)}")
    is_repeatable = method == "GET" or "Idempotency-Key" in named or (isinstance(body, dict) and "request_id" in body)
    request = Request(method, path, None if body is None else encode(body), named, is_written_by_caller=True)
    answer = await client.transport().call(request, is_repeatable)
    return answer.json() if answer.body else None


class OperationBase:
    """An operation on a resource: only this program works on it."""

    def __init__(self, begun: Begun) -> None:
        self._begun = begun

    def __repr__(self) -> str:
        return f"<Operation {self.op} {self._begun.entry.ticket.name} token={self.token}>"

    def __reduce__(self) -> NoReturn:
        raise TypeError("an operation cannot be pickled or copied: send its id, token and value instead")

    @property
    def id(self) -> str:
        """The resource."""
        return str(self._begun.view["id"])

    @property
    def op(self) -> Op:
        """`create`, `update` or `delete`."""
        op: Op = self._begun.view["op"]
        return op

    @property
    def token(self) -> int:
        """Send it with every call to the other system, which should reject lower ones."""
        return int(self._begun.view["token"])

    @property
    def value(self) -> Any:
        """What the resource becomes."""
        return self._begun.view.get("value")

    @property
    def previous(self) -> Any:
        """What it was before."""
        return self._begun.view.get("previous")

    @property
    def valid_for(self) -> float:
        """How many seconds no other program can work on it."""
        return self._begun.entry.valid_for()

    @property
    def should_stop(self) -> Stop | None:
        """Set after a loss or `close`."""
        return self._begun.entry.stop_notice()

    def check(self) -> None:
        """Raises `LockLostError` if another program may work on it by now."""
        if loss := self._begun.entry.loss():
            raise loss
