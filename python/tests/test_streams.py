"""Changes, messages and elections."""

import threading
import time
from collections.abc import Callable
from datetime import datetime, timedelta, timezone
from itertools import islice

import pytest
from conftest import KEY, SOON, Script, eventually, is_being_read

import tenure


def test_changes_come_in_order(locks: tenure.Tenure) -> None:
    table = locks.table("t")
    with locks.changes() as changes:
        with locks.lock("a") as grant:
            table.create("key", 1)
            table.set("key", 2)
        seen = list(islice(changes, 4))
    assert [(change.kind, change.action, change.name) for change in seen] == [
        ("lock", "granted", "a"),
        ("row", "create", "key"),
        ("row", "set", "key"),
        ("lock", "released", "a"),
    ]
    assert seen[0].fields["token"] == grant.token
    assert (seen[1].table, seen[1].value, seen[2].value) == ("t", 1, 2)
    with locks.changes(after=seen[1].cursor) as rest:
        assert next(rest) == seen[2]


def test_changes_have_their_time_and_their_outer_lock(locks: tenure.Tenure) -> None:
    with locks.changes() as changes:
        outer = locks.call("POST", f"/v1/locks/{locks.why('outer')['name']}/acquire", {})
        locks.call("POST", f"/v1/locks/{locks.why('inner')['name']}/acquire", {"under": outer["lease"]})
        first, second = islice(changes, 2)
    assert (first.under, second.under) == (None, "outer")
    assert first.at
    assert abs(datetime.now(timezone.utc) - first.at) < timedelta(seconds=SOON)


@pytest.mark.parametrize("consumer", [None, "reader"])
def test_changes_are_read_from_a_time_on(locks: tenure.Tenure, consumer: str | None) -> None:
    table = locks.table("t")
    table.create("old", 1)
    with locks.changes(since=timedelta(hours=1), table="t") as changes:
        old = next(changes)
    assert old.name == "old"
    assert old.at
    since = old.at + timedelta(milliseconds=1)
    # The clock of the server can be a little behind that of this process.
    eventually(lambda: datetime.now(timezone.utc) > since + timedelta(milliseconds=100))
    table.create("new", 1)
    with locks.changes(since=since, table="t", consumer=consumer) as changes:
        assert next(changes).name == "new"


def test_naive_time_is_local(run: Callable[..., Script], locks: tenure.Tenure) -> None:
    locks.table("t").create("key", 1)
    code = """
        import datetime, tenure
        since = datetime.datetime.now() - datetime.timedelta(hours=1)
        changes = tenure.Tenure().changes(since=since, table="t")
        print(next(changes).name)
    """
    assert run(code, TZ="EAST-9").line() == "key"


def test_changes_are_selected(locks: tenure.Tenure) -> None:
    table, other = locks.table("t"), locks.table("t2")
    with (
        locks.changes(table="t", prefix="b") as of_rows,
        locks.changes(kind="lock", prefix="b") as of_locks,
    ):
        for key in ("a", "b1"):
            other.create(key, 0)
            table.create(key, 1)
            locks.lock(key).acquire().release()
        assert next(of_rows).name == "b1"
        assert next(of_locks).name == "b1"


def test_prefix_selects_resources_by_kind_and_id(locks: tenure.Tenure) -> None:
    with locks.changes(prefix="port/b") as changes:
        for kind, id in [("net", "b1"), ("port", "a"), ("port", "b2")]:
            with locks.resources(kind).create(id, None):
                pass
        locks.lock("port/b3").acquire().release()
        assert next(changes).name == "b2"


def test_changes_continue_over_a_lost_connection(locks: tenure.Tenure) -> None:
    table = locks.table("t")
    with locks.changes(table="t") as changes:
        table.create("a", 1)
        assert next(changes).value == 1
        # The connection breaks.
        changes._stream._disconnect()
        table.set("a", 2)
        assert next(changes).value == 2


