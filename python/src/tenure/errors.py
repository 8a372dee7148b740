"""The errors of this package. Each class stands for one next step of the caller."""

from collections.abc import Mapping, Sequence
from typing import Any

__all__ = [
    "ConflictError",
    "DeadlockError",
    "LockHeldError",
    "LockLostError",
    "OutcomeUnknownError",
    "RequestError",
    "SettingsError",
    "TenureError",
    "UnavailableError",
]


class TenureError(Exception):
    """The base of all errors here."""


# Each class takes its message as the only positional argument, so that its instances survive pickling, as between the
# processes of `multiprocessing`.


class RequestError(TenureError):
    """The server has rejected the request. Correct it before you send it again."""

    def __init__(self, message: str, *, code: str = "", fields: Mapping[str, Any] | None = None) -> None:
        super().__init__(message)
        self.code = code
        """The stable code of the HTTP API, such as `forbidden`."""
        self.fields: dict[str, Any] = dict(fields or {})
        """All fields of the server's answer."""


class LockHeldError(RequestError, TimeoutError):
    """Others have the lock, and the time to wait is over."""

    @property
    def holders(self) -> Sequence[Mapping[str, Any]]:
        """Each with its `note`, `token` and `held_for`."""
        holders = self.fields.get("holders")
        return holders if isinstance(holders, list) else []

    @property
    def retry_after(self) -> float:
        """When another attempt may succeed, estimated from earlier holders, in seconds."""
        return float(self.fields.get("retry_after") or 0)


class DeadlockError(RequestError):
    """Waiting would never end: this program holds what the holder waits for. Release it and begin again."""

    @property
    def cycle(self) -> Sequence[Mapping[str, Any]]:
        """The locks and owners that wait for each other."""
        cycle = self.fields.get("cycle")
        return cycle if isinstance(cycle, list) else []


class ConflictError(RequestError):
    """The row or resource is not as the write expects it. Read it again."""

    @property
    def revision(self) -> int | None:
        """Its present revision; `None` if it does not exist."""
        revision = self.fields.get("revision")
        return revision if isinstance(revision, int) else None


class LockLostError(TenureError):
    """The lock is no longer ours, and others may have it. Stop the work that depends on it.

    `reason` is `expired`, `unreachable`, `broken`, `session_ended`, `released`, `handed_over`, `held_too_long`,
    `forked`, `closed` or `unknown`. If an operator has ended it, `by` is the API key, and `why` the operator's reason.
    """

    def __init__(
        self, message: str, *, name: str = "", reason: str = "unknown", by: str | None = None, why: str | None = None
    ) -> None:
        super().__init__(message)
        self.name = name
        """The lock; of several the first."""
        self.reason = reason
        self.by = by
        self.why = why


class SettingsError(TenureError, ValueError):
    """A URL, a variable or a file with settings is wrong."""


class UnavailableError(TenureError, ConnectionError):
    """No server has executed the request. Try again later."""

    def __init__(self, message: str, *, retry_after: float = 0.0, is_final: bool = False) -> None:
        super().__init__(message)
        self.retry_after = retry_after
        """The delay that the server asked for, in seconds."""
        self.is_final = is_final
        """Whether another attempt fails in the same way, as with a wrong certificate."""


class OutcomeUnknownError(TenureError):
    """The server may have executed the request, and gave no answer in time."""

    def __init__(self, message: str, *, retry_after: float = 0.0) -> None:
        super().__init__(message)
        self.retry_after = retry_after
