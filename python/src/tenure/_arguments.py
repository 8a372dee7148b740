"""Checks and converts the arguments of public calls, so that an error names the argument where the caller gave it."""

import math
import operator
import os
import re
import time
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from numbers import Integral, Real
from typing import TypeAlias
from uuid import UUID

from tenure.errors import RequestError

Duration: TypeAlias = float | timedelta | str
"""Seconds, a `timedelta`, or a string such as `"500ms"`, `"5s"` and `"1h30m"`."""

Name: TypeAlias = str | int | UUID | os.PathLike[str]
"""A name or a key. Numbers, UUIDs and paths stand for their strings."""

# The limits of the server.
NAME_BYTES_MAX = 512
NOTE_BYTES_MAX = 1024
TTL_MIN, TTL_MAX = 0.1, 366 * 86400.0
COUNT_MAX = 2**31

_UNITS = {"ms": 0.001, "s": 1.0, "m": 60.0, "min": 60.0, "h": 3600.0, "d": 86400.0, "w": 7 * 86400.0}
_NUMBER = r"(\d+(?:\.\d+)?|\.\d+)"
_PART = re.compile(rf"{_NUMBER}\s*(ms|min|s|m|h|d|w)\s*", re.ASCII)
# What the server rejects: control characters, bidirectional overrides, surrogates and noncharacters.
_FORBIDDEN = re.compile(
    "[\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff\ufdd0-\ufdef"
    + "".join(chr(plane << 16 | last) for plane in range(17) for last in (0xFFFE, 0xFFFF))
    + "]"
)


class InvalidArgumentError(RequestError, ValueError):
    """An argument has a value that the server would reject."""


def invalid(message: str) -> InvalidArgumentError:
    """The error for a wrong value, with the code that the server has for it."""
    return InvalidArgumentError(message, code="bad_request")


def parse_duration(written: str) -> float | None:
    """The seconds of `10`, `0.5`, `500ms` or `1h30m`; `None` if it is no duration."""
    # The dashboard shows durations with spaces that do not break.
    written = written.replace("\xa0", " ").strip().lower()
    if re.fullmatch(_NUMBER, written, re.ASCII):
        return float(written)
    parts, position = [], 0
    while part := _PART.match(written, position):
        parts.append(float(part[1]) * _UNITS[part[2]])
        position = part.end()
    return sum(parts) if parts and position == len(written) else None


def seconds(value: object, argument: str, least: float = 0.0, most: float = TTL_MAX) -> float:
    """A duration within bounds."""
    if isinstance(value, timedelta):
        number: float | None = value.total_seconds()
    elif isinstance(value, str):
        number = parse_duration(value)
    elif isinstance(value, float | int | Real | Decimal) and value is not True:
        number = float(value)
    else:
        raise TypeError(f'{argument} must be seconds, a timedelta or a string such as "5s", not {shown(value)}')
    if number is None:
        raise invalid(f'{argument} must be a duration such as "500ms", "5s" or "1h30m", not {shown(value)}')
    if not number >= least:
        raise invalid(f"{argument} must be at least {least:g} seconds, not {shown(value)}")
    if number > most:
        limit = f"{most / 86400:g} days" if most > 86400 else f"{most:g} seconds"
        raise invalid(f"{argument} must be at most {limit}, not {shown(value)}")
    return number


def wait(value: object, argument: str = "wait") -> float | None:
    """How long a call waits; `None`: without limit."""
    if value is None:
        return None
    # `True` is the number 1, as for the timeouts of the standard library.
    number = seconds(1 if value is True else value, argument, most=math.inf)
    return None if number == math.inf else number


def time_left(value: object) -> float | None:
    """As `wait`, for calls that take a negative number as 0."""
    return 0.0 if isinstance(value, int | float) and value < 0 else wait(value)


def ttl(value: object, argument: str) -> float:
    """How long something lasts without a renewal."""
    return seconds(value, argument, TTL_MIN)


def past_time(value: object, argument: str) -> str:
    """A `datetime`, or a `timedelta` back from now, in the form of RFC 3339."""
    if isinstance(value, datetime):
        timestamp = value.timestamp()
    elif isinstance(value, timedelta):
        timestamp = time.time() - seconds(value, argument, most=math.inf)
    else:
        raise TypeError(f"{argument} must be a datetime or a timedelta, not {shown(value)}")
    # The server knows no time before 1970.
    return datetime.fromtimestamp(max(timestamp, 0), timezone.utc).isoformat(timespec="milliseconds")


def count(value: object, argument: str, least: int = 1, most: int = COUNT_MAX) -> int:
    """A whole number within bounds."""
    if isinstance(value, bool) or not isinstance(value, int | Integral):
        raise TypeError(f"{argument} must be a whole number, not {shown(value)}")
    number = operator.index(value)
    if not least <= number <= most:
        raise invalid(f"{argument} must be from {least} to {most}, not {number}")
    return number


def name(value: object, argument: str) -> str:
    """The name of a lock or a topic, or the key of a row or a resource."""
    converted = prefix(value, argument)
    if not converted:
        raise invalid(f"{argument} is empty: it must have at least one character")
    return converted


def prefix(value: object, argument: str) -> str:
    """The beginning of a name, which can be empty."""
    if type(value) is str:
        return line(value, argument, NAME_BYTES_MAX)
    if isinstance(value, os.PathLike):
        value = os.fsdecode(value)
    elif isinstance(value, UUID):
        value = str(value)
    elif not isinstance(value, str):
        if isinstance(value, bool) or not isinstance(value, int | Integral):
            raise TypeError(f"{argument} must be a string, an integer, a UUID or a path, not {shown(value)}")
        value = str(operator.index(value))
    return line(value, argument, NAME_BYTES_MAX)


def line(value: object, argument: str, bytes_max: int = NOTE_BYTES_MAX) -> str:
    """One line of text, such as a note."""
    # A plain string, because members of enums are formatted as their names.
    plain = str.__str__(string(value, argument))
    if not (plain.isascii() and plain.isprintable()) and (found := _FORBIDDEN.search(plain)):
        raise invalid(f"{argument} must be one line without control characters, and has {found[0]!a}")
    if (size := len(plain.encode())) > bytes_max:
        raise invalid(f"{argument} must have at most {bytes_max} bytes, and has {size}")
    return plain


def string(value: object, argument: str) -> str:
    """Any string. The error does not show the value, which may be a secret."""
    if not isinstance(value, str):
        raise TypeError(f"{argument} must be a string, not {type(value).__name__}")
    return value


def shown(value: object) -> str:
    """A value for a message, cut off if it is long."""
    text = repr(value)
    return text if len(text) <= 60 else f"{text[:59]}…"
