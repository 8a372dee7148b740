"""Tells successes, final errors and failures apart."""

import json
import re
from typing import Any

from reference.bugs import has_bug

Fields = dict[str, Any]

# By the last segment of the path: a field that each success of Tenure has.
MARKS = {
    "sessions": {"session"},
    "keepalive": {"valid_for"},
    "compare": {"differences"},
    "wait": {"cursor"},
    "acquire": {"results", "token"},
    "release": {"results", "released"},
    "end": {"released"},
    "plan": {"ttl"},
    "start": {"started"},
    "finish": {"recorded"},
}
# Rule 23: a further field of a success, and the routes, that only too old a server lacks.
NEEDED_FIELDS = {"sessions": "cursor", "plan": "hold"}
NEEDED_ROUTES = re.compile(r"/v1/(sessions/[^/]+/(acquire|release|wait|compare)|jobs/[^/]+/(plan|start))")
TOO_OLD = "the server is too old for this client (upgrade the servers first)"


class RequestError(Exception):
    """A final error."""

    def __init__(self, code: str, reason: str | None = None, message: str = "") -> None:
        super().__init__(message or code)
        self.code, self.reason = code, reason


class TransientError(Exception):
    """A failure: the request can be sent again."""

    def __init__(self, message: str, *, may_have_run: bool = True) -> None:
        super().__init__(message)
        self.may_have_run = may_have_run


class RateLimitError(TransientError):
    """The request can be sent again after a pause, to the same server."""

    def __init__(self, retry_after: float) -> None:
        super().__init__("status 429", may_have_run=False)
        self.retry_after = 0 if has_bug("ignores_retry_after") else retry_after


class OverloadError(TransientError):
    """Rule 30: the server refuses new work."""


class SlowEntryError(TransientError):
    """Rule 31: the server is still executing this entry."""


class ForeignError(TransientError):
    """Rule 26: the response is not Tenure's."""


Outcome = Fields | RequestError | TransientError


def parse(path: str, status: int, location: str, content: bytes) -> Fields:
    """The fields of a success. Raises one of the errors above for any other response."""
    try:
        fields: Fields = json.loads(content) if content.startswith(b"{") else {}
    except ValueError:
        fields = {}
    if _is_too_old(path, status, fields) and not has_bug("accepts_old_server"):
        raise RequestError("not_supported", message=TOO_OLD)
    if status < 300 and (fields.keys() & MARKS[path.rpartition("/")[2]] or has_bug("foreign_200_is_success")):
        return fields
    if str(fields.get("type")).startswith("urn:tenure:") or ("code" in fields and has_bug("trusts_any_code")):
        raise classify(fields)
    if status == 410 and has_bug("foreign_410_ends_session"):
        raise RequestError("session_ended")
    if has_bug("foreign_error_is_final"):
        raise RequestError(f"http_{status}")
    raise ForeignError(f"status {status} from another program {location}")


def classify(problem: Fields) -> RequestError | TransientError:
    """Rule 15, for an error of Tenure."""
    status = problem["status"]
    is_rate = problem.get("limit") == "requests_per_second" or has_bug("repeats_quota")
    if status == 429 and is_rate and not has_bug("rate_limit_is_final"):
        return RateLimitError(problem["retry_after"])
    if problem.get("reason") == "overloaded":
        return OverloadError("overloaded", may_have_run=False)
    if problem.get("reason") == "slow":
        return SlowEntryError("slow")
    if status == 503 or (status == 504 and not has_bug("504_is_final")) or (status == 401 and has_bug("repeats_401")):
        return TransientError(f"status {status}: {problem.get('detail')}", may_have_run=status == 504)
    return RequestError(problem["code"], problem.get("reason"))


def outcome_of(result: Fields, success: str) -> Outcome:
    """That of one entry, whose result has the field `success` or an error."""
    if error := result.get("error"):
        return RequestError(error["code"]) if has_bug("errors_of_entries_are_final") else classify(error)
    return dict(result[success])


def _is_too_old(path: str, status: int, fields: Fields) -> bool:
    """Rule 23."""
    verb = path.rpartition("/")[2]
    if status < 300:
        return verb in NEEDED_FIELDS and bool(fields.keys() & MARKS[verb]) and NEEDED_FIELDS[verb] not in fields
    if not str(fields.get("type")).startswith("urn:tenure:"):
        return False
    if status in (404, 405):
        return bool(NEEDED_ROUTES.fullmatch(path))
    return status == 400 and fields.get("reason") == "unknown"
