"""The long poll of a session. It reports grants, losses and recalls, and keeps the waiters present."""

import copy

from tenure import _problems, _retry
from tenure._clock import now
from tenure._http import Request
from tenure._io import run
from tenure._lease import Cause
from tenure._route import HEDGE_DELAY
from tenure._session import Session
from tenure._transport import Transport, encode
from tenure.errors import RequestError, TenureError, UnavailableError

# How long the server holds back a response without updates. A silent node is noticed only after that.
HOLD = 5.0
# After two seconds without a wait, the server may pass over the waiters.
RETRY_DELAY_MAX = 1.0


def follow(transport: Transport, session: Session) -> None:
    """Receives updates while the session has tickets. Closes the transport when it ends."""
    failures, earliest = 0, 0.0
    try:
        while session.is_renewed and not session.is_over():
            if not session.tickets:
                session.wait_wakeup.wait()
                continue
            try:
                if not _receive(transport, session):
                    # Only a server that does not hold back its responses causes this pause.
                    session.end.wait(earliest - now())
                    earliest = now() + _retry.DELAY_MIN
                failures = 0
            except TenureError as error:
                failures += 1
                _record_failure(session, error)
                if isinstance(error, _problems.OverloadError):
                    # Only their own requests can bring the waiters their grants.
                    session.waiters.repeat_all()
                elif failures == 1:
                    if isinstance(error, UnavailableError) and not session.validity.failure:
                        # The locks can be lost before a keep-alive has ended.
                        session.validity.failure = copy.copy(error)
                    # A server that stops: the keep-alive moves the session to another one.
                    session.renew_now()
                session.end.wait(min(_retry.delay(failures, 0.0, _retry.jitter()), RETRY_DELAY_MAX))
    finally:
        transport.close()


def _receive(transport: Transport, session: Session) -> bool:
    """False: the response was about no lock."""
    data = encode({"session": session.secret, "after": session.waiters.cursor, "hold": HOLD})
    request = Request("POST", f"/v1/sessions/{session.id}/wait", data, None, HEDGE_DELAY, HOLD, expects="cursor")
    try:
        session.end.listen(request.abort)
        updates = run(transport.send_now(request)).json()
    finally:
        session.end.unlisten(request.abort)
    session.record(updates.get("lost") or [], updates.get("recalled") or [], now())
    session.waiters.deliver(updates, now())
    return any(map(updates.get, ("granted", "changed", "lost", "recalled")))


def _record_failure(session: Session, error: TenureError) -> None:
    code = error.code if isinstance(error, RequestError) else None
    if isinstance(error, RequestError) and code == "session_ended":
        session.finish(Cause.of(error.fields))
    elif isinstance(error, RequestError) and code in ("not_supported", "bad_request"):
        session.waiters.fail_all(error)
    elif (code or getattr(error, "is_final", False)) and not session.is_valid(now()):
        # A rejected key or certificate was not replaced in time. The waiters get that error, too.
        session.waiters.repeat_all()
