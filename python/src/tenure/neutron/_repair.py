"""Compares Neutron, the controller and the resources, and sends each object in which they differ."""

import heapq
import itertools
import logging
from collections.abc import Iterable, Iterator
from operator import itemgetter

from tenure import LockHeldError, OutcomeUnknownError, Resource, UnavailableError
from tenure.neutron import Kind
from tenure.neutron._sender import Sender

log = logging.getLogger("tenure")

LOCK = "neutron/repair"

# IDs in ascending order, each with its revision number. `None`: it must be sent in any case.
Revisions = Iterable[tuple[str, int | None]]


def repair(sender: Sender) -> None:
    """One round, unless another process is in one."""
    grant = sender.locks.lock(LOCK).try_acquire()
    if grant is None:
        return
    with grant:
        for name in ("network", "port"):
            for operation in sender.locks.resources(name).claim():
                with operation:
                    operation.fail("its session has ended")
        for kind, id in _plan(sender):
            if grant.should_stop:
                return
            _send(sender, kind, id)


def differences(*sides: Revisions) -> Iterator[str]:
    """The IDs for which not all sides have the same revision. It reads one item ahead on each side."""
    for id, items in itertools.groupby(heapq.merge(*sides, key=itemgetter(0)), key=itemgetter(0)):
        revisions = [revision for _, revision in items]
        if None in revisions or revisions != revisions[:1] * len(sides):
            yield id


def _plan(sender: Sender) -> Iterator[tuple[Kind, str]]:
    """A network is created before its ports, and deleted after them."""
    deleted = []
    for id in _compare(sender, "network"):
        if sender.database.read("network", id):
            yield "network", id
        else:
            deleted.append(id)
    yield from (("port", id) for id in _compare(sender, "port"))
    yield from (("network", id) for id in deleted)


def _compare(sender: Sender, kind: Kind) -> Iterator[str]:
    """The sides are read at different times. A false difference does no harm, because `send` reads Neutron again."""
    recorded = ((resource.id, _revision(resource)) for resource in sender.locks.resources(kind).list())
    return differences(sender.database.revisions(kind), _checked(sender.controller.revisions(kind)), recorded)


def _revision(resource: Resource) -> int | None:
    is_sent = resource.status == "ACTIVE" and isinstance(resource.value, dict)
    return resource.value.get("revision_number") if is_sent else None


def _checked(revisions: Iterable[tuple[str, int]]) -> Revisions:
    """With another order, or with numbers as text, each round would send nearly everything."""
    previous = ""
    for id, revision in revisions:
        if id <= previous:
            raise ValueError(f"the controller's `revisions` must be sorted by ID, but {id!r} follows {previous!r}")
        previous = id
        yield id, int(revision)


def _send(sender: Sender, kind: Kind, id: str) -> None:
    try:
        sender.send(kind, id)
    except LockHeldError:
        log.debug("another process works on the %s %s", kind, id)
    except (UnavailableError, OutcomeUnknownError):
        # Each further object would wait for Tenure, too.
        raise
    except Exception:
        log.exception("the %s %s was not repaired", kind, id)
    else:
        log.info("repaired the %s %s", kind, id)
