"""The driver `tenure` of tooz, the library by which OpenStack's services share locks and groups.

    [coordination]
    backend_url = tenure://:KEY@host1:7420,host2:7420

Other URLs are `tenure+https://…`, `tenure+unix:/run/tenure/socket`, and `tenure:mysql://user:password@db/tenure` for a
database without a server. With only `tenure://`, the server is that of `/etc/tenure/client.toml` or `TENURE_URL`.

Timeouts are options of the URL or keywords of `get_coordinator`. `timeout` is the default of `lock_timeout` and
`membership_timeout`, and `lock_timeout` that of `leader_timeout`. In the URL of a database, `timeout` limits requests
instead. A member that has dropped out of its groups joins them again at its next `heartbeat` or `run_watchers`. The
driver also works under eventlet and gevent.

Everything of tooz has names that begin with `tooz/`: the locks `tooz/lock/…`, `tooz/leader/…` and `tooz/member/…`, and
the rows of the table `tooz`. `GROUP/` is the row of a group, and `GROUP/MEMBER` that of a member.
"""

# Older releases of tooz lack some of the types that are named here.
from __future__ import annotations

import base64
import contextlib
import functools
import json
import logging
import re
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any, Concatenate, NamedTuple, ParamSpec, TypeVar, cast
from urllib.parse import parse_qs, quote, unquote, unquote_to_bytes, urlunsplit

import tooz
from tooz import coordination, locking, utils

from tenure import (
    ConflictError,
    Election,
    Grant,
    LockHeldError,
    OutcomeUnknownError,
    Row,
    Table,
    Tenure,
    TenureError,
    UnavailableError,
    _arguments,
    _process,
    _scope,
    _with,
)
from tenure._base import OpenGrants
from tenure._clock import now
from tenure._io import run
from tenure._settings import seconds
from tenure._ttl_fallback import TtlFallback
from tenure._with import Block, exit_method

if TYPE_CHECKING:
    from oslo_utils import netutils
    from typing_extensions import Self

P = ParamSpec("P")
T = TypeVar("T")

log = logging.getLogger("tenure")

PORT_DEFAULT = 7420
# As in tooz's drivers for Redis, etcd and memcached, in seconds.
TIMEOUT_DEFAULT = 30.0
# How often the membership in groups is checked, in seconds. The check costs nothing while the session lasts.
HEARTBEAT_INTERVAL = 10.0
# How often a group is read again because members joined while it was being deleted.
DELETIONS_MAX = 100
# By which the rows of groups are found among those of their members.
GROUPS_TOPIC = "groups"


class _Timeouts(NamedTuple):
    """The TTLs of a coordinator's sessions, named as the options of other drivers."""

    membership_timeout: float
    lock_timeout: float
    leader_timeout: float


@contextlib.contextmanager
def _as_tooz() -> Iterator[None]:
    """Raises the errors of this package as those of tooz."""
    try:
        yield
    except (UnavailableError, OutcomeUnknownError) as error:
        raise coordination.ToozConnectionError(str(error), cause=error) from error
    except TenureError as error:
        raise tooz.ToozError(str(error), cause=error) from error


def _completed(
    call: Callable[Concatenate[TenureDriver, P], T],
) -> Callable[Concatenate[TenureDriver, P], coordination.CoordinatorResult[T]]:
    """For calls whose result is asked for later. They are complete when they return: a thread that carries them out
    would not survive a fork."""

    @functools.wraps(call)
    def complete(driver: TenureDriver, /, *arguments: P.args, **named: P.kwargs) -> coordination.CoordinatorResult[T]:
        future: Future[T] = Future()
        try:
            with _as_tooz():
                future.set_result(call(driver, *arguments, **named))
        except Exception as error:
            future.set_exception(error)
        return coordination.CoordinatorResult(future)

    return complete


