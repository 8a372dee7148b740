"""Compares Neutron, the controller and the resources, and sends each object in which they differ."""

import contextlib
import logging
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Literal, NamedTuple
from uuid import UUID

from tenure import LockHeldError, OutcomeUnknownError, Resource, UnavailableError
from tenure.neutron import Controller, Kind
from tenure.neutron._sender import Sender

log = logging.getLogger("tenure")

LOCK = "neutron/repair"
KINDS: tuple[Kind, Kind] = ("network", "port")
# A round that deletes or reverts more than both of these needs the operator's permission.
DELETIONS_MAX = 10
DELETIONS_PERCENT_MAX = 10

# The revision number of each ID. `None` differs from everything.
Revisions = dict[str, int | None]


class Step(NamedTuple):
    """`revert` sends an older revision than the controller has. `forget` deletes only the resource."""

    action: Literal["create", "update", "revert", "delete", "forget"]
    kind: Kind
    id: str


@dataclass(frozen=True)
class Comparison:
    """The objects of one kind."""

    kind: Kind
    neutron: Revisions
    controller: Revisions
    resources: Revisions
    failed_resources: set[str]

    def puts(self) -> Iterator[Step]:
        for id, revision in self.neutron.items():
            if id not in self.controller and id not in self.resources:
                yield Step("create", self.kind, id)
            elif revision is not None and revision < (self.controller.get(id) or 0):
                yield Step("revert", self.kind, id)
            elif revision is None or not revision == self.controller.get(id) == self.resources.get(id):
                yield Step("update", self.kind, id)

    def deletions(self) -> Iterator[Step]:
        """An intact resource that neither side knows can belong to another cloud, and stays."""
        for id in sorted((self.controller.keys() | self.failed_resources) - self.neutron.keys()):
            yield Step("delete" if id in self.controller else "forget", self.kind, id)


def repair(sender: Sender, allowed_deletions: int = 0) -> None:
    """One round, unless another process is in one."""
    grant = sender.locks.lock(LOCK).try_acquire()
    if grant is None:
        return
    with grant:
        for kind in KINDS:
            for operation in sender.locks.resources(kind).claim():
                with operation:
                    operation.fail("its session has ended")
        steps, is_allowed = _plan(sender, allowed_deletions)
        for step in steps:
            if grant.should_stop:
                return
            # With the objects of a wrong database in the controller, the next round would find its deletions few.
            if is_allowed or step.action == "update":
                _execute(sender, step)


def show(sender: Sender, allowed_deletions: int) -> None:
    """Logs the steps of a round, including those that need permission."""
    steps, _ = _plan(sender, allowed_deletions)
    for step in steps:
        log.info("the repair would %s the %s %s", *step)
    log.warning("the repair changes nothing because of `repair_dry_run`; objects that differ: %d", len(steps))


def is_mass_deletion(deleted: int, listed: int) -> bool:
    return deleted > max(DELETIONS_MAX, listed * DELETIONS_PERCENT_MAX / 100) or deleted == listed > 1


def _plan(sender: Sender, allowed_deletions: int) -> tuple[list[Step], bool]:
    """The steps, and whether all are allowed. A network is created before its ports, and deleted after them."""
    networks, ports = (_compare(sender, kind) for kind in KINDS)
    # A new port can have the address of a deleted one.
    steps = [*networks.puts(), *ports.deletions(), *ports.puts(), *networks.deletions()]
    deleted = sum(step.action in ("delete", "revert") for step in steps)
    listed = len(networks.controller) + len(ports.controller)
    is_allowed = deleted <= allowed_deletions or not is_mass_deletion(deleted, listed)
    if not is_allowed:
        log.error(
            "the repair refuses to delete or revert %(deleted)d of the controller's %(listed)d objects: check that"
            " Neutron uses the right database. In [tenure], `repair_dry_run = true` lists the objects, and"
            " `allowed_deletions = %(deleted)d` lets the repair proceed",
            {"deleted": deleted, "listed": listed},
        )
    return steps, is_allowed


def _compare(sender: Sender, kind: Kind) -> Comparison:
    """Reads Neutron last, so that an object which is created or changed meanwhile does not look deleted or older."""
    listed = _list(sender.controller, kind)
    recorded, failed = {}, set()
    for resource in sender.locks.resources(kind).list():
        recorded[resource.id] = _revision(resource)
        if resource.status == "ERROR":
            failed.add(resource.id)
    return Comparison(kind, dict(sender.database.revisions(kind)), listed, recorded, failed)


def _list(controller: Controller, kind: Kind) -> Revisions:
    listed: Revisions = {}
    for entry in controller.revisions(kind):
        id, number = None, None
        with contextlib.suppress(TypeError, ValueError):
            id, revision = entry
            number = int(revision)
        if id and isinstance(id, str | UUID):
            listed[str(id)] = number
        else:
            log.warning(
                "the controller's `revisions` must return pairs of an ID and a number, so the %s %r is ignored",
                kind,
                entry,
            )
    return listed


def _revision(resource: Resource) -> int | None:
    is_sent = resource.status == "ACTIVE" and isinstance(resource.value, dict)
    return resource.value.get("revision_number") if is_sent else None


def _execute(sender: Sender, step: Step) -> None:
    action, kind, id = step
    try:
        if action == "forget":
            sender.forget(kind, id)
        elif action == "delete":
            # It reads Neutron again.
            if sender.send(kind, id) == "absent":
                log.warning("deleted the %s %s, which Neutron does not have, from the controller", kind, id)
        elif sender.put(kind, id) == "sent":
            log.info("repaired the %s %s", kind, id)
    except LockHeldError:
        log.debug("another process works on the %s %s, so the repair skips it", kind, id)
    except (UnavailableError, OutcomeUnknownError):
        # Each further object would wait for Tenure, too.
        raise
    except Exception:
        log.exception("the %s %s was not repaired in the controller; the next round tries again", kind, id)
