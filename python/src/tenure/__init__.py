"""Distributed locks with fencing tokens, tables and notifications, kept by a Tenure server or by a database.

    import tenure

    locks = tenure.Tenure()
    with locks.lock("payments/42", wait=5) as grant:
        db.execute("UPDATE … WHERE id = 42 AND token <= %s", [grant.token])

`tenure.aio` has the same for asyncio.
"""

from tenure._arguments import Duration, Name
from tenure._election import Leader
from tenure._lease import Recall
from tenure._resources import Resource
from tenure._schedules import scheduled_at
from tenure._stop import Stop
from tenure._streams import Change, Message
from tenure._table import Row
from tenure._threads import Election, Events, Grant, Lock, Mutex, Operation, Resources, Table, Tenure, current_grant
from tenure.errors import (
    ConflictError,
    DeadlockError,
    LockHeldError,
    LockLostError,
    OutcomeUnknownError,
    RequestError,
    SettingsError,
    TenureError,
    UnavailableError,
)

__all__ = [
    "Change",
    "ConflictError",
    "DeadlockError",
    "Duration",
    "Election",
    "Events",
    "Grant",
    "Leader",
    "Lock",
    "LockHeldError",
    "LockLostError",
    "Message",
    "Mutex",
    "Name",
    "Operation",
    "OutcomeUnknownError",
    "Recall",
    "RequestError",
    "Resource",
    "Resources",
    "Row",
    "SettingsError",
    "Stop",
    "Table",
    "Tenure",
    "TenureError",
    "UnavailableError",
    "current_grant",
    "scheduled_at",
]
__version__ = "0.8.0"
