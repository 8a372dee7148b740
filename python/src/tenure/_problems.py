"""What responses that are no success mean for the caller."""

import re
from collections.abc import Callable, Mapping
from typing import Any

from tenure._http import Request, Response
from tenure.errors import (
    ConflictError,
    DeadlockError,
    LockHeldError,
    LockLostError,
    OutcomeUnknownError,
    RequestError,
    TenureError,
    UnavailableError,
)

# How a grant or a session ends, for people.
_REASONS = {
    "released": "it was released",
    "expired": "it expired, because it was not renewed in time",
    "unreachable": "no server could be reached to renew it, or this process was paused",
    "broken": "an operator ended it",
    "session_ended": "the client's session with the server has ended",
    "handed_over": "it was handed over to another process",
    "forked": "it belongs to the process that this one was forked from",
    "held_too_long": "it was held for longer than at_most",
    "closed": "the client was closed",
    "unknown": "the server does not know it any more (its storage may have lost writes)",
}
_TOO_LARGE = {413: "the body of the request is", 414: "the URL is", 431: "the headers are"}
# Where a request gets Tenure's 404 or 405 only from a server that lacks the route.
_NEEDED_ROUTES = re.compile(r"/v1/(sessions/[^/]+/(acquire|release|wait|compare)|jobs/[^/]+/(plan|start))")


class ForeignResponseError(UnavailableError):
    """Something between client and server has responded, and has not passed the request on."""


class OverloadError(UnavailableError):
    """A server refuses new work. It still renews sessions, and its connections stay useful."""


class SlowEntryError(OutcomeUnknownError):
    """A server has responded without this entry, so that the others in the request need not wait for it."""


def error_of(response: Response, server: str) -> TenureError:
    """The error for a response that is no success."""
    retry_after = _seconds(response.header("retry-after"))
    if _is_problem(response):
        return error_in(response.json(), retry_after)
    return _of_another(response, server, retry_after)


def has_field(response: Response, name: str) -> bool:
    """Whether the body is a JSON object with this field."""
    try:
        content = response.json()
    except OutcomeUnknownError:
        return False
    return isinstance(content, dict) and name in content


def is_from_old_server(request: Request, response: Response) -> bool:
    """Whether the server lacks a route or a field that this client needs."""
    if response.status < 300:
        expects, needs = request.expects, request.needs
        return bool(needs and expects and has_field(response, expects) and not has_field(response, needs))
    if request.is_written_by_caller or not _is_problem(response):
        return False
    if response.status in (404, 405):
        return bool(_NEEDED_ROUTES.fullmatch(request.path))
    # A DELETE gets this reason for its condition if a proxy has changed its path.
    return response.status == 400 and response.json().get("reason") == "unknown" and request.method != "DELETE"


def is_caused_by_sharing(error: TenureError) -> bool:
    """Whether an entry of a shared request may not have got this error in a request of its own."""
    return isinstance(error, SlowEntryError) or getattr(error, "code", "") == "too_large"


def is_rate_limit(error: TenureError) -> bool:
    """Unlike a quota, this limit passes by itself."""
    return isinstance(error, RequestError) and error.fields.get("limit") == "requests_per_second"


def is_wrong_key_limit(error: TenureError) -> bool:
    """Whether it is the 429 that replaces 401 after many wrong keys from one address."""
    return isinstance(error, RequestError) and error.fields.get("limit") == "auth_failures"


def old_server() -> RequestError:
    """The error for a response for which `is_from_old_server` holds."""
    return RequestError("the server is too old for this client (upgrade the servers first)", code="not_supported")


def closed() -> UnavailableError:
    """The error for a call that needs the session of a closed client."""
    return UnavailableError("the client was closed", is_final=True)


def forked() -> UnavailableError:
    """The error for a call that a fork has copied."""
    return UnavailableError(
        "the call began in the parent process, and cannot continue after a fork: call it again in the child",
        is_final=True,
    )


def lost_on_arrival(names: str) -> UnavailableError:
    """The error for a call that has got several grants, none of which was still valid."""
    return UnavailableError(
        f"the lock {names} was granted several times, but was always lost before the response arrived:"
        " check for pauses of this process or the network, or use a longer TTL"
    )


