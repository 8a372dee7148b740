"""Records how the run of a scheduled job has ended. A release alone means that it has finished."""

import logging

from tenure._arguments import NOTE_BYTES_MAX
from tenure._http import Request
from tenure._route import HEDGE_DELAY
from tenure._signals import raise_if_from_handler
from tenure._ticket import Ticket
from tenure._transport import encode
from tenure.errors import LockLostError, TenureError

log = logging.getLogger("tenure")


async def record_end(ticket: Ticket, error: BaseException | None, loss: LockLostError | None) -> None:
    """Records the outcome of a run whose function has ended. Makes one attempt."""
    if loss and loss.reason == "closed":
        # The keeper records it.
        return
    # After any other loss the server has recorded the end, or the grant belongs to another process.
    may_be_held = not loss or loss.reason == "unreachable"
    outcome = _outcome(error, is_lost=loss is not None) if error is not None and may_be_held else None
    ticket.outcome = outcome
    if not outcome:
        return
    request = Request("POST", "/v1/renew", encode(renewal(ticket, outcome)), None, HEDGE_DELAY)
    try:
        await ticket.client.transport().send(request)
        ticket.outcome = None
    except TenureError as failure:
        raise_if_from_handler(failure)
        log.warning("the run of %s may not be recorded as %s: %s", ticket.name, outcome, failure)


def renewal(ticket: Ticket, outcome: str) -> dict[str, str]:
    """The body of the request that puts the outcome before the note."""
    note = f"{outcome}: {ticket.client.state().note}".encode()[:NOTE_BYTES_MAX].decode(errors="ignore")
    return {"lease": ticket.lease, "note": note}


def _outcome(error: BaseException, is_lost: bool) -> str | None:
    """`None`: the run has finished."""
    if isinstance(error, SystemExit):
        if error.code in (None, 0):
            return None
        return f"failed, exit status {error.code:d}" if isinstance(error.code, int) and error.code > 0 else "failed"
    return "failed" if isinstance(error, Exception) and not is_lost else "stopped, cancelled"
