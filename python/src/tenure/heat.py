"""A plugin for Heat 27 that decides when an engine may take over a locked resource.

Heat has no hook for that. It imports this module as a lifecycle plugin, after it has read its configuration and before
it forks its engines. If an option in `[tenure]` asks for it, the import replaces up to three of Heat's functions.
"""

import functools
import logging
import os
import uuid
from typing import Any

from heat.common import service_utils
from heat.db import api as db
from heat.engine.check_resource import CheckResource
from heat.rpc.listener_client import EngineListenerClient

from tenure import ConflictError, Grant, LockHeldError, LockLostError, TenureError, _oslo
from tenure.rowlock import RowLocks, Rows

log = logging.getLogger("tenure")

# Before the ID of an engine, in the name of its lock.
LOCK_PREFIX = "heat-engine/"
# Seconds for which one check of a resource waits for a row lock. Heat repeats the check without a pause.
_ROW_WAIT = 5.0

_OPTIONS = [
    _oslo.cfg.BoolOpt(name, default=False, help=meaning)
    for name, meaning in {
        "take_over": "Take over a resource only if its row has not changed. The other two options include this.",
        "engine_locks": "Each engine holds a lock in Tenure, and counts as alive while it has that lock.",
        "row_locks": "Wait for the row locks of other programs. Needs `tenure rowlock migrate`.",
    }.items()
]

_settings = _oslo.register(_OPTIONS)
_client = functools.cache(_oslo.connect)
_grants: list[Grant] = []


class Plugin:
    """The object of the entry point. It takes no part in the operations of a stack."""

    def get_ordinal(self) -> int:
        """Its position among the lifecycle plugins: Heat's default."""
        return 100


def list_options() -> list[tuple[str, list[Any]]]:
    """For `oslo-config-generator`."""
    return [(_oslo.GROUP, [*_oslo.OPTIONS, *_OPTIONS])]


def _install() -> None:
    if enabled := [option.name for option in _OPTIONS if _settings[option.name]]:
        CheckResource._stale_resource_needs_retry = _needs_retry
        log.info("Tenure's plugin is active: %s", ", ".join(enabled))
    if _settings.engine_locks:
        service_utils.generate_engine_id = _register_engine
        # For the locks of whole stacks.
        service_utils.engine_alive = _is_alive


def _needs_retry(check: Any, context: Any, resource: Any, template_id: int | None) -> bool:
    """Called when an engine could not lock a resource. False: the holder continues the stack's operation."""
    row = db.resource_get(context, resource.id, refresh=True)
    holder, atomic_key = row.engine_id, row.atomic_key
    if holder in (None, check.engine_id):
        return holder is None and row.current_template_id == template_id
    if _settings.row_locks and _wait_for_row_lock(resource):
        return True
    if EngineListenerClient(holder).is_alive(context):
        return False
    if _settings.engine_locks and _may_have_lock(holder):
        # A killed engine also keeps its lock for a while, and will not continue the operation.
        return True
    if db.resource_update(context, resource.id, {"engine_id": None, **_failure(resource)}, atomic_key, holder):
        _report_failure(resource)
    return True


def _wait_for_row_lock(resource: Any) -> bool:
    """Waits a while for a program's row lock, and frees it if the program is dead. False: an engine has the row."""
    try:
        with _resources().lock(resource.id, wait=_ROW_WAIT, take_over=True) as row:
            if row.taken_from:
                row.release(_failure(resource))
                _report_failure(resource)
    except LockHeldError as error:
        return error.code != "unregistered"
    except (ConflictError, LockLostError):
        # The row was deleted or written meanwhile, as the next check will find.
        pass
    return True


@functools.cache
def _resources() -> Rows:
    # Not at import: Heat sets the size of its pool of connections later.
    return RowLocks(db.get_engine().raw_connection).table("resource")


def _failure(resource: Any) -> dict[str, str]:
    return {"status": resource.FAILED, "status_reason": f"Worker went down during resource {resource.action}"}


def _report_failure(resource: Any) -> None:
    """What Heat's `state_set` does besides writing the row, which it would do without a condition."""
    resource._add_event(resource.action, resource.FAILED, _failure(resource)["status_reason"])
    resource.clear_stored_attributes()


def _register_engine() -> str:
    """Returns a new ID, whose lock this process holds until it ends."""
    engine_id = str(uuid.uuid4())
    grant = _client().lock(LOCK_PREFIX + engine_id).acquire()
    grant.on_lost(_end_engine)
    _grants.append(grant)
    return engine_id


def _end_engine(error: LockLostError) -> None:
    """A normal exit would first finish the work that others are about to take over."""
    log.critical("this engine ends, because other engines may now take over its work: %s", error)
    os._exit(1)


def _is_alive(context: Any, engine_id: str) -> bool:
    # An engine that does not have the option yet can only respond to the RPC.
    return bool(EngineListenerClient(engine_id).is_alive(context)) or _may_have_lock(engine_id)


def _may_have_lock(engine_id: str) -> bool:
    try:
        return _client().lock(LOCK_PREFIX + engine_id).locked()
    except TenureError as error:
        log.warning("the engine %s counts as alive, because its lock cannot be read: %s", engine_id, error)
        return True


_install()
