import functools

import tenure
from heat.common import service_utils
from heat.db import api as db
from heat.engine.check_resource import CheckResource
from tenure.rowlock import RowLocks

FAILED = {"status": "FAILED", "status_reason": "Worker went down"}

@functools.cache
def resources():                                                            # not at import: Heat sizes its pool later
    return RowLocks(db.get_engine().raw_connection).table("resource")

def needs_retry(self, context, resource, template_id):
    """Called when an engine could not lock a resource. False: the holder continues the stack's operation."""
    row = db.resource_get(context, resource.id, refresh=True)
    if row.engine_id in (None, self.engine_id):
        return row.engine_id is None and row.current_template_id == template_id
    try:
        with resources().lock(row.id, wait=5, take_over=True) as locked:
            if locked.taken_from:
                locked.release(FAILED)
    except tenure.LockHeldError as error:
        if error.code == "unregistered":                                    # one of Heat's engines
            if service_utils.engine_alive(context, row.engine_id):
                return False
            db.resource_update(context, row.id, {"engine_id": None, **FAILED}, row.atomic_key, row.engine_id)
    return True

CheckResource._stale_resource_needs_retry = needs_retry
