"""The scenarios for the rules of `docs/design/clients.md`. They hold for clients in any language."""

# Importing a module registers its scenarios.
from scenarios import (  # noqa: F401
    closing,
    credentials,
    failover,
    foreign,
    jobs,
    limits,
    lost_writes,
    news,
    notices,
    old_server,
    one_fault,
    overload,
    requests,
    session,
    sharing,
    slow_database,
    stopped_database,
    waiters,
)
from scenarios.registry import SCENARIOS, Scenario

__all__ = ["SCENARIOS", "Scenario"]
