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


async def record_error(ticket: Ticket, error: BaseException, loss: LockLostError | None) -> None:
    """Puts the outcome before the note, if the ticket is that of a job. Makes one attempt."""
    # After any other loss the server has recorded the end, or the grant belongs to another process.
    if not (ticket.wanted and ticket.wanted.owner_prefix == "once-") or (loss and loss.reason != "unreachable"):
        return
    if not (outcome := _outcome(error, is_lost=loss is not None)):
        return
    note = f"{outcome}: {ticket.client.state().note}".encode()[:NOTE_BYTES_MAX].decode(errors="ignore")
    request = Request("POST", "/v1/renew", encode({"lease": ticket.lease, "note": note}), None, HEDGE_DELAY)
    try:
        await ticket.client.transport().send(request)
    except TenureError as failure:
        raise_if_from_handler(failure)
        log.warning("the run of %s may not be recorded as %s: %s", ticket.name, outcome, failure)


def _outcome(error: BaseException, is_lost: bool) -> str | None:
    """`None`: the run has finished."""
    if isinstance(error, SystemExit):
        if error.code in (None, 0):
            return None
        return f"failed, exit status {error.code:d}" if isinstance(error.code, int) and error.code > 0 else "failed"
    return "failed" if isinstance(error, Exception) and not is_lost else "stopped, cancelled"