class TenureLock(locking.Lock):
    """A lock of tooz. `with` raises `ToozError` at its end if the lock was lost."""

    def __init__(self, name: bytes, driver: TenureDriver) -> None:
        super().__init__(name)
        self._driver = driver
        # Several if it is shared.
        self._open: OpenGrants[Grant] = OpenGrants(Grant)

    def acquire(self, blocking: bool | float = True, shared: bool = False, timeout: float | None = None) -> bool:
        """Waits without limit, or for `blocking` or `timeout` seconds. False: others have the lock. Raises
        `ToozConnectionError` if no server can be reached."""
        blocking, timeout = utils.convert_blocking(blocking, timeout)
        wait = 0.0 if not blocking else None if timeout is None else max(timeout, 0.0)
        with _as_tooz():
            client = self._driver._client_with(self._driver._timeouts.lock_timeout)
            lock = client.lock(f"tooz/lock/{_text(self.name)}", wait=wait, shared=shared)
            try:
                run(self._open.acquire(lock._client, lock._wanted, _scope.current()))
            except LockHeldError:
                return False
        return True

    def release(self) -> bool:
        """Gives it back. False: it was not acquired, or it was lost."""
        grant = self._open.pop()
        with _as_tooz():
            return grant is not None and grant.release()

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        """The lock for `with`, with the arguments of `acquire`."""
        return _WithArguments(self, args, kwargs)

    def __enter__(self, blocking: bool = True, shared: bool = False, timeout: int | None = None) -> Self:
        return self._enter(_with.begin(self), blocking, shared, timeout)

    def _enter(self, block: Block, *args: Any, **kwargs: Any) -> Self:
        earlier = self._open.all()
        try:
            # It calls `acquire`, which users of tooz replace in their tests.
            super().__enter__(*args, **kwargs)
            if (grant := self._open.own()) and grant not in earlier:
                self._open.tie(grant, block)
            return self
        except BaseException:
            if (grant := self._open.own()) and grant not in earlier:
                self._open.abandon(grant._entry)
            raise

    @exit_method
    def __exit__(
        self, block: Block, exc_type: type[BaseException] | None, exc_val: BaseException | None, exc_tb: object
    ) -> None:
        self._leave(block, exc_val)

    def _leave(self, block: Block, error: BaseException | None) -> None:
        if grant := self._open.pop(block):
            with _as_tooz():
                grant._leave(error)

    @property
    def acquired(self) -> bool:
        """Whether it is certainly ours. False as soon as it is lost."""
        return any(grant.valid_for for grant in self._open.all())

    def is_still_owner(self) -> bool:
        """The same as `acquired`."""
        return self.acquired

    def heartbeat(self) -> bool:
        """The same as `acquired`. The lock is renewed without it."""
        return self.acquired

    def break_(self) -> bool:
        """Takes the lock from all who hold it. Needs an API key with the role `operator`."""
        with _as_tooz():
            client = self._driver.client()
            lock = client.why(f"tooz/lock/{_text(self.name)}")
            if not lock["holders"]:
                return False
            body = {"any": True, "reason": "break_() of tooz"}
            return bool(client.call("POST", f"/v1/locks/{quote(lock['name'], safe='')}/break", body)["broken"])


