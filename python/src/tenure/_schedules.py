"""The times of a job as this process sees them. Only the server evaluates an expression."""

import contextlib
import functools
import logging
import os
import re
import sys
import time
from collections.abc import Iterator
from contextvars import ContextVar
from datetime import datetime, timedelta
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from tenure import _arguments
from tenure._signals import raise_if_from_handler

log = logging.getLogger("tenure")

HALF_YEAR = 182 * 86400.0

# The time as the server has written it, and the zone of the job.
_current: ContextVar[tuple[str | None, str | None]] = ContextVar("tenure.scheduled_at", default=(None, None))


def scheduled_at() -> datetime | None:
    """In a function with `once`: the time of the schedule that this run is for, in the job's time zone.

    Tasks that it starts and `asyncio.to_thread` get it, too. `None` with `every`, and outside a job.
    """
    written, zone = _current.get()
    if written is None:
        return None
    # Python 3.10 does not read the Z.
    moment = datetime.fromisoformat(written.replace("Z", "+00:00"))
    try:
        return moment.astimezone(ZoneInfo(zone)) if zone else moment
    except (ZoneInfoNotFoundError, ValueError):
        log.warning("Python does not know the time zone %s, so the scheduled time is in UTC: install tzdata", zone)
        return moment


@contextlib.contextmanager
def running_for(written: str | None, zone: str | None) -> Iterator[None]:
    """Sets the result of `scheduled_at`."""
    token = _current.set((written, zone))
    try:
        yield
    finally:
        # The garbage collector closes a coroutine in another context.
        with contextlib.suppress(ValueError):
            _current.reset(token)


def utc_offsets(timestamp: float) -> list[int]:
    """Seconds by which the local zone is ahead of UTC, then and half a year later."""
    return [time.localtime(at).tm_gmtoff for at in (timestamp, timestamp + HALF_YEAR)]


def host_zone(timestamp: float) -> str:
    """The IANA name of the local zone. UTC has many names, which would count as different schedules."""
    # Two seasons are too few: the Azores have the offset 0 for more than half a year.
    seasons = [timestamp + quarter * HALF_YEAR / 2 for quarter in range(4)]
    name = os.environ.get("TZ", "/etc/localtime").removeprefix(":")
    if is_file := os.path.isabs(name):
        name = re.sub(r".*/zoneinfo[^/]*/(posix/)?", "", os.path.realpath(name))
    local = [timedelta(seconds=time.localtime(at).tm_gmtoff) for at in seasons]
    try:
        named = [datetime.fromtimestamp(at, ZoneInfo(name)).utcoffset() for at in seasons]
    except (ZoneInfoNotFoundError, ValueError, OSError) as error:
        raise_if_from_handler(error)
    else:
        # A file that is mounted over a link replaces the link's target, and so has the name of another zone.
        if not is_file or named == local:
            return name if any(named) else "UTC"
    if any(local):
        text = 'the time zone of this machine has no known name: give one, as in time_zone="Europe/Berlin"'
        raise _arguments.invalid(text)
    return "UTC"


def warn_of_weekday_numbers(schedule: str) -> None:
    """Logs once for each expression that APScheduler, if it is loaded, starts on other days."""
    weekdays = schedule.rsplit(maxsplit=1)[-1]
    # `0-6` is each day for both, and the number in `MON#2` is no weekday.
    if "apscheduler" in sys.modules and weekdays not in ("0-6", "*/1") and re.search(r"(?<!#)\d", weekdays):
        _warn_once(schedule)


@functools.lru_cache
def _warn_once(schedule: str) -> None:
    text = "in `%s`, weekday 0 is Sunday for Tenure, but Monday for APScheduler 3: write names such as MON-FRI in both"
    log.warning(text, schedule)