def error_in(problem: Mapping[str, Any], retry_after: float = 0.0) -> TenureError:
    """The error for a problem that a Tenure server has sent."""
    code, detail = str(problem["code"]), str(problem.get("detail") or problem.get("title"))
    retry_after = _seconds(problem.get("retry_after")) or retry_after
    if code == "unavailable":
        kind = OverloadError if problem.get("reason") == "overloaded" else UnavailableError
        return kind(detail, retry_after=retry_after)
    if code == "unknown" and problem.get("reason") == "slow":
        return SlowEntryError(detail)
    if code in ("unknown", "bug"):
        return OutcomeUnknownError(detail, retry_after=retry_after)
    if code in ("held", "timed_out"):
        return LockHeldError(detail, code=code, fields=problem)
    if code == "deadlock":
        return DeadlockError(detail, code=code, fields=problem)
    if code in ("exists", "absent", "conflict"):
        return ConflictError(detail, code=code, fields=problem)
    return RequestError(detail, code=code, fields=problem)


def _is_problem(response: Response) -> bool:
    return has_field(response, "code") and str(response.json().get("type")).startswith("urn:tenure:")


def _of_another(response: Response, server: str, retry_after: float) -> TenureError:
    """The error for a response of something between client and server. After a 4xx it has not passed the request on."""
    if 300 <= response.status < 400:
        # What follows a question mark may be secret.
        to = (response.header("location") or "nowhere").partition("?")[0]
        return ForeignResponseError(
            f"{server} leads to {to} (status {response.status}), but redirects are not followed:"
            " use the URL of the Tenure server itself"
        )
    if response.status in _TOO_LARGE:
        text = f"{server}: status {response.status} from a proxy: {_TOO_LARGE[response.status]} too large for it"
        return RequestError(f"{text}; raise its limit", code="too_large", fields={"status": response.status})
    if response.status == 407:
        text = f"{server}: the proxy needs a valid user and password, as in TENURE_PROXY=http://USER:PASSWORD@HOST:PORT"
        return UnavailableError(text, is_final=True)
    if response.status >= 500:
        return OutcomeUnknownError(
            f"{server}: status {response.status} from a proxy: check that it can reach the Tenure server",
            retry_after=retry_after,
        )
    return ForeignResponseError(
        f"{server}: status {response.status} from something that is not a Tenure server: check the URL and any proxy",
        retry_after=retry_after,
    )


def lost(name: str, reason: str, by: str | None = None, why: str | None = None) -> LockLostError:
    """The error for a lock that is no longer ours."""
    text = _REASONS.get(reason, reason)
    if by:
        text += f" ({by}: {why})" if why else f" ({by})"
    return LockLostError(f"the lock {name} is lost: {text}", name=name, reason=reason, by=by, why=why)


def already_held(name: str, is_async: bool, is_reentrant: bool, error: RequestError) -> RequestError:
    """The error for a second `with` inside the first one."""
    advice = (
        "the outer grant does not cover this request, so request all names, the mode and the weight in the outer call"
        if is_reentrant
        else "release it first, or pass reentrant=True to nest the calls"
    )
    text = f"this {'task' if is_async else 'thread'} holds {name} already, and would wait for itself: {advice}"
    return RequestError(text, code=error.code, fields=error.fields)


def deadlock(error: DeadlockError, short: Callable[[str], str]) -> DeadlockError:
    """The error of a server with the programs that wait for each other. `short` gives a name as the caller knows it."""
    steps = [
        f"{step.get('note') or step['owner']} has {short(step['name'])} and waits for {short(step['waits_for'])}"
        for step in error.cycle
    ]
    return DeadlockError(
        f"deadlock: {', '.join(steps)}; take locks in the same order everywhere, or in one call",
        code=error.code,
        fields=error.fields,
    )


def conflict(kind: str, name: str, error: ConflictError) -> ConflictError:
    """The error of a server with the name of the row or the resource, of which it says only the `kind`."""
    text = str(error).replace(f"the {kind}", f"the {kind} {name}", 1)
    return ConflictError(text, code=error.code, fields=error.fields)


def held(names: str, problem: Mapping[str, Any], waited: float, session: str, note: str) -> LockHeldError:
    """The error for a lock that is held, with who has it. `session` and `note` are those of this process."""
    holders = problem.get("holders") or []
    if holders:
        first = holders[0]
        holder = first.get("note") or first.get("owner")
        if first.get("session") == session:
            holder = "this process" if holder == note else f"this process ({holder})"
        text = f"the lock {names} is held by {holder} for {first.get('held_for', 0):.0f} s"
        if len(holders) > 1:
            text += f", and by {len(holders) - 1} more"
    else:
        text = f"the lock {names} cannot be acquired now"
        if retry_after := _seconds(problem.get("retry_after")):
            text += f", try again in {retry_after:.1f} s"
    if waited >= 0.1:
        text += f"; waited {waited:.0f} s" if waited >= 10 else f"; waited {waited:.1f} s"
    return LockHeldError(text, code=str(problem.get("code")), fields=problem)


def _seconds(value: object) -> float:
    try:
        return max(float(str(value)), 0.0)
    except ValueError:
        return 0.0
