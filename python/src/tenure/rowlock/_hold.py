"""The lock of one row, from the first attempt to its end.

Rule 2: the body runs under the lock, or does not run. The last step of `take` and of `confirm` reads the clock on the
caller's thread. After a pause they ask the database whether the engine is alive, and `take` goes on with a live one.

Rule 3: every locked row has something that will release it. Callers only queue steps and wait for them. The steps run
in order on background threads, so an exception of the caller never leaves one half done. `abandon` is right in every
state and any number of times, and is called wherever the caller can lose the row.
"""

import contextlib
import logging
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from tenure import _process, _retry
from tenure._clock import now
from tenure._problems import lost
from tenure._sync import Latch
from tenure.errors import ConflictError, LockHeldError, LockLostError, OutcomeUnknownError, UnavailableError
from tenure.rowlock import _background, _engine
from tenure.rowlock._engine import Engine
from tenure.rowlock._local import Local
from tenure.rowlock._table import RowState, RowTable, RowUpdate, unfit

log = logging.getLogger("tenure")

# Attempts on a row that other programs keep writing.
ATTEMPTS_MAX = 8


@dataclass(frozen=True)
class Request:
    """The arguments of `Rows.lock`."""

    values: Mapping[str, Any]
    token: int | None
    take_over: bool


