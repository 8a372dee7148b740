"""Tables and resources."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import KEY, Script, eventually

import tenure


def test_row_is_created_read_changed_and_deleted(locks: tenure.Tenure) -> None:
    table = locks.table("t")
    assert table.get("a/b c") is None
    first = table.create("a/b c", {"ip": "10.0.0.1"}, topic="net-ü")
    assert table.get("a/b c") == tenure.Row("a/b c", {"ip": "10.0.0.1"}, first, "net-ü")
    second = table.set("a/b c", None, revision=first)
    assert second > first
    assert table.get("a/b c") == tenure.Row("a/b c", None, second, "net-ü")
    table.delete("a/b c", revision=second)
    assert table.get("a/b c") is None


def test_writes_of_others_are_not_overwritten(locks: tenure.Tenure) -> None:
    table = locks.table("t")
    first = table.create("a", 1)
    with pytest.raises(tenure.ConflictError, match="the row a of the table t exists already") as exists:
        table.create("a", 2)
    assert exists.value.code == "exists"
    second = table.set("a", 2, revision=first)
    with pytest.raises(tenure.ConflictError) as conflict:
        table.set("a", 3, revision=first)
    assert (conflict.value.code, conflict.value.revision) == ("conflict", second)
    with pytest.raises(tenure.ConflictError, match="the row b of the table t does not exist") as absent:
        table.set("b", 3)
    assert (absent.value.code, absent.value.revision) == ("absent", None)
    with pytest.raises(tenure.ConflictError, match="the row a of the table t has another revision"):
        table.delete("a", revision=first)


def test_no_update_is_lost(locks: tenure.Tenure) -> None:
    table = locks.table("t")

    def count(_: int) -> None:
        table.update("a", lambda value: (value or 0) + 1)

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(count, range(40)))
    row = table.get("a")
    assert row
    assert row.value == 40


def test_rows_are_listed_in_order(locks: tenure.Tenure) -> None:
    table = locks.table("t")
    for key in ("b2", "a", "b1"):
        table.put(key, key, topic="odd" if key.endswith("1") else None)
    assert [row.key for row in table.rows()] == ["a", "b1", "b2"]
    assert [row.key for row in table.rows("b")] == ["b1", "b2"]
    assert [row.key for row in table.rows(topic="odd")] == ["b1"]


def test_all_pages_are_listed(locks: tenure.Tenure, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tenure._table.PAGE_ROWS", 2)
    table = locks.table("t")
    for number in range(5):
        table.create(str(number), number)
    assert [row.value for row in table.rows()] == list(range(5))


def test_ephemeral_row_ends_with_its_program(url: str, locks: tenure.Tenure) -> None:
    with tenure.Tenure(url, api_key=KEY) as other:
        other.table("engine").create("e1", {"host": "a"}, ephemeral=True)
        assert locks.table("engine").get("e1")
    eventually(lambda: locks.table("engine").get("e1") is None)


def test_value_without_json_is_rejected(locks: tenure.Tenure) -> None:
    with pytest.raises(ValueError, match="not JSON compliant"):
        locks.table("t").create("a", float("nan"))
    with pytest.raises(TypeError, match="not JSON serializable"):
        locks.table("t").create("a", {1, 2})


def test_operation_is_committed(locks: tenure.Tenure) -> None:
    networks = locks.resources("network")
    assert networks.get("n1") is None
    with pytest.raises(tenure.ConflictError, match="the resource network/n1 does not exist"):
        networks.update("n1", "blue")
    with networks.create("n1", "blue") as operation:
        assert (operation.id, operation.op, operation.value) == ("n1", "create", "blue")
        during = networks.get("n1")
        assert during
        assert during.status == "BUILD"
        with pytest.raises(tenure.LockHeldError, match="network/n1: the session"):
            networks.update("n1", "red")
    after = networks.get("n1")
    assert after
    assert (after.status, after.value) == ("ACTIVE", "blue")
    with networks.update("n1", "red") as later:
        assert (later.previous, later.token > operation.token) == ("blue", True)
    networks.delete("n1").commit()
    assert networks.get("n1") is None


def test_failed_operation_leaves_only_the_type_of_its_error(locks: tenure.Tenure) -> None:
    networks = locks.resources("network")

    def build() -> None:
        with networks.create("n1", "blue"):
            raise OSError("no more\nVLANs")

    with pytest.raises(OSError, match="no more"):
        build()
    network = networks.get("n1")
    assert network
    assert (network.status, network.reason) == ("ERROR", "OSError")
    assert [one.id for one in networks.list(status="ERROR")] == ["n1"]
    networks.update("n1", "red").fail("on purpose")
    assert [one.reason for one in networks.list()] == ["on purpose"]


def test_operation_of_a_dead_program_is_claimed(run: Callable[..., Script], locks: tenure.Tenure) -> None:
    dead = run(
        """
        import sys, tenure

        operation = tenure.Tenure(session_ttl=0.5).resources("network").create("n1", "blue")
        print(operation.token, flush=True)
        sys.stdin.readline()
        """
    )
    token = int(dead.line())
    networks = locks.resources("network")
    assert list(networks.claim()) == []
    dead.kill()
    claimed: list[tenure.Operation] = []
    eventually(lambda: claimed.extend(networks.claim()) or claimed)  # type: ignore[func-returns-value]
    with claimed[0] as operation:
        assert (operation.id, operation.op, operation.value) == ("n1", "create", "blue")
        assert operation.token > token
    network = networks.get("n1")
    assert network
    assert network.status == "ACTIVE"
