"""Sends an object to the controller, in one process at a time.

Each object is a resource, whose value is what the controller has accepted last.
"""

import contextlib
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from copy import deepcopy
from dataclasses import dataclass
from typing import Any, Literal, Protocol

from tenure import Operation, OutcomeUnknownError, RequestError, Resources, Tenure, UnavailableError
from tenure._transport import encode
from tenure.neutron import Controller, Kind

# How long an agent waits for a call by default. It can use the same request ID for later calls.
REQUEST_SECONDS_MAX = 60
# The server's limit for a resource.
VALUE_BYTES_MAX = 240 << 10

# `absent`: Neutron does not have the object. `skipped`: another process deletes it.
Outcome = Literal["sent", "absent", "skipped"]


class Database(Protocol):
    """Neutron's side; see `_database`."""

    def read(self, kind: Kind, id: str) -> dict[str, Any] | None: ...
    def revisions(self, kind: Kind) -> Iterable[tuple[str, int | None]]: ...
    def change_status(self, network_id: str, old: list[str], new: str) -> None: ...


class SharedClient:
    """The client of a process, which is replaced after an outage.

    A request without a response may have begun an operation. Only the end of its session frees that resource.
    """

    def __init__(self, connect: Callable[[], Tenure]) -> None:
        self._connect, self._guard = connect, threading.Lock()
        self._client: Tenure | None = None
        self._failed_until: dict[str, float] = {}

    @contextlib.contextmanager
    def use(self, request_id: str | None = None) -> Iterator[Tenure]:
        """A request to Neutron waits for an outage only once, however many objects it changes."""
        with self._guard:
            self._failed_until = {id: end for id, end in self._failed_until.items() if time.monotonic() < end}
            if request_id in self._failed_until:
                raise UnavailableError("Tenure was unavailable earlier in this request, so it is not tried again")
            client = self._client = self._client or self._connect()
        try:
            yield client
        except (UnavailableError, OutcomeUnknownError):
            with self._guard:
                if request_id:
                    self._failed_until[request_id] = time.monotonic() + REQUEST_SECONDS_MAX
                if self._client is client:
                    self._client = None
                    # It waits for the operations of other threads.
                    threading.Thread(target=client.close, args=[None], name="tenure-close", daemon=True).start()
            raise


@dataclass(frozen=True)
class Sender:
    locks: Tenure
    database: Database
    controller: Controller
    wait_seconds: float

    def send(self, kind: Kind, id: str) -> Outcome:
        """Makes the controller's object equal to Neutron's, or deletes it."""
        outcome = self.put(kind, id)
        if outcome == "absent":
            self._try_delete(kind, id)
        return outcome

    def put(self, kind: Kind, id: str) -> Outcome:
        """Like `send`, but it deletes nothing."""
        operation = self._begin(self.locks.resources(kind), id)
        if operation is None:
            return "skipped"
        with operation:
            # Read only now, so that a later operation never has an earlier revision.
            if value := self.database.read(kind, id):
                put = self._put_network if kind == "network" else self._put_port
                put(value, operation)
                return "sent"
            # A commit would tell subscribers that the object exists.
            operation.fail("Neutron has deleted it")
        return "absent"

    def delete(self, kind: Kind, id: str) -> None:
        """Like `send`, for an object that Neutron is known to have deleted."""
        if not self._try_delete(kind, id):
            self.send(kind, id)

    def forget(self, kind: Kind, id: str) -> None:
        """Deletes only the resource."""
        with _ignoring("absent"), self.locks.resources(kind).delete(id):
            pass

    def _begin(self, resources: Resources, id: str) -> Operation | None:
        """`None`: another process deletes the object."""
        # At first without a wait, which would also be spent on an outage of Tenure.
        with _ignoring("absent", "owned", "wrong_state"):
            return resources.update(id, None)
        with _ignoring("exists", "owned"):
            return resources.create(id, None)
        with _ignoring("absent", "wrong_state"):
            return resources.update(id, None, wait=self.wait_seconds)
        return None

    def _put_network(self, network: dict[str, Any], operation: Operation) -> None:
        # The driver's statuses have no revisions, so a copy of another status would never be replaced.
        network = {**network, "status": "ACTIVE"}
        try:
            self.controller.put("network", deepcopy(network), token=operation.token)
        except Exception:
            self.database.change_status(operation.id, ["BUILD", "ACTIVE"], "ERROR")
            raise
        self.database.change_status(operation.id, ["BUILD", "ERROR"], "ACTIVE")
        operation.commit(_storable(network))

    def _put_port(self, port: dict[str, Any], operation: Operation) -> None:
        network = self.locks.resources("network").get(port["network_id"])
        if network is None or network.value is None:
            self.put("network", port["network_id"])
        self.controller.put("port", deepcopy(port), token=operation.token)
        operation.commit(_storable(port))

    def _try_delete(self, kind: Kind, id: str) -> bool:
        """False: it has no resource."""
        resources, operation = self.locks.resources(kind), None
        with _ignoring("absent"):
            with _ignoring("owned"):
                operation = resources.delete(id)
            operation = operation or resources.delete(id, wait=self.wait_seconds)
        if operation is None:
            return False
        with operation:
            self.controller.delete(kind, id, token=operation.token)
        return True


def _storable(value: dict[str, Any]) -> dict[str, Any]:
    """The parent port of a trunk lists all subports, which can be thousands."""
    return value if len(encode(value)) <= VALUE_BYTES_MAX else {name: value[name] for name in ("id", "revision_number")}


@contextlib.contextmanager
def _ignoring(*codes: str) -> Iterator[None]:
    try:
        yield
    except RequestError as error:
        if error.code not in codes:
            raise
