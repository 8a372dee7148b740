"""Engines: runs of processes that lock rows. Each sends heartbeats to the database, and watches the others."""

import contextlib
import logging
import os
import secrets
import socket
import sys
import time
from dataclasses import dataclass
from uuid import uuid4

from tenure._clock import now
from tenure._sync import Latch
from tenure.errors import OutcomeUnknownError, UnavailableError
from tenure.rowlock import _background
from tenure.rowlock._sql import Connect, Database, Part, Value
from tenure.rowlock._table import columns_of

log = logging.getLogger("tenure")

# How long a dead engine stays in the registry, in seconds. Its rows were recovered long before.
DEAD_KEPT = 30 * 24 * 3600
NOTE_MAX = 255
# A heartbeat raises the counter by a random step. Otherwise, if a crash undoes one that others have seen, the next one
# would look like silence to them.
BEAT_STEPS = range(10_000_000, 11_000_000)
# Longest sleep before the clock is read again: timers stand still while the machine sleeps.
CLOCK_CHECK_INTERVAL = 0.5

# A table, and the id of a row.
Claim = tuple[str, int | str]

_DECLARE_DEAD = "UPDATE tenure_engines SET state = 'dead'"
# It must change its row, or InnoDB has nothing to sync.
_BARRIER = "UPDATE tenure_engines SET beat = beat + 1 WHERE id = "


@dataclass(frozen=True)
class Heartbeat:
    """The counter of an engine that is alive, as read from the registry."""

    id: str
    beat: int
    ttl: float


class FailureDetector:
    """Decides which engines are dead, from their heartbeats and the clock of this machine alone."""

    def __init__(self, every: float) -> None:
        self._every = every
        self._observed_at = 0.0
        # The last heartbeat of each engine, and when it was new.
        self._last: dict[str, tuple[int, float]] = {}

    def observe(self, at: float, live: list[Heartbeat]) -> list[Heartbeat]:
        """Takes in heartbeats that were read at this time. Returns those of engines that were silent for their `ttl`.

        After a gap it begins again. The database may have been unavailable to all, or this machine slept, and the
        others may be about to wake up, too.
        """
        gap, self._observed_at = at - self._observed_at, at
        last = {}
        for heartbeat in live:
            beat, since = self._last.get(heartbeat.id, (heartbeat.beat, at))
            if beat != heartbeat.beat or gap > max(heartbeat.ttl / 2, 2 * self._every):
                beat, since = heartbeat.beat, at
            last[heartbeat.id] = (beat, since)
        self._last = last
        return [heartbeat for heartbeat in live if at - last[heartbeat.id][1] >= heartbeat.ttl]


