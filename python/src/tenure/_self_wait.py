"""Warns when a process waits for a lock that it holds itself, where the server cannot tell that it never ends."""

import logging
from collections.abc import Iterable, Iterator

from tenure._ticket import Ticket

# Seconds until the warning if the holder is the same thread or task, or has started the waiting task.
RELATED_WAIT_MAX = 1.0
# For other threads and tasks it is usual to wait for each other.
UNRELATED_WAIT_MAX = 10.0
# Holders of one lock that a waiter is compared with.
HOLDERS_MAX = 8


def warn(tickets: Iterable[Ticket], at: float) -> None:
    """Logs a warning for each grant that keeps one of these tickets waiting, once."""
    for name, holder, waited in _blocking([ticket for ticket in tickets if at - ticket.since >= RELATED_WAIT_MAX], at):
        if not holder.was_reported:
            holder.was_reported = True
            holder.session.reporter.log(
                logging.WARNING,
                "this process has waited %.0f s for the lock %s, which it holds itself: "
                "this is a deadlock if the thread or task that holds the lock waits for that call",
                waited,
                holder.client.short(name),
            )


def _blocking(tickets: list[Ticket], at: float) -> Iterator[tuple[str, Ticket, float]]:
    holders: dict[str, list[Ticket]] = {name: [] for ticket in tickets if not ticket.tokens for name in ticket.names}
    for ticket in (ticket for ticket in tickets if ticket.tokens):
        for name in holders.keys() & ticket.tokens.keys():
            if ticket.is_needed() and not ticket.was_reported and len(holders[name]) < HOLDERS_MAX:
                holders[name].append(ticket)
    if not any(holders.values()):
        return
    for waiter in (ticket for ticket in tickets if not ticket.tokens):
        lineage = {scope for entry in list(waiter.entries) for scope in entry.scope.lineage}
        for name in waiter.names if lineage else ():
            for holder in holders.get(name, ()):
                waited = at - max(waiter.since, holder.since)
                if waited >= UNRELATED_WAIT_MAX or any(entry.scope.id in lineage for entry in list(holder.entries)):
                    yield name, holder, waited
