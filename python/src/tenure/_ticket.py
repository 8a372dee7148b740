"""What this process knows about its requests for locks. Three rules hold for all of them.

1. A session belongs to one process (`_process.py`). In a forked child, each ticket of the parent is lost, and nothing
   is sent for it.
2. The body runs under the lock, or does not run. Whether a grant is valid follows from the clock each time it is asked.
   No call returns an entry, no block begins and no decorated generator resumes without asking.
3. Every grant has something that will release it. A ticket is in its session before its request is sent, and leaves it
   when the server has confirmed its end. The session releases each ticket that no entry needs. An entry ends with its
   `with` statement, on whichever thread that ends and wherever an exception arrives (`_with.py`).

Threads and signal handlers change these objects without a mutex (`_sync.py`).
"""

import json
import logging
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Literal

from tenure import _process
from tenure._callbacks import Callback, call_in_background
from tenure._clock import now
from tenure._lease import STOPPING_MAX, Cause, GrantState, Recall
from tenure._problems import lost
from tenure._runs import Run
from tenure._scope import Scope, runner
from tenure._stop import Stop
from tenure._sync import Latch
from tenure._with import Block
from tenure.errors import LockLostError, RequestError

if TYPE_CHECKING:
    from tenure._client import Client
    from tenure._session import Session
    from tenure._wanted import Wanted


class Ticket(GrantState):
    """What one request waits for or holds: locks, or an operation on a resource."""

    def __init__(self, client: "Client", session: "Session", names: Sequence[str], entry: "Entry") -> None:
        super().__init__(session)
        # With the client, which closes when nothing refers to it any more.
        self.client, self.session, self.names = client, session, names
        self.number = session.take_number()
        self.request_id = f"seq-{self.number:010}"
        self.scope = entry.scope
        self.wanted: Wanted | None = None
        self.owner = ""
        self.entries = {entry: None}
        """Several if it was entered again."""
        self.since = now()
        """When it was requested, and later when it was granted."""
        self.may_exist = False
        """Whether the server may have the request, although the last attempt was rejected."""
        self.lease = ""
        self.run: Run | None = None
        self.undo: tuple[str, Mapping[str, Any]] | None = None
        """Path and body of the request that ends it, if that is no release."""
        self.is_handed_over = False
        """Whether this program has asked for the hand-over that the server reports as a loss."""
        self.is_handing_over = False
        """Whether that call is in progress."""
        self.is_released_elsewhere = False
        """Whether a comparison has found that another caller has released it."""
        self.was_reported = False
        """Whether the log says that this process waits for it."""
        self.is_forgotten: Latch[None] | None = None
        """Of a caller that waits for its cancellation."""
        entry.ticket = self
        # The last ticket of the entry may have been lost before the caller got it.
        if entry.stop.is_done() or entry.is_over.is_done():
            entry.is_over, entry.stop = Latch(), Latch()
        session.register(self)

    @property
    def name(self) -> str:
        """The first lock, as the caller knows it."""
        return self.client.short(self.names[0].lstrip("\0"))

    def grant(self, tokens: Mapping[str, int], lease: str, at_most: float | None = None) -> None:
        """Records the grant."""
        self.since, self.lease = now(), lease
        if at_most is not None:
            self.deadline = self.since + at_most
        self.session.record_grant(self, tokens)

    def valid_for(self) -> float:
        """Seconds that it is certainly ours, with the grace. 0 once it is lost."""
        if self.cause_of_loss():
            return 0.0
        end = self.validity.until + max(self.session.grace - STOPPING_MAX, 0.0)
        return max(min(end, self.deadline) - now(), 0.0)

    def cause_of_loss(self) -> Cause | None:
        """Why it is no longer ours, if it is not."""
        if self.session.process is not _process.current():
            return Cause("forked")
        if (cause := self.loss_at(now())) and self.tokens and self in self.session.tickets:
            # The caller can learn of it before the timer.
            self.session.lost[self] = None
        return cause

    def error_for(self, cause: Cause) -> LockLostError:
        """The error for its loss, with the failure that has prevented the renewal."""
        error, failure = lost(self.name, *cause), self.validity.failure
        if cause.reason == "unreachable" and failure:
            status = f"status {failure.fields.get('status')}: " if isinstance(failure, RequestError) else ""
            error.args, error.__cause__ = (f"{error} ({status}{failure})",), failure
        return error

    def lose(self, cause: Cause) -> None:
        if cause.reason == "handed_over" and self.is_handed_over:
            self.end("handed_over")
        else:
            super().lose(cause)

    def report_loss(self, cause: Cause, is_new: bool) -> None:
        if is_new and self.entries and cause.reason != "closed":
            self.session.reporter.log(logging.WARNING, "%s", self.error_for(cause))
        for entry in list(self.entries):
            entry.notify_of_loss()

    def end(self, reason: Literal["released", "handed_over"]) -> None:
        """Records that the server has ended it, as this program has asked."""
        for entry in list(self.entries):
            entry.end(reason)
        self.session.forget(self)

    def is_needed(self) -> bool:
        """Whether the server has to keep it. After a loss it may still do so, which protects work that runs on."""
        entries = [entry for entry in list(self.entries) if entry.is_open()]
        if self._losses:
            return self.deadline > now() and any(entry.block or self.lease for entry in entries)
        return bool(entries)

    def target(self) -> dict[str, str]:
        """The grant in a release or renewal. The name saves the server a search.

        Of several locks none is named: if that one has forgotten the lease, the others would stay held.
        """
        return {"lease": self.lease, "name": self.names[0]} if len(self.names) == 1 else {"lease": self.lease}

    def release_request(self) -> tuple[str, Mapping[str, Any]]:
        """Path and body of the request that ends it in any state."""
        entry = self.release_entry()
        return self.undo or ("/v1/release", entry if "lease" in entry else {**entry, "session": self.session.secret})

    def release_entry(self) -> Mapping[str, Any]:
        """Its release or cancellation in a request of the session."""
        return self.target() if self.lease else {"names": self.names, "request_id": self.request_id}

    def report_recall(self, recall: Recall) -> None:
        text = "the lock %s is recalled by an operator, and must be released within %g s: %s"
        self.session.reporter.log(logging.WARNING, text, self.name, recall.within, recall.reason)
        for entry in list(self.entries):
            entry.notify_of_recall(recall)


