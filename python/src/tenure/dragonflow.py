"""Drivers for Dragonflow 4.0.0: its database, its events and its locks are Tenure's tables, messages and locks.

Dragonflow finds them by the names `tenure_nb_db_driver`, `tenure_locking_nb_db_driver` and `tenure_pubsub_driver`. They
have the methods of its `DbApi` and `PubSubApi`, but do not inherit from them: those modules import much that this one
does not need.

A controller reads all topics from one WebSocket to a random server. Behind a proxy that blocks WebSockets, it logs a
warning and needs a connection for each topic. A subnet is locked under the ID of its network. If no server can be
reached, a new locked call raises `UnavailableError` after 10 s, and a queued one keeps waiting.
"""

import contextlib
import functools
import importlib
import logging
import threading
import traceback
from collections.abc import Callable, Iterable
from typing import Any

from tenure import (
    ConflictError,
    Grant,
    LockHeldError,
    Message,
    OutcomeUnknownError,
    RequestError,
    Table,
    Tenure,
    _scope,
)
from tenure._arguments import TTL_MAX, Duration
from tenure._lease import DEFAULT_GRACE_MAX
from tenure._process import PerProcess
from tenure._topics import Subscription
from tenure._ttl_fallback import TtlFallback

log = logging.getLogger("tenure")

# Before the name of each lock.
LOCK_PREFIX = "dragonflow/"
# The topic that every controller listens to.
SEND_ALL_TOPIC = "D"
# What tells a controller to read the database again.
SYNC: dict[str, Any] = {"table": None, "key": None, "action": "sync", "value": None, "topic": None}

Callback = Callable[[str | None, str | None, str, str | None, str | None], object]


def _connect(hosts: Iterable[str], **options: Any) -> Tenure:
    """A client for `host:port` pairs. With TLS they are whole URLs. Its key is found as by the command `tenure`."""
    return Tenure(",".join(host if "://" in host else f"http://{host}" for host in hosts), **options)


def _exceptions() -> Any:
    # Imported late: nothing of Dragonflow is needed to import this module.
    return importlib.import_module("dragonflow.common.exceptions")


def _not_found(key: str) -> Exception:
    error: Exception = _exceptions().DBKeyNotFound(key=key)
    return error


class DbDriver:
    """The database. Values are texts; a topic selects rows, and is no part of the key."""

    _tenure: Tenure
    _ttl_fallback: TtlFallback
    # By name and token, each with the thread or green thread that has acquired it.
    _grants: dict[tuple[str, int], tuple[Grant, _scope.Scope]]

    def initialize(self, db_ip: str, db_port: int, **args: Any) -> None:
        """Sets the servers: those of `remote_db_hosts`, if there is a configuration."""
        config = args.get("config")
        self._ttl_fallback = TtlFallback()
        self._tenure = self._connect_for_locks(config.remote_db_hosts if config else [f"{db_ip}:{db_port}"])
        self._grants = {}

    def _connect_for_locks(self, hosts: Iterable[str], **options: Any) -> Tenure:
        client = _connect(hosts, **options)
        client._client = client._client.with_ttl_fallback(self._ttl_fallback)
        return client

    def acquire_lock(self, name: str, wait: Duration | None = None, at_most: Duration | None = None) -> int:
        """Waits for the lock `dragonflow/NAME`, and returns its fencing token. The arguments are as for `Tenure.lock`.

        If the lock is lost, this thread's writes raise `LockLostError` until `release_lock`.
        """
        return self._acquire(self._tenure, name, wait, at_most)

    def _acquire(self, client: Tenure, name: str, wait: Duration | None, at_most: Duration | None) -> int:
        grant = client.lock(f"{LOCK_PREFIX}{name}", wait=wait, at_most=at_most).acquire()
        self._grants[name, grant.token] = grant, _scope.current()
        return grant.token

    def release_lock(self, name: str, token: int) -> bool:
        """Releases a lock. False: it was lost or released before."""
        held = self._grants.pop((name, token), None)
        return held is not None and held[0].release()

    def _table(self, name: str) -> Table:
        return self._tenure.table(name)

    def _table_to_write(self, name: str) -> Table:
        """Raises `LockLostError` if the caller has lost a lock, because what it has read may be out of date."""
        caller = _scope.current()
        for grant, scope in list(self._grants.values()):
            if scope is caller:
                grant.check()
        return self._table(name)

    def create_table(self, table: str) -> None:
        """Does nothing: a table exists from its first row on."""

    def delete_table(self, table: str) -> None:
        """Deletes all rows."""
        rows = self._table_to_write(table)
        for row in rows.rows():
            with contextlib.suppress(ConflictError):
                rows.delete(row.key)

    def get_key(self, table: str, key: str, topic: str | None = None) -> str:  # noqa: ARG002
        """The value of a row. Raises `DBKeyNotFound`."""
        row = self._table(table).get(key)
        if row is None:
            raise _not_found(key)
        return str(row.value)

    def set_key(self, table: str, key: str, value: str, topic: str | None = None) -> None:
        """Replaces a value. Raises `DBKeyNotFound`."""
        try:
            self._table_to_write(table).set(key, value, topic=topic)
        except ConflictError:
            raise _not_found(key) from None

    def create_key(self, table: str, key: str, value: str, topic: str | None = None) -> None:
        """Writes a new row, or replaces it: Dragonflow's services create their own rows whenever they start."""
        try:
            self._table_to_write(table).create(key, value, topic=topic)
        except ConflictError:
            self._table_to_write(table).put(key, value, topic=topic)

    def delete_key(self, table: str, key: str, topic: str | None = None) -> None:  # noqa: ARG002
        """Deletes a row. Raises `DBKeyNotFound`."""
        try:
            self._table_to_write(table).delete(key)
        except ConflictError:
            raise _not_found(key) from None

    def get_all_entries(self, table: str, topic: str | None = None) -> list[str]:
        """All values, or those of a topic."""
        return [str(row.value) for row in self._table(table).rows(topic=topic)]

    def get_all_keys(self, table: str, topic: str | None = None) -> list[str]:
        """All keys, or those of a topic."""
        return [row.key for row in self._table(table).rows(topic=topic)]

    def allocate_unique_key(self, table: str) -> int:
        """A number that no other row of the table gets."""
        return self._table(table).next_id()

    def process_ha(self) -> None:
        """Does nothing: the client continues at another server by itself."""

    def set_neutron_server(self, is_neutron_server: bool) -> None:
        """Does nothing: the driver is the same for the Neutron server and for controllers."""


