"""How the run of a scheduled job has ended. The keeper of its session reports that until a server responds."""

import logging
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

from tenure._arguments import NOTE_BYTES_MAX
from tenure._lease import Cause
from tenure._sync import Latch
from tenure.errors import LockLostError, RequestError

if TYPE_CHECKING:
    from tenure._ticket import Entry, Ticket

# More than the server stores, because it removes passwords before it cuts the text.
DETAIL_BYTES_MAX = 1024
# The limit of the server.
EXIT_STATUS_MAX = 255

Post = Callable[[str, Mapping[str, Any], str], Any]
"""Sends a body to a path once, and returns the JSON of a response that has the named field."""


class Outcome(NamedTuple):
    """The fields of a `finish`."""

    outcome: Literal["finished", "failed", "stopped", "not_begun"]
    detail: str | None = None
    exit_status: int | None = None

    def before(self, note: str) -> str:
        """The note by which a renewal reports that the run has not finished."""
        if self.outcome == "failed":
            mark = f"failed, exit status {self.exit_status}" if self.exit_status else "failed"
        else:
            mark = f"stopped, {self.detail or 'cancelled'}"
        return _shortened(f"{mark}: {note}", NOTE_BYTES_MAX)


FINISHED, NOT_BEGUN = Outcome("finished"), Outcome("not_begun")
CANCELLED, CLOSED = Outcome("stopped", "cancelled"), Outcome("stopped", "client closed")


class Run:
    """The part of a ticket that belongs to a job."""

    def __init__(self, path: str | None = None) -> None:
        self.path = path
        """That of the job. `None` if the limit `sessions` has made the run a lock with a delay."""
        self.scheduled_at: str | None = None
        self.time_zone: str | None = None
        self.entry: Entry | None = None
        """That of the function, while it runs."""
        self.outcome = NOT_BEGUN
        """What is reported if the ticket ends now."""
        self.answer: Latch[Cause | None] = Latch()
        """Done when the report is over, with the loss that has prevented it."""
        self.session_end: Latch[None] | None = None
        """Of a session that it has to itself."""

    def begin(self, entry: "Entry") -> None:
        """From now on the run counts."""
        self.entry, self.outcome = entry, CANCELLED


def outcome_of(error: BaseException | None, loss: LockLostError | None) -> Outcome:
    """The outcome of a function that has ended. The text of an exception is left out, because it can hold secrets."""
    if loss and loss.reason == "closed":
        return CLOSED
    if error is None or (isinstance(error, SystemExit) and error.code in (None, 0)):
        return FINISHED
    if isinstance(error, SystemExit) and isinstance(error.code, int) and 0 < error.code <= EXIT_STATUS_MAX:
        return Outcome("failed", exit_status=int(error.code))
    if isinstance(error, SystemExit) or (isinstance(error, Exception) and not loss):
        return Outcome("failed", _shortened(type(error).__name__, DETAIL_BYTES_MAX))
    return CANCELLED


def report(ticket: "Ticket", run: Run, post: Post) -> None:
    """Makes one attempt to record the outcome and free the lock."""
    if not run.path:
        # A release alone means that the run has finished.
        mark(ticket, run, post)
        post(*ticket.release_request(), "released")
        return
    fields = {name: value for name, value in run.outcome._asdict().items() if value is not None}
    body = {"session": ticket.session.secret, "request_id": ticket.request_id, **fields}
    if not post(f"{run.path}/finish", body, "recorded")["recorded"] and ticket.lease:
        # Its rejection has the reason for the loss.
        post("/v1/renew", ticket.target(), "valid_for")
        raise RequestError("the job lost its lock before it ended", code="lost")


def mark(ticket: "Ticket", run: Run, post: Post) -> None:
    """Records the outcome of a run that has not finished, and keeps its lock."""
    if ticket.lease and run.outcome != FINISHED:
        post("/v1/renew", {**ticket.target(), "note": run.outcome.before(ticket.client.state().note)}, "valid_for")


def give_up(ticket: "Ticket", run: Run, error: RequestError) -> None:
    """Ends a report that cannot succeed."""
    loss = Cause.of(error.fields) if error.code in ("lost", "session_ended") else None
    if loss and error.code == "session_ended":
        loss = loss._replace(reason="session_ended")
    if loss and loss.reason in ("released", "unknown") and not run.path:
        # An earlier attempt may have released it.
        loss = None
    elif ticket.lease and not run.answer.is_done():
        ticket.session.reporter.log(
            logging.WARNING, "the outcome of %s is not recorded (see `tenure jobs`): %s", ticket.name, str(error)
        )
    run.answer.set(loss)


def _shortened(text: str, bytes_max: int) -> str:
    return text.encode()[:bytes_max].decode(errors="ignore")
