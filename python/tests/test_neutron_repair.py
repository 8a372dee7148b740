"""The parts of the driver for Neutron that need no Neutron. `testing/openstack` tests the whole driver."""

import itertools
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any
from uuid import UUID

import pytest
from conftest import KEY, Proxy, Server, break_lock, eventually

import tenure
from tenure.neutron._repair import LOCK, Comparison, Revisions, is_mass_deletion, repair
from tenure.neutron._sender import REQUEST_SECONDS_MAX, Sender, SharedClient


class Networks:
    """Neutron's database or a controller, with the revision number of each network."""

    def __init__(self, **numbers: int) -> None:
        self.numbers = numbers
        self.before_put: Callable[[str], object] = lambda _: None

    def read(self, _: str, id: str) -> dict[str, Any] | None:
        return {"id": id, "revision_number": self.numbers[id]} if id in self.numbers else None

    def revisions(self, kind: str) -> list[tuple[str, int]]:
        return list(self.numbers.items()) if kind == "network" else []

    def change_status(self, *_: object, **__: object) -> None:
        pass

    def put(self, _: str, value: dict[str, Any], **__: int) -> None:
        self.before_put(value["id"])
        self.numbers[value["id"]] = value.pop("revision_number")

    def delete(self, _: str, id: str, **__: int) -> None:
        self.numbers.pop(id, None)


def test_object_is_sent_unless_all_sides_agree_and_deleted_only_if_listed() -> None:
    states: list[Revisions] = [{}, {"a": None}, {"a": 0}, {"a": 1}]
    for neutron, controller, resources in itertools.product(states, repeat=3):
        comparison = Comparison("port", neutron, controller, resources, set())
        is_equal = neutron == controller == resources != {"a": None}
        assert len(list(comparison.puts())) == bool(neutron and not is_equal)
        assert len(list(comparison.deletions())) == bool(controller and not neutron)


@pytest.mark.parametrize(("listed", "most"), [(2, 1), (10, 9), (12, 10), (100, 10), (10_000, 1000)])
def test_mass_deletion_is_all_or_more_than_ten_and_a_tenth(listed: int, most: int) -> None:
    assert [is_mass_deletion(deleted, listed) for deleted in (0, most, most + 1)] == [False, False, True]


def test_list_can_have_uuids_and_numbers_as_text(locks: tenure.Tenure, monkeypatch: pytest.MonkeyPatch) -> None:
    id, controller = UUID(int=1), Networks()
    sender = Sender(locks, Networks(**{str(id): 1}), controller, 0)
    repair(sender)
    monkeypatch.setattr(controller, "revisions", {"network": [(id, "1")], "port": []}.get)
    controller.before_put = pytest.fail
    repair(sender)


def test_database_that_is_emptied_during_a_round_deletes_nothing(locks: tenure.Tenure) -> None:
    neutron, controller = Networks(a=2, b=2), Networks(a=1, b=1)
    controller.before_put = lambda _: neutron.numbers.clear()
    repair(Sender(locks, neutron, controller, 0))
    assert controller.numbers == {"a": 2, "b": 1}


def test_outage_is_remembered_for_one_request_and_a_limited_time(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    now = 0
    monkeypatch.setattr("tenure.neutron._sender.time", SimpleNamespace(monotonic=lambda: now))
    shared = SharedClient(lambda: tenure.Tenure(url, api_key=KEY))
    for message in ("down", "earlier in this request"):
        with pytest.raises(tenure.UnavailableError, match=message), shared.use("first"):
            raise tenure.UnavailableError("down")
    with shared.use("second"):
        now = REQUEST_SECONDS_MAX
    with shared.use("first") as client:
        client.close()


def test_repair_passes_over_busy_and_rejected_objects(locks: tenure.Tenure) -> None:
    controller = Networks()
    controller.before_put = ["busy", "valid"].index
    with locks.resources("network").create("busy", None):
        repair(Sender(locks, Networks(busy=1, rejected=1, valid=1), controller, 0))
    assert controller.numbers == {"valid": 1}


def test_second_round_sends_nothing_although_put_changes_its_argument(locks: tenure.Tenure) -> None:
    sent: list[str] = []
    controller = Networks()
    controller.before_put = sent.append
    for _ in range(2):
        repair(Sender(locks, Networks(a=0), controller, 0))
    assert sent == ["a"]


def test_repair_ends_when_it_loses_its_lock(locks: tenure.Tenure, monkeypatch: pytest.MonkeyPatch) -> None:
    grant = locks.lock(LOCK).acquire()
    monkeypatch.setattr(tenure.Lock, "try_acquire", lambda _: grant)

    def lose(_: str) -> None:
        if not grant.should_stop:
            break_lock(locks, LOCK)
            eventually(lambda: grant.should_stop)

    controller = Networks()
    controller.before_put = lose
    with pytest.raises(tenure.LockLostError):
        repair(Sender(locks, Networks(a=1, b=1), controller, 0))
    assert controller.numbers == {"a": 1}


def test_operation_that_began_without_a_response_is_repaired(
    locks: tenure.Tenure, url: str, server: Server, proxy: Proxy
) -> None:
    neutron, controller = Networks(a=1), Networks()
    Sender(locks, neutron, controller, 0).send("network", "a")
    neutron.numbers["a"] = 2
    shared = SharedClient(lambda: tenure.Tenure(url.replace(server.url, proxy.url), api_key=KEY, retry=0))
    with shared.use() as client:
        other_work = client.resources("port").create("other", None)
    with other_work:
        proxy.lose_answer("POST .*/begin")
        with pytest.raises(tenure.OutcomeUnknownError), shared.use() as client:
            Sender(client, neutron, controller, 0).send("network", "a")
    eventually(lambda: any(network.is_orphaned for network in locks.resources("network").list()))
    with shared.use() as client, client:
        repair(Sender(client, neutron, controller, 0))
    assert controller.numbers == {"a": 2}
