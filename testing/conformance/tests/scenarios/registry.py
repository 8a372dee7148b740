"""The list of scenarios, each with its rule and the bugs that it must find."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from fixture import Fixture, run

Test = Callable[[Fixture], Awaitable[None]]

# Frequent failures.
LOST = "the client has lost locks"
FALSE_LOSS = "expected `released`, got `error lost`"
STILL_VALID = "expected `invalid`, got `valid`"
FREED = "was freed under its work"
NOT_FREE = "not within .*: the lock is free"
NO_REPLY = "not within .*: the driver replies"
NO_NOTICE = "not within .*: the driver reports the loss"
NO_STOP = "not within .*: the work of .* is told to stop"
NOT_REPEATED = "not within .*: the client repeats"


@dataclass(frozen=True)
class Scenario:
    rule: int
    test: Test
    finds: dict[str, str]
    """Bugs of the reference client, each with a pattern for the message of the failure."""
    nodes: int
    is_relayed: bool
    has_database: bool
    has_postgres: bool

    @property
    def name(self) -> str:
        return f"rule{self.rule:02}-{self.test.__name__}"

    def run(self, command: list[str]) -> None:
        run(self.test, command, self.nodes, self.is_relayed, self.has_database, self.has_postgres)


SCENARIOS: list[Scenario] = []


def rule(
    number: int,
    finds: dict[str, str] | None = None,
    nodes: int = 1,
    is_relayed: bool = False,
    has_database: bool = False,
    has_postgres: bool = False,
) -> Callable[[Test], Scenario]:
    def register(test: Test) -> Scenario:
        SCENARIOS.append(Scenario(number, test, finds or {}, nodes, is_relayed, has_database, has_postgres))
        return SCENARIOS[-1]

    return register
