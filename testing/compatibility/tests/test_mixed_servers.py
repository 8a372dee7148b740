"""Servers of both versions share a database, until the format version is raised."""

import itertools
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from content import Content
from harness.databases import Postgres
from harness.waiting import eventually
from shell import Shell
from test_data import assert_refused_only_if_newer, format_version

LOCK = "locks/busy"
# Of shared holders, and of waiters: enough for pages.
COUNT = 40
HISTORY_MAX = 8
HOUR = 3600


@pytest.fixture(params=["postgres", "sqlite"])
def store(request: pytest.FixtureRequest) -> Iterator[str]:
    with ExitStack() as cleanup:
        yield "--store sqlite:locks.db" if request.param == "sqlite" else f"--store {Postgres(cleanup).url}"


class BusyLock:
    """A lock with many shared holders and exclusive waiters, and what each server must know of it."""

    def __init__(self, *servers: Shell) -> None:
        self._session = servers[0].call("sessions", ttl=HOUR)["session"]
        self._owners = (f"owner-{number:03}" for number in itertools.count())
        self._holders: list[dict[str, Any]] = []
        self._queue: list[str] = []
        self._history: list[tuple[dict[str, Any], str]] = []
        # More holders than needed, because each change ends two, and none can pass the queue.
        for server in itertools.islice(itertools.cycle(servers), COUNT + 12):
            self._holders.append(server.call(f"{LOCK}/acquire", owner=next(self._owners), mode="shared", ttl=HOUR))
        for server in itertools.islice(itertools.cycle(servers), COUNT):
            self._join_queue(server)

    def change(self, server: Shell) -> None:
        """Releases, breaks and renews a grant each, and replaces a waiter from the middle of the queue."""
        self._release(server, self._holders.pop(0))
        broken = self._holders.pop(COUNT // 2)
        assert server.call(f"{LOCK}/break", token=broken["token"], reason="test")["broken"] == 1
        self._history.append((broken, "broken"))
        assert "valid_for" in server.call("renew", lease=self._holders[-1]["lease"])
        cancelled = self._queue.pop(COUNT // 2)
        assert server.call(f"{LOCK}/release", session=self._session, request_id=cancelled)["cancelled"]
        self._join_queue(server)

    def check(self, server: Shell) -> None:
        view, history = server.call(LOCK), self._history[-HISTORY_MAX:]
        assert sorted(map(identify, view["holders"])) == list(map(identify, self._holders))
        assert [waiter["owner"] for waiter in view["queue"]] == self._queue
        past = [(identify(entry), entry["ended"]) for entry in reversed(view["history"])]
        assert past == [(identify(grant), ended) for grant, ended in history]
        for grant, ended in history:
            repeated = server.call("release", lease=grant["lease"])
            assert ("released" if repeated.get("released") else repeated["reason"]) == ended

    def drain(self, *servers: Shell) -> None:
        """Releases each grant. The waiters follow in their order, with rising tokens."""
        turns = itertools.cycle(servers)
        while self._holders:
            last = self._holders.pop(0)
            self._release(next(turns), last)
            if self._queue and not self._holders:
                self._holders.append(self._acquire(next(turns), self._queue.pop(0)))
                assert self._holders[0]["token"] > last["token"]
                self.check(next(turns))

    def _join_queue(self, server: Shell) -> None:
        self._queue.append(next(self._owners))
        assert self._acquire(server, self._queue[-1])["code"] == "waiting"

    def _acquire(self, server: Shell, owner: str) -> dict[str, Any]:
        return server.call(f"{LOCK}/acquire", session=self._session, owner=owner, request_id=owner, wait=HOUR, hold=0)

    def _release(self, server: Shell, grant: dict[str, Any]) -> None:
        assert server.call("release", lease=grant["lease"])["released"]
        self._history.append((grant, "released"))


def identify(grant: dict[str, Any]) -> tuple[int, str]:
    return grant["token"], grant["owner"]


def change_in_turn(lock: BusyLock, content: Content, first: Shell, second: Shell) -> None:
    for writer, reader in ((first, second), (second, first)):
        lock.check(writer)
        lock.change(writer)
        lock.check(reader)
        content.check(reader)


def test_busy_lock_outlasts_an_upgrade(old: Path, new: Path, tmp_path: Path, store: str) -> None:
    earlier, present, latest = Shell(old, tmp_path), Shell(new, tmp_path), format_version(new)
    with earlier.serve(store) as old_server:
        content = Content.store(old_server, "first")
        with present.serve(store) as new_server:
            lock = BusyLock(old_server, new_server)
            change_in_turn(lock, content, old_server, new_server)
            assert new_server.call("cluster")["format_version"] == format_version(old)
            with present.serve(f"{store} --format-version {latest}") as raising:
                eventually(lambda: new_server.call("cluster")["format_version"] == latest)
                change_in_turn(lock, content, raising, new_server)
        if latest > format_version(old):
            eventually(lambda: old_server.call(f"{LOCK}/acquire", ttl=HOUR)["status"] == 503)
    assert_refused_only_if_newer(earlier, store, latest)
    with present.serve(store) as first, present.serve(store) as second:
        change_in_turn(lock, content, first, second)
        lock.drain(first, second)
    with present.serve(store) as server:
        lock.check(server)
