"""The life of a lease, without a server and without a clock. The Rust library runs the same scripts."""

from pathlib import Path
from typing import Any

import pytest

from tenure._lease import Cause, GrantState, Lease, Recall, valid_until

SCRIPTS = sorted((Path(__file__).parents[2] / "testing/conformance/lease").glob("*.txt"))
TTL = 10.0
# What a server responds for that TTL.
VALID_FOR = 9.9


class Grant(GrantState):
    """Remembers what the program is told."""

    is_released = False
    loss: Cause | None = None
    recalled_within: float | None = None

    def report_loss(self, cause: Cause, is_new: bool) -> None:
        assert is_new == (self.loss is None)
        self.loss = cause

    def report_recall(self, recall: Recall) -> None:
        self.recalled_within = recall.within


class Interpreter:
    """Executes the lines of a script."""

    def __init__(self) -> None:
        self._lease = Lease(TTL, valid_until(0, VALID_FOR))
        self._grants: dict[str, Grant] = {}

    def execute(self, now: float, words: list[str]) -> None:
        lease = self._lease
        match words:
            case ["granted", grant, sent, *held]:
                lease.extend(valid_until(float(sent), VALID_FOR, *map(float, held)), now)
                self._grants[grant] = Grant(lease)
                lease.add(self._grants[grant], {lock(grant)["name"]: lock(grant)["token"]})
            case ["renewed", sent]:
                lease.extend(valid_until(float(sent), VALID_FOR), now)
            case ["lost", grant, reason]:
                lease.record([{**lock(grant), "reason": reason}], [], now)
            case ["recalled", grant, within, reason]:
                lease.record([], [{**lock(grant), "within": within, "reason": reason}], now)
            case ["ended"]:
                lease.finish(Cause("expired"))
            case ["released", grant]:
                self._grants[grant].is_released = True
                lease.remove(self._grants[grant])
            case ["expect", grant, "recall", within]:
                assert self._grants[grant].recalled_within == (None if within == "none" else float(within))
            case ["expect", grant, *state]:
                assert self._state(self._grants[grant], now) == state
            case _:
                pytest.fail(f"unknown line: {words}")

    def _state(self, grant: Grant, now: float) -> list[str]:
        """A caller who asks gets the same as the timer reports afterwards."""
        asked = None if grant.is_released else grant.loss_at(now)
        self._lease.expire(now)
        assert grant.loss == asked
        if asked:
            return ["lost", asked.reason]
        return ["released" if grant.is_released else "held"]


def lock(grant: str) -> dict[str, Any]:
    name, _, token = grant.partition("/")
    return {"name": name, "token": int(token)}


def test_scripts_are_found() -> None:
    assert SCRIPTS


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.stem)
def test_script_passes(script: Path) -> None:
    interpreter = Interpreter()
    for line in script.read_text().splitlines():
        if words := line.partition("#")[0].split():
            try:
                interpreter.execute(float(words[0]), words[1:])
            except AssertionError as error:
                raise AssertionError(f"{script.name}: {line}") from error


@pytest.mark.parametrize("now", [3.4, 6, 60])
@pytest.mark.parametrize(("failures", "retry_after"), [(1, 0), (20, 0), (1, 30)])
def test_keep_alive_is_repeated_in_time_and_with_jitter(now: float, failures: int, retry_after: float) -> None:
    lease = Lease(TTL, valid_until(0, VALID_FOR))
    earliest, latest = (lease.next_attempt(now, failures, retry_after, jitter) - now for jitter in (0, 1))
    assert earliest == pytest.approx(latest / 2)
    assert 0 < latest <= TTL / 6