def test_consumer_continues_where_the_last_one_was(
    url: str, locks: tenure.Tenure, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tenure._streams.STORE_INTERVAL", 0.0)
    table = locks.table("t")
    with locks.changes(table="t", consumer="billing") as changes:
        for number in range(4):
            table.create(str(number), number)
        # Asking for 2 means that 1 is done.
        assert [next(changes).value for _ in range(3)] == [0, 1, 2]
        with tenure.Tenure(url, api_key=KEY) as other, other.changes(table="t", consumer="billing") as later:
            assert next(later).value == 2
            with pytest.raises(tenure.ConflictError, match="another program continues as the consumer billing"):
                next(changes)
    with locks.changes(table="t", consumer="billing") as changes:
        assert next(changes).value == 2


def position(locks: tenure.Tenure) -> tuple[str, int]:
    """What the consumer `billing` has stored, and how often."""
    prefix = locks.why("a")["name"].removesuffix("a")
    found = locks.call("GET", f"/v1/consumers/{prefix}billing")
    return found["cursor"], found["revision"]


def test_position_is_stored_while_nothing_comes(locks: tenure.Tenure) -> None:
    table, seen = locks.table("t"), list[tenure.Change]()
    for number in range(4):
        table.create(str(number), number)
    changes = locks.changes(table="t", consumer="billing", after="0")
    thread = threading.Thread(target=lambda: seen.extend(changes))
    thread.start()
    eventually(lambda: len(seen) == 4 and position(locks)[0] == seen[3].cursor)
    stored = position(locks)
    # Real time: two intervals pass. The write is a change, too, but no reason for another one.
    time.sleep(2.5)
    assert position(locks) == stored
    changes.close()
    thread.join(SOON)


@pytest.mark.parametrize(
    "end", ["raise KeyboardInterrupt", "locks.close(); os._exit(0)", "changes.close(); os._exit(0)"]
)
def test_position_is_stored_at_the_end_of_a_program(run: Callable[..., Script], locks: tenure.Tenure, end: str) -> None:
    for number in range(4):
        locks.table("t").create(str(number), number)
    script = run(
        f"""
        import os, tenure

        locks = tenure.Tenure()
        changes = locks.changes(table="t", consumer="billing", after="0")
        for change in changes:
            if change.name == "3":
                {end}
        """
    )
    script.end()
    with locks.changes(table="t", consumer="billing") as changes:
        assert next(changes).name == "3"


def test_stream_is_closed_by_another_thread(locks: tenure.Tenure) -> None:
    changes = locks.changes()
    seen: list[object] = []
    thread = threading.Thread(target=lambda: seen.extend(changes))
    thread.start()
    eventually(lambda: is_being_read(changes))
    changes.close()
    thread.join(SOON)
    assert not thread.is_alive()
    assert seen == []


def test_messages_reach_those_who_listen(locks: tenure.Tenure) -> None:
    locks.publish("t1", "missed")
    with locks.subscribe("t1", "t2") as messages:
        locks.publish("t1", {"a": [1, None, "ü"]})
        locks.publish("t2", None)
        locks.publish("t3", "not for us")
        locks.publish("t2", 3)
        assert list(islice(messages, 3)) == [
            tenure.Message("t1", {"a": [1, None, "ü"]}),
            tenure.Message("t2", None),
            tenure.Message("t2", 3),
        ]


def test_lost_connection_is_reported_as_a_gap(locks: tenure.Tenure) -> None:
    with locks.subscribe("t") as messages:
        messages._stream._disconnect()
        assert next(messages) == tenure.Message("t", is_gap=True)
        locks.publish("t", 1)
        assert next(messages).value == 1


def test_election_has_one_leader(locks: tenure.Tenure) -> None:
    election = locks.election("scheduler")
    assert election.leader() is None
    leaders = election.leaders()
    assert next(leaders) is None
    with election.campaign("http://10.0.0.5:80") as grant:
        assert election.leader() == tenure.Leader("http://10.0.0.5:80", grant.token)
        assert next(leaders) == election.leader()
        assert locks.why("scheduler")["holders"][0]["owner"].startswith("candidate-")
        assert election.campaign("http://10.0.0.6:80").try_acquire() is None
    assert next(leaders) is None