class LockingDbDriver(DbDriver):
    """The same database. Besides, Dragonflow's `wrap_db_lock` takes its locks there, and not in Neutron's database."""

    def initialize(self, db_ip: str, db_port: int, **args: Any) -> None:
        """Sets the servers, and replaces the functions with which `wrap_db_lock` stores a lock.

        The decorator itself was applied at import, before any setting was read. It looks these up in each call.
        """
        super().initialize(db_ip, db_port, **args)
        module: Any = importlib.import_module("dragonflow.db.neutron.lockedobjects_db")
        at_most = args["config"].distributed_lock_ttl
        client = self._tenure
        if not _has_quick_release(args["config"]):
            # Dragonflow cannot stop a call, and promises it this time whatever happens to its connections.
            ttl = min(at_most + DEFAULT_GRACE_MAX, TTL_MAX)
            client = self._connect_for_locks(args["config"].remote_db_hosts, session_ttl=ttl)
            client._client.renews_at_grant = True

        def acquire(object_id: str) -> int:
            # As long as Dragonflow's own attempts take.
            wait = module.LOCK_MAX_RETRIES * module.LOCK_MAX_RETRY_INTERVAL
            try:
                return self._acquire(client, object_id, wait, at_most)
            except LockHeldError as error:
                raise _exceptions().DBLockFailed(oid=object_id, sid=None) from error

        module._test_and_create_object = lambda _: None
        module._acquire_lock, module._release_lock = acquire, self.release_lock
        # Commits after 4.0.0 have this method. It counts the present call, too, so that they never take a lock.
        module.wrap_db_lock.is_within_wrapper = staticmethod(_is_nested)


def _has_quick_release(config: Any) -> bool:
    """Adds the option to the section `[df]`, and reads it. A `config` of the caller's own can lack it."""
    cfg = importlib.import_module("oslo_config.cfg")
    meaning = "Free the locks of a process within 30 s after it is killed or cut off."
    cfg.CONF.register_opt(cfg.BoolOpt("tenure_quick_release", default=False, help=meaning), group="df")
    return getattr(config, "tenure_quick_release", False)


def _is_nested() -> bool:
    """Whether the present call of `wrap_db_lock` is inside another one."""
    return sum(frame.f_code.co_name == "wrap_db_lock" for frame, _ in traceback.walk_stack(None)) > 1


class _Agent:
    """What publishers and subscribers have in common."""

    @functools.cached_property
    def _tenure(self) -> Tenure:
        """Connects with the first event, as Dragonflow sends some without `initialize`."""
        return _connect(importlib.import_module("oslo_config.cfg").CONF.df.remote_db_hosts)

    def process_ha(self) -> None:
        """Does nothing: the client continues at another server by itself."""