class Engine:
    """One run of this process. It ends when other engines declare it dead, and never comes back."""

    def __init__(self, database: Database, connect: Connect, ttl: float, note: str | None) -> None:
        self.id = str(uuid4())
        self.end: str | None = None
        """Why it has ended."""
        self.claims: dict[Claim, object] = {}
        """Rows that it locks or holds, and for whom. All threads write the same id into a row, so that after a lost
        answer only this tells which one has it."""
        self.id_columns: dict[str, str] = {}
        """The column with the ids of each table. With two of them a row would have two names."""
        self._ttl = ttl
        self._stopped: Latch[None] = Latch()
        begun = now()
        self._register(database, (note or _note())[:NOTE_MAX])
        self._until = self._alive_until(begun)
        # With its own connection, so that heartbeats do not wait for other statements.
        self._database = Database(connect, retry=0.0)
        self._heartbeats = _background.try_start(self._keep)

    def alive_for(self) -> float:
        """For how many seconds it is certain that no other engine takes over its rows."""
        return 0.0 if self.end else max(self._until - now(), 0.0)

    def confirm(self, database: Database) -> bool:
        """Whether it is alive. If that is not certain, as after a pause, it sends a heartbeat to find out."""
        if not self.end and not self.alive_for():
            self._beat(database)
            if not self.end and not self.alive_for():
                raise UnavailableError(
                    f"the database took longer than ttl={self._ttl:g} seconds to record that this process is alive:"
                    " check its load, or raise ttl"
                )
        return not self.end

    def stop(self) -> None:
        """Begins to end it, so that others can take over its rows at once. Never blocks."""
        self.end = self.end or "closed"
        self._stopped.set(None)

    def join(self, seconds: float) -> None:
        """Waits, after `stop`, until the database knows of its end."""
        if self._heartbeats:
            self._heartbeats.wait(seconds)
        else:
            self._sign_off()

    def _alive_until(self, begun: float) -> float:
        """Counts from the start of a heartbeat: it took effect later, and others saw it later still. The margin is for
        clocks that run at different speeds, so that this engine stops first."""
        return begun + 0.99 * self._ttl - 0.001

    def _register(self, database: Database, note: str) -> None:
        columns_of(database, "tenure_engines")
        seconds = Value(int(time.time()), "bigint")
        insert = "INSERT INTO tenure_engines (id, beat, ttl_ms, state, note, registered_at, beat_at) VALUES ("
        values: list[Part] = [Value(int(self._ttl * 1000), "bigint"), ", 'live', ", Value(note, "varchar"), ", "]
        for is_last in (False, False, True):
            try:
                database.change(insert, Value(self.id, "varchar"), ", 0, ", *values, seconds, ", ", seconds, ")")
                break
            except OutcomeUnknownError as error:
                if is_last:
                    raise UnavailableError(str(error)) from error
                # Nothing depends on the id yet. If it is there, others will declare it dead.
                self.id = str(uuid4())
        before = Value(seconds.value - DEAD_KEPT, "bigint")
        # If this fails, the next engine that registers repeats it.
        with contextlib.suppress(OutcomeUnknownError, UnavailableError):
            database.change("DELETE FROM tenure_engines WHERE state = 'dead' AND beat_at < ", before)

    def _keep(self) -> None:
        every = self._ttl / 3
        detector = FailureDetector(every)
        due = now() + every
        while not self._stopped.wait(min(max(due - now(), 0.0), CLOCK_CHECK_INTERVAL)):
            if self._database.is_inherited():
                # A fork copies the greenlets of gevent and eventlet.
                self.end = "forked"
                return
            if now() < due:
                continue
            begun = now()
            try:
                self._beat(self._database)
                due = begun + every
            except Exception as error:
                # It may have arrived, but only an answer makes this engine live longer.
                log.info("cannot renew the row locks in the database, retrying: %s", error)
                due = begun + every / 4
                continue
            if not self.end:
                with contextlib.suppress(Exception):
                    self._watch(detector)
        self._sign_off()

    def _beat(self, database: Database) -> None:
        begun, seconds = now(), Value(int(time.time()), "bigint")
        beat = ("UPDATE tenure_engines SET beat = beat + ", Value(secrets.choice(BEAT_STEPS), "bigint"))
        if database.change_at_least_once(*beat, ", beat_at = ", seconds, *_where_live(self.id)) == 1:
            self._until = max(self._until, self._alive_until(begun))
        elif not self.end:
            self.end = "expired"
            self._stopped.set(None)
            log.warning(
                "this process has lost its locked rows, because it did not renew them for %g s:"
                " check for pauses of the process or the database, or raise ttl",
                self._ttl,
            )

    def _sign_off(self) -> None:
        with contextlib.suppress(Exception):
            self._database.change(_DECLARE_DEAD, *_where_live(self.id))
        self._database.close()

    def _watch(self, detector: FailureDetector) -> None:
        live = self._database.read("SELECT id, beat, ttl_ms FROM tenure_engines WHERE state = 'live'")
        heartbeats = [Heartbeat(engine, beat, ttl / 1000) for engine, beat, ttl in live]
        for silent in detector.observe(now(), heartbeats):
            beat = Value(silent.beat, "bigint")
            self._database.change(_DECLARE_DEAD, *_where_live(silent.id), " AND beat = ", beat)


def state(database: Database, id: str) -> tuple[str, str]:
    """The state of an engine, `live`, `dead` or `unregistered`, and its note.

    Read it after the row that names the engine: only then `dead` is true of that row.
    """
    found = database.read("SELECT state, note FROM tenure_engines WHERE id = ", Value(id, "varchar"))
    return (str(found[0][0]), str(found[0][1])) if found else ("unregistered", "")


def commit_barrier(database: Database, id: str) -> None:
    """Makes all visible commits durable. InnoDB shows a commit before it is synced, and PostgreSQL shows one whose wait
    for a synchronous standby was interrupted. Both keep their logs in order, so a later commit covers these."""
    database.change(_BARRIER, Value(id, "varchar"))


def confirm_death(database: Database, id: str) -> bool:
    """Whether an engine is dead, and no crash can undo that. An engine that came back would rely on its rows again."""
    return database.change_at_least_once(_BARRIER, Value(id, "varchar"), " AND state = 'dead'") == 1


def dead(database: Database) -> set[str]:
    """All dead engines."""
    return {engine for (engine,) in database.read("SELECT id FROM tenure_engines WHERE state = 'dead'")}


def _where_live(id: str) -> tuple[Part, ...]:
    return (" WHERE state = 'live' AND id = ", Value(id, "varchar"))


def _note() -> str:
    program = os.path.basename(sys.argv[0] if sys.argv else "") or "python"
    return f"{socket.gethostname()}:{os.getpid()} {program}"