class Hold:
    """One attempt to lock a row. Its public methods are safe in signal handlers."""

    def __init__(self, local: Local, table: RowTable, id: int | str) -> None:
        self._local, self._database, self._table, self._process = local, local.database, table, _process.current()
        self.id, self.name = id, f"{table.name}/{id}"
        self.key = 0
        self.taken_from: str | None = None
        self.watcher: object = None
        """A weak reference whose callback matters while the row is locked. The engine's claim keeps it alive."""
        self._engine: Engine
        self._claim: _engine.Claim | None = None
        self._is_ours = self._is_abandoned = False
        # An update that was sent and whose outcome is unknown.
        self._unsettled: RowUpdate | None = None
        self._steps: deque[tuple[Latch[object], Callable[[], object]]] = deque()
        self._mutex = threading.Lock()

    def take(self, request: Request) -> None:
        """Returns when the row is locked and valid. After an exception, call `abandon`."""
        while not self.valid_for() or self._local.is_closed:
            self._run(lambda: self._take(request))

    def confirm(self) -> None:
        """Returns when the row is valid. Raises `LockLostError` if it is lost."""
        while not self.valid_for():
            self._run(self._confirm)

    def write(self, values: Mapping[str, Any]) -> None:
        """Writes columns."""
        self._run(lambda: self._change(self._engine.id, values))

    def release(self, values: Mapping[str, Any]) -> None:
        """Writes columns and unlocks the row."""
        self._run(lambda: self._change(None, values))

    def end(self) -> None:
        """Unlocks the row if it is still locked. If the database is away, a thread tries on."""
        if self._is_ours and not self._is_abandoned:
            self._run(self._end)
        self.abandon()

    def abandon(self) -> None:
        """Gives the row back in the background, whatever has happened to it so far."""
        self._is_abandoned = True
        # Without a claim there is nothing to give back: a step that claims the row later sees the flag.
        if self._claim and not self._is_inherited():
            _background.try_start(self._give_back)

    def valid_for(self) -> float:
        """How many seconds no other process can take over the row."""
        is_held = self._is_ours and not self._is_abandoned and not self._is_inherited()
        return self._engine.alive_for() if is_held else 0.0

    def loss(self) -> LockLostError:
        """The error for a row that is not valid."""
        if self._is_inherited():
            return lost(self.name, "forked")
        if self._engine.end or (self._is_ours and not self._is_abandoned):
            return lost(self.name, self._engine.end or "unreachable")
        return LockLostError(f"the lock {self.name} is lost: it was released, or others have written the row")

    def _is_inherited(self) -> bool:
        return self._process is not _process.current()

    def _run(self, step: Callable[[], object]) -> None:
        if self._is_inherited():
            raise self.loss()
        outcome: Latch[object] = Latch()
        self._steps.append((outcome, step))
        _background.start(self._run_steps)
        outcome.wait()
        outcome.result()

    # The methods below run on background threads.

    def _run_steps(self) -> None:
        with self._mutex:
            while self._steps:
                outcome, step = self._steps.popleft()
                outcome.set_from(step)

    def _take(self, request: Request) -> None:
        try:
            self._table.check(request.values)
            self._try_to_take(request)
        except BaseException:
            # At once, so that the next attempt does not meet this one's claim.
            if not self._is_ours and not self._unsettled:
                self._unclaim()
            raise

    def _try_to_take(self, request: Request) -> None:
        # What the caller has read is true until the statement finds otherwise.
        known = None if request.token is None or self._is_ours else RowState(self.id, None, request.token)
        for _ in range(ATTEMPTS_MAX):
            engine = self._local.engine()
            if self._is_ours and engine is self._engine:
                return
            # The engine has ended before the caller got the row, so no work was done under it.
            unused = RowState(self.id, self._engine.id, self.key) if self._is_ours else None
            if not self._claim_for(engine):
                return
            found, known = known or self._state(), None
            if found is None:
                raise ConflictError(f"the table {self._table.name} has no row {self.id}", code="absent")
            if found != unused:
                self._check_available(found, request)
                self.taken_from = found.holder
            self.key = found.key
            self._is_ours = self._update(found.holder, engine.id, request.values)
            if self._is_ours and self.valid_for() and not self._local.is_closed:
                return
        raise UnavailableError(f"cannot lock the row {self.name}, because other programs keep changing it: try again")

    def _claim_for(self, engine: Engine) -> bool:
        """Reserves the row among the threads of this process. `False`: the caller does not want it any more."""
        if engine.id_columns.setdefault(self._table.whole_name, self._table.id) != self._table.id:
            raise unfit(
                f"this process identifies the rows of {self._table.name} by another column than {self._table.id}:"
                " pass the same `id` to each call of table()"
            )
        self._is_ours = False
        self._engine, self._claim = engine, (self._table.whole_name, self.id)
        if self._is_abandoned:
            return False
        if engine.claims.setdefault(self._claim, self) is not self:
            raise self._held(engine.id)
        return True

    def _check_available(self, found: RowState, request: Request) -> None:
        if found.holder and not (request.take_over and self._is_dead(found.holder)):
            raise self._held(found.holder)
        if request.token not in (None, found.key):
            fields = {"revision": found.key}
            text = (
                f"the row {self.name} was written by others: its token is {found.key}, not {request.token};"
                " read the row again"
            )
            raise ConflictError(text, code="conflict", fields=fields)

    def _is_dead(self, holder: str) -> bool:
        # The read comes first, so that a waiter does not delay the heartbeats of a live holder.
        return _engine.state(self._database, holder)[0] == "dead" and _engine.confirm_death(self._database, holder)

    def _held(self, holder: str) -> LockHeldError:
        state, note = _engine.state(self._database, holder)
        fields = {"holders": [{"owner": holder, "note": note, "state": state}]}
        about = "" if state == "live" else f", which is {state}"
        # It makes sense to wait for a live process only.
        code = {"live": "held", "dead": "orphaned"}.get(state, state)
        advice = ": pass take_over=True to take the row over" if state == "dead" else ""
        return LockHeldError(
            f"the row {self.name} is held by {note or holder}{about}{advice}", code=code, fields=fields
        )

    def _is_claimed(self) -> bool:
        return self._claim is not None and self._engine.claims.get(self._claim) is self

    def _unclaim(self) -> None:
        if self._claim and self._is_claimed():
            del self._engine.claims[self._claim]
        self._is_ours, self._claim, self.watcher = False, None, None

    def _state(self) -> RowState | None:
        """The row as it is now; `None` if there is none."""
        found = self._database.read(*self._table.select_row(self.id))
        return self._table.state(found[0]) if found else None

    def _confirm(self) -> None:
        try:
            if self._is_ours and not self._is_abandoned and self._engine.confirm(self._database):
                return
        except UnavailableError as error:
            raise self.loss() from error
        raise self.loss()

    def _end(self) -> None:
        if self._is_ours and not self._is_abandoned and not self._unsettled:
            with contextlib.suppress(OutcomeUnknownError, UnavailableError):
                self._change(None, {})

    def _change(self, new: str | None, values: Mapping[str, Any]) -> None:
        self._table.check(values)
        if self._is_abandoned:
            raise self.loss()
        if unsettled := self._unsettled:
            self._record(self._settle(), unsettled.new)
            if (unsettled.new, unsettled.values) == (new, values):
                # The caller has repeated the call.
                return
        if not self._is_ours:
            raise self.loss()
        self._record(self._update(self._engine.id, new, values), new)

    def _record(self, has_happened: bool, holder: str | None) -> None:
        if not has_happened:
            # A trigger that writes `atomic_key` makes every row look lost, and it would stay locked.
            self.abandon()
            raise self.loss()
        if holder is None:
            self._unclaim()

    def _update(self, old: str | None, new: str | None, values: Mapping[str, Any]) -> bool:
        """Updates the row if its key is still the known one. Returns whether it did."""
        self._unsettled = update = RowUpdate(self.id, old, new, self.key, values)
        try:
            has_happened = self._database.change(*self._table.update(update)) == 1
        except OutcomeUnknownError:
            return self._settle()
        except Exception:
            self._unsettled = None
            raise
        self._unsettled = None
        self.key += has_happened
        return has_happened

    def _settle(self) -> bool:
        """Makes sure that an update whose answer was lost has happened. `False`: the row was lost before."""
        assert self._unsettled
        began, failures = now(), 0
        while True:
            try:
                has_happened = self._repeat(self._unsettled)
                break
            except (OutcomeUnknownError, UnavailableError) as error:
                failures += 1
                pause = _retry.delay(failures, 0.0, _retry.jitter())
                if now() + pause >= began + self._local.settings.retry:
                    raise OutcomeUnknownError(
                        f"the row {self.name} may have been written, so read it to find out: {error}"
                    ) from error
            except Exception:
                # The database rejects it, so it was not executed, and will not be when a late one arrives.
                self._unsettled = None
                raise
            time.sleep(pause)
        self._unsettled = None
        self.key += has_happened
        return has_happened

    def _repeat(self, update: RowUpdate) -> bool:
        """Repeats an update. It matches only if the first one has not happened, and never will."""
        if self._database.change(*self._table.update(update)) == 1:
            return True
        _engine.commit_barrier(self._database, self._engine.id)
        row = self._state()
        if row is None:
            return False
        if update.new is not None:
            return row.holder == update.new and row.key == update.key + 1
        if row.holder == update.old:
            # Another program has raised the key of the locked row.
            return False
        # It was released, and others may have locked it since. It was lost before only if this engine is dead.
        return _engine.state(self._database, self._engine.id)[0] == "live"

    def _give_back(self) -> None:
        """Makes sure that this process neither has the row nor gets it by a late statement."""
        failures = 0
        while True:
            try:
                with self._mutex:
                    if self._is_claimed():
                        self._try_to_give_back()
                    self._unclaim()
                return
            except Exception as error:
                failures += 1
                log.info("the row %s is not released yet, retrying: %s", self.name, error)
            if self._engine.end:
                # Others recover the row.
                return
            time.sleep(_retry.delay(failures, 0.0, _retry.jitter()))

    def _try_to_give_back(self) -> None:
        # An unfinished write of a held row is completed; an unfinished lock is not wanted any more.
        if self._unsettled and self._unsettled.old == self._engine.id:
            self._settle()
        while row := self._state():
            is_ours = row.holder == self._engine.id
            # If the row is free, a late statement could still lock it, unless another write raises the key.
            late = self._unsettled
            if not is_ours and (late is None or (late.old, late.key) != (row.holder, row.key)):
                return
            update = RowUpdate(self.id, row.holder, None if is_ours else row.holder, row.key)
            if is_ours:
                # After a lost answer, a read could show a release that a crash takes back.
                self._unsettled = update
            if self._database.change(*self._table.update(update)) == 1:
                return
