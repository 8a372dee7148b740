"""The notice that tells the work under a lock to stop."""

from dataclasses import dataclass

from tenure._lease import Recall
from tenure.errors import LockLostError


@dataclass(frozen=True)
class Stop:
    """Why the work under a lock should stop."""

    reason: str
    """`recalled`, `closed`, or the reason of a loss."""
    name: str
    """The lock that it is about, which can be an outer one."""
    recall: Recall | None = None
    loss: LockLostError | None = None
    """`None`: that lock was still held."""