class _WithArguments:
    """Takes the place of tooz's proxy, which cannot tell the lock which block ends."""

    def __init__(self, lock: TenureLock, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
        self.lock, self.args, self.kwargs = lock, args, kwargs

    def __enter__(self) -> TenureLock:
        return self.lock._enter(_with.begin(self), *self.args, **self.kwargs)

    @exit_method
    def __exit__(self, block: Block, kind: object, error: BaseException | None, trace: object) -> None:
        self.lock._leave(block, error)


class TenureDriver(coordination.CoordinationDriverCachedRunWatchers):
    """A coordinator whose locks, groups and leaders are kept by Tenure.

    - `tenure://:KEY@host1:7420,host2:7420` and `tenure+https://…`: servers
    - `tenure+unix:/run/tenure/socket`: a server of this machine
    - `tenure:etcd://host1,host2` and other databases: no server
    - `tenure://`: what the command `tenure` would use

    `?timeout=10`: locks and members of a program that was killed or cut off disappear after 10 seconds instead of 30.
    `lock_timeout`, `leader_timeout` and `membership_timeout` set that time for one kind.
    `?prefix=region1.`: several clouds share a server.
    """

    CHARACTERISTICS = (
        # Nobody needs to call `heartbeat`, and the end of a program ends what it has.
        coordination.Characteristics.NON_TIMEOUT_BASED,
        coordination.Characteristics.DISTRIBUTED_ACROSS_THREADS,
        coordination.Characteristics.DISTRIBUTED_ACROSS_PROCESSES,
        coordination.Characteristics.DISTRIBUTED_ACROSS_HOSTS,
        # The others hold over a database as far as it has them. tooz asks before it is known which one it is.
        coordination.Characteristics.LINEARIZABLE,
        coordination.Characteristics.SERIALIZABLE,
        coordination.Characteristics.SEQUENTIAL,
        coordination.Characteristics.CAUSAL,
    )

    def __init__(self, member_id: bytes, parsed_url: netutils.SplitResult, options: dict[str, Any]) -> None:
        super().__init__(utils.to_binary(member_id, "utf-8"), parsed_url, options)
        self._settings = client_settings(parsed_url)
        self._timeouts = _timeouts_of(parsed_url, options)
        # One for each TTL.
        self._clients: dict[float, Tenure] = {}
        # Lost together with the session, which also ends the membership in groups.
        self._presence: Grant | None = None
        self._capabilities: dict[bytes, coordination.Capabilities | None] = {}
        # Another thread can hold it during a fork, and a signal handler can leave a group.
        self._joining = _process.PerProcess(threading.RLock)
        self._leaderships: dict[bytes, Grant] = {}

    def client(self) -> Tenure:
        """The client, from `start` to `stop`."""
        return self._client_with(self._timeouts.membership_timeout)

    def _client_with(self, ttl: float) -> Tenure:
        if not (client := self._clients.get(ttl)):
            raise tooz.ToozError("the coordinator has not been started: call start() first")
        return client

    def _start(self) -> None:
        try:
            with _as_tooz():
                self._connect()
                self._presence = self._announce()
        except BaseException:
            self._stop()
            raise

    def _connect(self) -> None:
        fallback = TtlFallback()
        for ttl in sorted(set(self._timeouts), reverse=True):
            client = self._clients[ttl] = Tenure(**{**self._settings, "session_ttl": ttl})
            client._client = client._client.with_ttl_fallback(fallback)
            # With other drivers, work that is shorter than the timeout is safe whenever the connection fails.
            client._client.renews_at_grant = True
            if str(client._client.state().target.database).startswith(("memory:", "file:")):
                # Only one client can have these locks.
                self._timeouts = _Timeouts(ttl, ttl, ttl)
                return

    def stop(self) -> None:
        """Leaves all groups, stands down as a leader, releases the locks of this thread and waits for the others."""
        # The end of the session does it at once, also while no server can be reached.
        self._joined_groups.clear()
        super().stop()

    def _stop(self) -> None:
        # These belong to the coordinator, on whichever thread it has acquired them.
        for grant in filter(None, [self._presence, *self._leaderships.values()]):
            grant._entry.abandon()
        for client in self._clients.values():
            client.close()
        self._clients, self._presence = {}, None
        self._capabilities.clear()
        self._leaderships.clear()

    def _announce(self) -> Grant:
        return self.client().lock(f"tooz/member/{_text(self._member_id)}", wait=0.0, shared=True).acquire()

    def get_lock(self, name: bytes) -> TenureLock:
        """A lock."""
        return TenureLock(name, self)

    def heartbeat(self) -> float:
        """Joins the groups again if the membership has ended, for example because the machine was suspended. Locks do
        not need it. Returns the number of seconds until the next call."""
        interval = min(HEARTBEAT_INTERVAL, *self._timeouts)
        for ttl, client in list(self._clients.items()):
            # Other drivers renew everything at the pace of the shortest timeout.
            if ttl > min(self._timeouts) and (session := client._client.state().keeper.open_session()):
                with contextlib.suppress(TenureError):
                    run(client._client.confirm(session, now() + interval))
        try:
            self._join_again()
        except tooz.ToozError as error:
            # If it were raised, `stop` would wait until a server can be reached.
            log.warning("the member %s cannot join its groups again yet, retrying: %s", _text(self._member_id), error)
        return interval

    def _join_again(self) -> None:
        with self._joining.get(), _as_tooz():
            if self._presence is None or self._presence.valid_for:
                return
            presence = self._announce()
            try:
                for group_id in self._joined_groups.copy():
                    # If the session has survived, it still has joined.
                    with contextlib.suppress(coordination.MemberAlreadyExist, coordination.GroupNotCreated):
                        self._join(group_id, self._capabilities.get(group_id))
            except BaseException:
                presence.release()
                raise
            self._presence = presence

    # Groups

    def _table(self) -> Table:
        return self.client().table("tooz")

    def _members(self, group_id: bytes) -> tuple[Row, dict[bytes, Row]]:
        """The rows of a group and of its members."""
        prefix = _group_key(group_id)
        rows = {row.key.removeprefix(prefix): row for row in self._table().rows(prefix)}
        group = rows.pop("", None)
        if group is None:
            raise coordination.GroupNotCreated(group_id)
        return group, {unquote_to_bytes(member): row for member, row in rows.items()}

    @_completed
    def create_group(self, group_id: bytes) -> None:
        """Creates a group."""
        try:
            self._table().create(_group_key(group_id), {}, topic=GROUPS_TOPIC)
        except ConflictError:
            raise coordination.GroupAlreadyExist(group_id) from None

    @_completed
    def get_groups(self) -> list[bytes]:
        """All groups."""
        return [unquote_to_bytes(row.key.removesuffix("/")) for row in self._table().rows(topic=GROUPS_TOPIC)]

    @_completed
    def delete_group(self, group_id: bytes) -> None:
        """Deletes a group without members."""
        for _ in range(DELETIONS_MAX):
            group, members = self._members(group_id)
            if members:
                raise coordination.GroupNotEmpty(group_id)
            try:
                self._table().delete(group.key, revision=group.revision)
                return
            except ConflictError:
                # Somebody has joined or deleted it.
                continue
        raise tooz.ToozError(f"cannot delete the group {_text(group_id)}, because its members keep changing: try again")

    @_completed
    def join_group(self, group_id: bytes, capabilities: coordination.Capabilities | None = None) -> None:
        """Joins a group until `leave_group`, `stop` or the end of the program."""
        self._join(group_id, capabilities)
        self._capabilities[group_id] = capabilities
        self._joined_groups.add(group_id)

    def _join(self, group_id: bytes, capabilities: coordination.Capabilities | None) -> None:
        member, joined_at = _member_key(group_id, self._member_id), time.time()
        value = {**_encoded(capabilities), "created_at": joined_at, "updated_at": joined_at}
        try:
            self._table().create(member, value, ephemeral=True)
        except ConflictError:
            raise coordination.MemberAlreadyExist(group_id, self._member_id) from None
        try:
            # A new revision, so that a deletion fails that has not seen the new member.
            self._table().set(_group_key(group_id), {})
        except TenureError as error:
            with contextlib.suppress(TenureError):
                self._table().delete(member)
            if isinstance(error, ConflictError):
                raise coordination.GroupNotCreated(group_id) from None
            raise

    @_completed
    def leave_group(self, group_id: bytes) -> None:
        """Leaves a group."""
        with self._joining.get():
            self._joined_groups.discard(group_id)
            try:
                self._table().delete(_member_key(group_id, self._member_id))
            except ConflictError:
                raise coordination.MemberNotJoined(group_id, self._member_id) from None

    @_completed
    def update_capabilities(self, group_id: bytes, capabilities: coordination.Capabilities | None) -> None:
        """Changes what others see of this member."""
        row = self._member(group_id, self._member_id)
        value = {**_encoded(capabilities), "created_at": row.value["created_at"], "updated_at": time.time()}
        try:
            self._table().set(row.key, value)
        except ConflictError:
            raise coordination.MemberNotJoined(group_id, self._member_id) from None
        self._capabilities[group_id] = capabilities

    @_completed
    def get_members(self, group_id: bytes) -> set[bytes]:
        """The members of a group."""
        return set(self._members(group_id)[1])

    @_completed
    def get_members_with_capabilities(self, group_id: bytes) -> dict[bytes, coordination.Capabilities | None]:
        """The members of a group with their capabilities."""
        return {member: _decoded(row) for member, row in self._members(group_id)[1].items()}

    @_completed
    def get_member_capabilities(self, group_id: bytes, member_id: bytes) -> coordination.Capabilities | None:
        """The capabilities of a member."""
        return _decoded(self._member(group_id, member_id))

    @_completed
    def get_member_info(self, group_id: bytes, member_id: bytes) -> dict[str, Any]:
        """The capabilities of a member, and when it joined and changed them, by its clock."""
        row = self._member(group_id, member_id)
        times = {name: utils.millis_to_datetime(row.value[name] * 1000) for name in ("created_at", "updated_at")}
        return {"capabilities": _decoded(row), **times}

    def _member(self, group_id: bytes, member_id: bytes) -> Row:
        row = self._table().get(_member_key(group_id, member_id))
        if row is None:
            raise coordination.MemberNotJoined(group_id, member_id)
        return row

    # Leaders

    def run_watchers(self, timeout: float | None = None) -> list[Any]:
        """Calls the functions that wait for members, and campaigns where a function waits for the election."""
        self._join_again()
        results = super().run_watchers(timeout)
        self.run_elect_coordinator()
        return results

    def run_elect_coordinator(self) -> None:
        """Becomes the leader where there is none. The leader is the holder of the lock `tooz/leader/GROUP`."""
        for group_id, hooks in list(self._hooks_elected_leader.items()):
            leadership = self._leaderships.get(group_id)
            # tooz keeps an empty list after a failed `unwatch_elected_as_leader`.
            if not hooks or (leadership and leadership.valid_for):
                continue
            with _as_tooz():
                if leadership:
                    leadership.release()
                leadership = self._election(group_id).campaign(_text(self._member_id)).try_acquire()
            if leadership:
                self._leaderships[group_id] = leadership
                hooks.run(coordination.LeaderElected(group_id, self._member_id))

    def stand_down_group_leader(self, group_id: bytes) -> bool:
        """Stops being the leader. False: it was not."""
        leadership = self._leaderships.pop(group_id, None)
        with _as_tooz():
            return leadership is not None and leadership.release()

    @_completed
    def get_leader(self, group_id: bytes) -> bytes:
        """The leader; `None` if there is none."""
        leader = self._election(group_id).leader()
        # tooz declares no `None`, but all of its drivers return it.
        return cast("bytes", leader and unquote_to_bytes(leader.value))

    def _election(self, group_id: bytes) -> Election:
        return self._client_with(self._timeouts.leader_timeout).election(f"tooz/leader/{_text(group_id)}")


def client_settings(parsed_url: netutils.SplitResult) -> dict[str, Any]:
    """The arguments for `Tenure`. What is missing it finds in the environment or in `client.toml`."""
    scheme, netloc, path, query, fragment = parsed_url
    user, _, hosts = netloc.rpartition("@")
    api_key = unquote(user.partition(":")[2]) or None
    if user and not api_key:
        raise tooz.ToozError(
            "the URL has a user but no password, and the API key is the password: write tenure://:KEY@host:7420"
        )
    kind = scheme.partition("+")[2]
    settings: dict[str, Any] = {"api_key": api_key}
    others = []
    for part in filter(None, query.split("&")):
        name, _, value = part.partition("=")
        if name == "timeout" and not _is_database(parsed_url):
            with _as_tooz():
                settings["session_ttl"] = seconds(value, name)
        elif name not in _Timeouts._fields:
            others.append(part)
    if not hosts and kind != "unix":
        # A database, whose URL is the path and may contain whatever a URL can.
        url = urlunsplit((scheme, netloc, path, "&".join(others), fragment))
        return {**settings, "url": url.partition(":")[2].removeprefix("//") or None}
    servers = [f"unix:{path}"]
    if kind != "unix":
        servers = [f"{kind or 'http'}://{_with_port(host)}{path}" for host in hosts.split(",")]
    return {**settings, "url": ",".join(servers) + ("?" + "&".join(others) if others else "")}


def _timeouts_of(parsed_url: netutils.SplitResult, options: dict[str, Any]) -> _Timeouts:
    """`options` has the keywords of `get_coordinator`."""
    in_url = parse_qs(parsed_url.query)
    given = utils.collapse({**options, **in_url})
    if _is_database(parsed_url) and "timeout" in in_url:
        # It limits the requests to the database.
        del given["timeout"]

    def read(name: str, default: float) -> float:
        with _as_tooz():
            return default if given.get(name) is None else _arguments.ttl(given[name], name)

    timeout = read("timeout", TIMEOUT_DEFAULT)
    of_locks = read("lock_timeout", timeout)
    return _Timeouts(read("membership_timeout", timeout), of_locks, read("leader_timeout", of_locks))


def _is_database(parsed_url: netutils.SplitResult) -> bool:
    return bool(parsed_url.path) and not parsed_url.netloc and parsed_url.scheme != "tenure+unix"


def _with_port(host: str) -> str:
    return host if re.search(r":\d+$", host.rpartition("]")[2]) else f"{host}:{PORT_DEFAULT}"


def _text(id: bytes | str) -> str:
    """An id of tooz as a part of a name, without slashes. tooz permits any bytes."""
    return quote(id, safe=" !\"#$&'()*+,:;<=>?@[\\]^`{|}")


def _group_key(group_id: bytes) -> str:
    return f"{_text(group_id)}/"


def _member_key(group_id: bytes, member_id: bytes) -> str:
    return f"{_text(group_id)}/{_text(member_id)}"


def _encoded(capabilities: coordination.Capabilities | None) -> dict[str, Any]:
    """JSON, which others can read, or MessagePack if it would not come back the same, such as bytes and dates."""
    with contextlib.suppress(TypeError, ValueError):
        if json.loads(json.dumps(capabilities, allow_nan=False)) == capabilities:
            return {"capabilities": capabilities}
    return {"msgpack": base64.b64encode(utils.dumps(capabilities)).decode()}


def _decoded(member: Row) -> coordination.Capabilities | None:
    if "msgpack" in member.value:
        return cast("coordination.Capabilities", utils.loads(base64.b64decode(member.value["msgpack"])))
    return cast("coordination.Capabilities | None", member.value["capabilities"])
