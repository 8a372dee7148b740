"""The scenarios for the rules of `docs/design/clients.md`. They hold for clients in any language."""

# Importing a module registers its scenarios.
from scenarios import closing, credentials, failover, foreign, jobs, limits, news, notices, requests, session, waiters  # noqa: F401
from scenarios.registry import SCENARIOS, Scenario

__all__ = ["SCENARIOS", "Scenario"]
