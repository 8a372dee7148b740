"""The parts of the driver for Neutron that need no Neutron. `testing/openstack` tests the whole driver."""

import itertools
from collections.abc import Callable
from typing import Any

import pytest
from conftest import KEY, Proxy, Server, break_lock, eventually

import tenure
from tenure.neutron._repair import LOCK, Revisions, differences, repair
from tenure.neutron._sender import Sender, SharedClient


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


def test_id_differs_unless_all_sides_have_the_same_revision() -> None:
    states: list[Revisions] = [[], [("b", None)], [("b", 0)], [("b", 1)]]
    for sides in itertools.product(states, repeat=3):
        is_equal = sides[0] == sides[1] == sides[2] != [("b", None)]
        assert list(differences(*([("a", 1), *side, ("c", 1)] for side in sides))) == ([] if is_equal else ["b"])


def test_comparison_does_not_read_a_whole_side() -> None:
    side = iter([(id, 1) for id in "abcd"])
    assert next(differences(side, [])) == "a"
    assert next(side) == ("c", 1)


def test_unsorted_list_of_the_controller_is_rejected(locks: tenure.Tenure) -> None:
    with pytest.raises(ValueError, match="sorted by ID, but 'a' follows 'b'"):
        repair(Sender(locks, Networks(a=1, b=1), Networks(b=1, a=1), 0))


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
