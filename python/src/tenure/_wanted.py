"""A request for locks as the caller has described it."""

import math
from dataclasses import dataclass, replace
from typing import Literal

from tenure import _arguments
from tenure._transport import quoted

# The limit of the server.
NAMES_MAX = 256


@dataclass(frozen=True, slots=True)
class Job:
    """The arguments of `once`. Durations are seconds."""

    every: float | None
    schedule: str | None
    time_zone: str | None
    retries: int
    hung_after: float | None
    rerun: bool
    ttl: float | None
    wait: float | None
    overdue_after: float | None

    def timing(self) -> dict[str, object]:
        """The fields of a plan."""
        fields = {"every": self.every, "schedule": self.schedule, "time_zone": self.time_zone}
        return {name: value for name, value in fields.items() if value is not None}

    def options(self) -> dict[str, object]:
        """The further fields of a start."""
        fields = {"retries": self.retries, "hung_after": self.hung_after, "rerun": self.rerun}
        return {name: value for name, value in fields.items() if value}

    def is_only_interval(self) -> bool:
        """Whether it has `every`, and no other argument."""
        return not self.options() and all(it is None for it in (self.schedule, self.ttl, self.wait, self.overdue_after))


@dataclass(frozen=True, slots=True)
class Wanted:
    """What is asked for. Durations are seconds."""

    names: tuple[str, ...]
    wait: float | None = None
    """`None`: without limit."""
    shared: bool = False
    permits: int | None = None
    """The size of a semaphore."""
    weight: int = 1
    at_least: float = 0.0
    at_most: float | None = None
    reentrant: bool = False
    note: str | None = None
    owner_prefix: Literal["", "candidate-", "once-"] = ""
    """Tells the server that it stands in an election, so that a long wait is normal, or is a run of a job."""
    is_template: bool = True
    """Whether a decorator replaces fields in the names by arguments."""
    job: Job | None = None
    """Set if it is sent as the start of a job."""

    def label(self) -> str:
        """The locks, for messages."""
        return ", ".join(self.names)

    def waiting(self, wait: float | None) -> "Wanted":
        """The same with another time to wait."""
        return replace(self, wait=wait)

    def covers(self, inner: "Wanted") -> bool:
        """Whether its grant permits everything that one of `inner` does."""
        is_exclusive = not self.shared and self.permits is None
        same_kind = (self.shared, self.permits) == (inner.shared, inner.permits) and self.weight >= inner.weight
        return (same_kind or (is_exclusive and inner.shared)) and set(inner.names) <= set(self.names)

    def fields(self, names: list[str], default_note: str) -> str:
        """The fields of the request that do not depend on the session, as JSON without braces."""
        kind = ',"mode":"shared"' if self.shared else ""
        if self.permits is not None:
            kind = f',"permits":{self.permits},"weight":{self.weight}'
        locks = [f'"name":{quoted(name)}{kind}' for name in names]
        fields = locks[0] if len(locks) == 1 else f'"locks":[{{{"},{".join(locks)}}}]'
        if self.at_least:
            fields += f',"at_least":{self.at_least}'
        return f'{fields},"note":{quoted(default_note if self.note is None else self.note)}'


def checked(
    names: tuple[object, ...],
    *,
    wait: object = None,
    shared: object = False,
    permits: object = None,
    weight: object = 1,
    at_least: object = 0.0,
    at_most: object = None,
    reentrant: object = False,
    note: object = None,
    template: object = True,
) -> Wanted:
    """A request from the arguments of a public call. Mistakes are reported here, where the caller made them."""
    wanted = Wanted(
        checked_names(names),
        _arguments.wait(wait),
        bool(shared),
        None if permits is None else _arguments.count(permits, "permits"),
        _arguments.count(weight, "weight"),
        _arguments.seconds(at_least, "at_least"),
        None if at_most is None else _arguments.seconds(at_most, "at_most", _arguments.TTL_MIN, math.inf),
        bool(reentrant),
        None if note is None else _arguments.line(note, "note"),
        is_template=bool(template),
    )
    if wanted.shared and wanted.permits is not None:
        raise _arguments.invalid("shared=True cannot be combined with permits: remove one of them")
    if wanted.weight > (wanted.permits or 1):
        raise _arguments.invalid(f"weight={wanted.weight} needs permits={wanted.weight} or more")
    return wanted


def checked_names(names: tuple[object, ...]) -> tuple[str, ...]:
    """The names of one request."""
    if not names:
        raise TypeError("lock() needs at least one name")
    converted = tuple([_arguments.name(name, "the name of a lock") for name in names])
    if len(converted) > NAMES_MAX:
        raise _arguments.invalid(f"lock() accepts at most {NAMES_MAX} names, not {len(converted)}")
    if len(converted) > 1 and len(set(converted)) < len(converted):
        repeated = max(converted, key=converted.count)
        raise _arguments.invalid(f"lock() got the name {_arguments.shown(repeated)} twice: pass each name once")
    return converted


def once(
    name: object,
    *,
    every: object,
    schedule: object,
    time_zone: object,
    retries: object,
    wait: object,
    hung_after: object,
    overdue_after: object,
    rerun: object,
    ttl: object,
    template: object,
) -> Wanted:
    """A job. Without a session of its own it is a lock with a delay of nine tenths of the interval, so that the
    jitter of a timer does not skip a run."""
    if (every is None) == (schedule is None):
        raise TypeError("once() needs either every or schedule, but not both")
    if schedule is None and time_zone is not None:
        raise _arguments.invalid("time_zone needs a schedule: it cannot be combined with every")
    # A `ZoneInfo` has its name in `key`.
    zone = getattr(time_zone, "key", None) or time_zone
    job = Job(
        None if every is None else _arguments.seconds(every, "every"),
        None if schedule is None else _arguments.string(schedule, "schedule"),
        None if zone is None else _arguments.string(zone, "time_zone"),
        _arguments.count(retries, "retries", least=0),
        None if hung_after is None else _arguments.seconds(hung_after, "hung_after", least=0.001),
        bool(rerun),
        None if ttl is None else _arguments.ttl(ttl, "ttl"),
        _arguments.wait(wait),
        None if overdue_after is None else _arguments.seconds(overdue_after, "overdue_after", least=0.001),
    )
    wanted = checked((name,), wait=0.0, at_least=0.9 * (job.every or 0.0), template=template)
    return replace(wanted, owner_prefix="once-", job=job)
