"""Compares output, apart from what differs in each run."""

import json
import re
from typing import Any

VARYING = {
    "TIME": r"\d{4}-\d\d-\d\dT[\d:.]+Z",
    "ADDRESS": r"127\.0\.0\.1:\d+",
    "PROCESS": r"\S+@[\w.-]+:\d+",
    "COMMIT": r"(?:(?<=commit )|(?<=\d\+))([0-9a-f]{8}|unknown)\b",
    "NUMBER": r"(?:(?<=format )|(?<=format version ))\d+|\d+(?= +\S+\+COMMIT)",
    "VERSION": r"(?<![\w.])\d+\.\d+\.\d+(?![\w.])",
    "SECRET": r"[\w-]{20,}",
    "DURATION": r"\b(\d+(\.\d+)?(ms|s|m|h|d))+\b",
    "RATE": r"\d+\.\d(?= (grants|releases|expiries))",
    # Only the old program is built so.
    "": r" \(built without some databases\)",
    # The width of a column depends on its values.
    "  ": r" {2,}",
}
# Fields of JSON whose values are compared only by their type.
VARYING_FIELDS = {
    *("cursor", "owner", "since_request", "idle_for", "last_seen", "ended_ago", "held", "held_for", "waited"),
    *("expected_in", "expires_in", "opens_in", "valid_for", "wait_left", "within", "longest_wait", "oldest_wait"),
    *("grants", "releases", "expiries", "revision", "commit", "duration"),
    *("format_version", "format_version_allowed", "format_version_max"),
}


def masked(text: str) -> str:
    for name, pattern in VARYING.items():
        text = re.sub(pattern, name, text)
    return text


def fields(text: str) -> set[str]:
    """Each value in lines of JSON, with its path."""
    return _fields([json.loads(line) for line in text.splitlines()], "")


def _fields(value: Any, path: str) -> set[str]:
    if isinstance(value, dict):
        return {path}.union(*(_fields(item, f"{path}/{name}") for name, item in value.items()))
    if isinstance(value, list):
        return {f"{path} has {len(value)}"}.union(
            *(_fields(item, f"{path}/{index}") for index, item in enumerate(value))
        )
    if path.rpartition("/")[2] in VARYING_FIELDS:
        return {f"{path} is {'number' if isinstance(value, int | float) else type(value).__name__}"}
    return {f"{path} = {masked(value) if isinstance(value, str) else value!r}"}


def leaves(value: Any, path: str = "") -> dict[str, Any]:
    """Each plain value in JSON, and the length of each list, by its path."""
    if isinstance(value, dict):
        return {inner: leaf for name, item in value.items() for inner, leaf in leaves(item, f"{path}/{name}").items()}
    if isinstance(value, list):
        return {f"{path}/length": len(value), **leaves(dict(enumerate(value)), path)}
    return {path: value}