class Publisher(_Agent):
    """Sends events. All publishers prefer the first server, because events at different nodes have no order."""

    def initialize(self) -> None:
        """Does nothing: the first event connects."""

    def send_event(self, update: Any, topic: str | None = None) -> None:
        """Sends a `DbUpdate`. If it is too large for a message, controllers are told to read the database again."""
        topic = topic if topic is not None else update.topic or SEND_ALL_TOPIC
        try:
            self._send_event(update.to_dict(), topic)
        except RequestError as error:
            if error.code != "too_large":
                raise
            self._send_event(SYNC, topic)

    def _send_event(self, data: dict[str, Any], topic: str) -> None:
        try:
            self._tenure.publish(topic, data)
        except OutcomeUnknownError:
            # A second arrival changes nothing. A missing one would.
            self._tenure.publish(topic, data)

    def close(self) -> None:
        """Closes the connections."""
        self._tenure.close()

    def set_publisher_for_failover(self, pub: Any, callback: Any) -> None:
        """Does nothing, as `process_ha`."""

    def start_detect_for_failover(self) -> None:
        """Does nothing, as `process_ha`."""


class Subscriber(_Agent):
    """Passes events to a callback, one at a time. All topics share one connection, to a random server."""

    def __init__(self) -> None:
        self.uri_list: list[str] = []
        self._callback: Callback | None = None
        self._topics: set[str] = set()
        self._subscriptions = PerProcess(list[Subscription])
        self._starting = threading.Lock()
        self._is_listening = False
        self._is_closed = threading.Event()

    def initialize(self, callback: Callback) -> None:
        """Sets the callback. It gets table, key, action, value and topic; after a gap the action `sync` alone."""
        self._callback = callback

    def register_listen_address(self, uri: str) -> bool:
        """Records a publisher. All send through the same servers, so the subscriber does not connect to it."""
        is_new = uri not in self.uri_list
        if is_new:
            self.uri_list.append(uri)
        return is_new

    def unregister_listen_address(self, uri: str) -> None:
        """Forgets a publisher."""
        self.uri_list.remove(uri)

    def register_topic(self, topic: str) -> bool:
        """Listens to another topic. What is sent after the return arrives, so the caller can read the database then.

        After an error the topic is not registered, and the call can be repeated.
        """
        if topic in self._topics:
            return False
        self._topics.add(topic)
        try:
            if self._is_listening:
                self._subscription().add([topic])
        except BaseException:
            self._topics.discard(topic)
            raise
        return True

    def unregister_topic(self, topic: str) -> None:
        """Ignores a topic from now on."""
        self._topics.remove(topic)
        for subscription in self._subscriptions.get():
            subscription.remove([topic])

    def daemonize(self) -> None:
        """Listens to the topics, in the background. After an error, the call can be repeated."""
        self._is_listening = True
        try:
            self._subscription().add(list(self._topics))
        except BaseException:
            self._is_listening = False
            raise

    @property
    def is_daemonize(self) -> bool:
        """Whether it listens."""
        return self._is_listening

    def run(self) -> None:
        """Listens until it is closed."""
        self.daemonize()
        self._is_closed.wait()

    def close(self) -> None:
        """Ignores all topics from now on."""
        self._is_listening = False
        self._topics.clear()
        with self._starting:
            if started := self._subscriptions.get():
                started.pop().close()
        self._is_closed.set()
        self._tenure.close()

    def _subscription(self) -> Subscription:
        with self._starting:
            if not (started := self._subscriptions.get()):
                started.append(Subscription(self._tenure._client, self._deliver))
            return started[0]

    def _deliver(self, message: Message) -> None:
        event = SYNC if message.is_gap else message.value
        try:
            assert self._callback, "the driver is not initialized: initialize() must be called first"
            self._callback(event["table"], event["key"], event["action"], event["value"], event["topic"])
        except (KeyboardInterrupt, SystemExit):
            raise
        except BaseException:
            # The next events must arrive, also after eventlet's `Timeout`, which is no `Exception`.
            log.exception("an event of Dragonflow was not processed: %.200r", event)

    def set_subscriber_for_failover(self, sub: Any, callback: Any) -> None:
        """Does nothing, as `process_ha`."""

    def register_hamsg_for_db(self) -> None:
        """Does nothing, as `process_ha`."""


class PubSub:
    """The publisher and the subscriber of a process."""

    def __init__(self) -> None:
        self._publisher, self._subscriber = Publisher(), Subscriber()

    def get_publisher(self) -> Publisher:
        """Sends events."""
        return self._publisher

    def get_subscriber(self) -> Subscriber:
        """Receives events."""
        return self._subscriber
