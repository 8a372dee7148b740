"""Names the owner of a request, by which the server finds deadlocks and recognises elections and scheduled jobs.

Nested blocks have one owner, so that the server sees who waits for whom. Others exclude each other. But the prefix of a
candidate or a job applies to one lock only. Where it makes two owners differ, `under` links their requests instead.
So it does for a run that has its own session.
"""

from dataclasses import replace
from typing import NamedTuple

from tenure import _problems
from tenure._client import Client
from tenure._scope import Scope
from tenure._ticket import Entry
from tenure._transport import quoted
from tenure._wanted import Wanted
from tenure.errors import RequestError


class Ownership(NamedTuple):
    """Whose request it is."""

    wanted: Wanted
    """The request, with the prefix that is sent."""
    owner: str
    """Without the prefix."""
    under: str | None = None
    """The lease of an outer grant."""

    def fields(self) -> str:
        """As JSON without braces."""
        owner = f'"owner":"{self.wanted.owner_prefix}{self.owner}"'
        return f'{owner},"under":{quoted(self.under)}' if self.under else owner


def choose(client: Client, entry: Entry, wanted: Wanted) -> Ownership:
    """The ownership of a new request."""
    state, scope = client.state(), entry.scope
    thread, task = scope.runner
    outer = scope.innermost() if entry.block and scope.entries else None
    if entry.block and task and not client.is_async:
        # A wait would block the event loop, and so all other tasks of the thread. They have to share a leader's owner.
        owner = f"{state.owner_prefix}-t{thread:x}"
        wanted = replace(wanted, owner_prefix="") if wanted.owner_prefix == "candidate-" else wanted
    else:
        owner = outer.ticket.owner if outer else f"{state.owner_prefix}-{next(state.owners)}"
    return _linked(client, scope, wanted, owner) if outer else Ownership(wanted, owner)


def _linked(client: Client, scope: Scope, wanted: Wanted, owner: str) -> Ownership:
    """A nested request is under the innermost grant with another prefix or session."""
    under = None
    # A copy, because an entry can end on another thread.
    for outer in reversed(list(scope.entries if wanted.owner_prefix else scope.prefixed)):
        held = outer.ticket.wanted
        if not (held and outer.ticket.client is client and scope.encloses(outer)):
            continue
        has_other_session, common = held.job or wanted.job, set(held.names).intersection(wanted.names)
        if has_other_session and common:
            # The server would let the caller wait for itself.
            rejection = RequestError("", code="already_held")
            raise _problems.already_held(min(common), client.is_async, wanted.reentrant, rejection)
        if not ((has_other_session or held.owner_prefix != wanted.owner_prefix) and outer.valid_for()):
            continue
        if common:
            # Only the same owner gets `already_held`.
            return Ownership(replace(wanted, owner_prefix=held.owner_prefix), outer.ticket.owner)
        under = under or outer.ticket.lease
    return Ownership(wanted, owner, under)