class Entry:
    """One `with` block or one `acquire()`: the part of a ticket that the caller ends."""

    ticket: Ticket

    def __init__(self, scope: Scope, block: Block | None = None) -> None:
        self.scope, self.block = scope, block
        self.is_over: Latch[None] = Latch()
        """Done when it is lost or has ended."""
        self.waited = 0.0
        """Seconds from the call to its grant."""
        self.watcher: object = None
        """A weak reference to its grant, whose callback matters until the end."""
        self.is_dropped = False
        """Whether nothing refers to its grant any more."""
        self.expects_owner = False
        """Whether the end of its thread or task deserves a warning."""
        self.stop: Latch[Stop | None] = Latch()
        """The first notice; `None` if it has ended without one."""
        self._outer: Entry | None = None
        self._inner: dict[Entry, None] = {}
        self._on_stop: dict[Callback[Stop], bool] = {}
        self._ends: list[Cause] = []
        self._on_lost: list[Callback[LockLostError]] = []
        self._on_recalled: dict[Callback[Recall], Recall | None] = {}

    def is_open(self) -> bool:
        """Whether the caller has not ended it. It can be lost."""
        block = self.block
        return not (self._ends or (block and block.is_abandoned()))

    def is_of_caller(self) -> bool:
        """Whether this thread or task has made it."""
        return self.scope.runner == runner()

    def valid_for(self) -> float:
        """Seconds that the lock is certainly ours."""
        return 0.0 if self._ends else self.ticket.valid_for()

    def loss(self) -> LockLostError | None:
        """Why the lock is no longer ours, if it is not. A new exception each time, because each one that is raised
        keeps its traceback."""
        cause = self._ends[0] if self._ends else self.ticket.cause_of_loss()
        return self.ticket.error_for(cause) if cause else None

    def loss_before_end(self) -> LockLostError | None:
        """The loss, if the lock was lost when the caller released it."""
        return None if self._ends[0].reason == "released" else self.loss()

    def end(self, reason: Literal["released", "handed_over"] = "released") -> bool:
        """Records that the caller is done. False: that was recorded before."""
        ticket = getattr(self, "ticket", None)
        cause = ticket.cause_of_loss() if ticket and ticket.tokens else None
        self._ends.append(own := Cause(*cause) if cause else Cause(reason))
        del self._ends[1:]
        self.scope.remove(self)
        if ticket:
            ticket.entries.pop(self, None)
        self.silence()
        self.is_over.set(None)
        self.stop.set(None)
        self._unnest()
        return self._ends[0] is own

    def abandon(self) -> None:
        """Ends it in any state, and leaves the release to the session. Never blocks."""
        self.end()
        ticket = getattr(self, "ticket", None)
        if ticket and not ticket.is_needed():
            ticket.session.release_later(ticket)
        if self.block:
            self.block.end()

    def detach(self) -> None:
        """Gives up its ticket, before it gets another one."""
        ticket = self.ticket
        ticket.entries.pop(self, None)
        if not ticket.is_needed():
            ticket.session.release_later(ticket)

    def silence(self) -> None:
        """Removes its callbacks."""
        self.watcher = None
        self._on_lost.clear()
        self._on_recalled.clear()
        self._on_stop.clear()

    def nest_in(self, outer: "Entry") -> None:
        """Lets it get the stop notices of an outer entry."""
        self._outer, outer._inner[self] = outer, None
        if outer.stop.is_done() and (notice := outer.stop.result()):
            self.tell_to_stop(notice)

    def _unnest(self) -> None:
        outer, self._outer = self._outer, None
        if outer:
            for inner in list(self._inner):
                inner.nest_in(outer)
            outer._inner.pop(self, None)

    def stop_notice(self) -> Stop | None:
        """Why its work should stop. Reads the clock, because the timer is late after a pause."""
        if self.stop.is_done() and (notice := self.stop.result()):
            return notice
        entry: Entry | None = self
        while entry:
            if (entry is self or entry.is_open()) and (loss := entry.loss()):
                return Stop(loss.reason, loss.name, loss=loss)
            entry = entry._outer
        return None

    def on_stop(self, callback: Callback[Stop]) -> None:
        """Calls it once at the stop notice; at once, on this thread, if that has come."""
        self._on_stop[callback] = True
        if self._ends:
            self.silence()
        elif (notice := self.stop_notice()) and self._on_stop.pop(callback, False):
            callback(notice)

    def tell_to_stop(self, notice: Stop) -> None:
        """Gives the notice to it and to all entries inside it, unless they have one."""
        entries = [self]
        while entries:
            entry = entries.pop()
            entry.stop.set(notice)
            entries += [inner for inner in list(entry._inner) if not inner.stop.is_done()]
            if callbacks := [callback for callback in list(entry._on_stop) if entry._on_stop.pop(callback, False)]:
                call_in_background(callbacks, entry.stop.result() or notice, entry.ticket.session.reporter)

    def on_lost(self, callback: Callback[LockLostError]) -> None:
        """Calls it once when the lock is lost; at once, on this thread, if it is."""
        self._on_lost.append(callback)
        if self._ends:
            self.silence()
        elif (loss := self.loss()) and self._claim(callback):
            callback(loss)

    def notify_of_loss(self) -> None:
        """Starts the callbacks that have not been called."""
        is_over = self.is_over
        if not (self.ticket.tokens and (loss := self.loss())):
            return
        is_over.set(None)
        self.tell_to_stop(Stop(loss.reason, loss.name, loss=loss))
        if callbacks := [callback for callback in list(self._on_lost) if self._claim(callback)]:
            called = call_in_background(callbacks, loss, self.ticket.session.reporter)
            if loss.reason == "closed":
                self.ticket.session.closing_callbacks.append(called)

    def _claim(self, callback: Callback[LockLostError]) -> bool:
        """True for one caller."""
        try:
            self._on_lost.remove(callback)
        except ValueError:
            return False
        return True

    def on_recalled(self, callback: Callback[Recall]) -> None:
        """Calls it when an operator asks for the lock; at once, on this thread, if one has."""
        self._on_recalled[callback] = None
        if (recall := self.ticket.recall) and self._is_new_for(callback, recall):
            callback(recall)

    def notify_of_recall(self, recall: Recall) -> None:
        """Starts the callbacks that do not know of it."""
        self.tell_to_stop(Stop("recalled", self.ticket.name, recall))
        if callbacks := [callback for callback in list(self._on_recalled) if self._is_new_for(callback, recall)]:
            call_in_background(callbacks, recall, self.ticket.session.reporter)

    def _is_new_for(self, callback: Callback[Recall], recall: Recall) -> bool:
        known, self._on_recalled[callback] = self._on_recalled.get(callback), recall
        return known is not recall


def write_handle(name: str, tokens: Mapping[str, int], lease: str) -> str:
    """A grant on its way to another process. Clients in Rust read the same text."""
    return json.dumps({"name": name, "tokens": tokens, "lease": lease}, separators=(",", ":"))


def read_handle(handle: str) -> tuple[str, dict[str, int], str]:
    """Name, tokens and lease of a handle."""
    try:
        content = json.loads(handle)
        tokens = {str(name): int(token) for name, token in content["tokens"].items()}
        return str(content["name"]), tokens, str(content["lease"])
    except (ValueError, KeyError, TypeError, AttributeError):
        raise RequestError("handle must be the unchanged string from hand_over()", code="bad_request") from None
