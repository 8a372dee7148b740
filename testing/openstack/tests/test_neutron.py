"""`tenure.neutron`, loaded by Neutron's ML2.

A test with `@with_control` also runs with Tenure taken out of the driver, and must then fail with the given result.
Two tests of the repair have the copied driver of 0.2.0 as their control: the comparison cures these cases, not a lock.
The other tests show what the driver does, and do not claim that it needs Tenure for that.
"""

import configparser
import contextlib
import itertools
import shutil
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from conftest import KEY, SOON, Server, eventually

import tenure
from harness.databases import MariaDb, Postgres
from neutron_setup import PAGE_ADDRESS, Api, Controller, Neutron, fork
from page import ROOT, block
from services import PROGRAMS, SCRIPTS, Environment, Service

# 0.2.0, whose manual had a driver to copy.
RELEASE_WITH_RECIPE = "d57079c4"

with_control = pytest.mark.parametrize("pair", ["built-in", "postgres", "control"], indirect=True)
with_postgres = pytest.mark.parametrize("pair", ["built-in", "postgres"], indirect=True)


@dataclass
class Pair:
    """Two workers, and the URL of their Tenure. The control has none."""

    first: Api
    second: Api
    url: str | None

    def expect(self, result: object, correct: object, *, control: object) -> None:
        assert control != correct
        assert result == (correct if self.url else control)


@pytest.fixture(scope="module")
def neutron(environment: Environment, mariadb: MariaDb, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Neutron]:
    """The copied driver is installed, too."""
    directory = tmp_path_factory.mktemp("neutron")
    for name in ("ordered_driver.py", "pyproject.toml"):
        (directory / name).write_text(environment.run(f"git show {RELEASE_WITH_RECIPE}:docs/openstack/{name}", ROOT))
    shutil.copy(PROGRAMS / "controller.py", directory)
    environment.run("pip install .", directory)
    with contextlib.ExitStack() as cleanup:
        yield Neutron(cleanup, environment, mariadb, directory)


@pytest.fixture(scope="module")
def url(server: Server) -> str:
    return str(page_settings("[ml2]")["url"]).replace(PAGE_ADDRESS, server.url)


@pytest.fixture(autouse=True)
def controller(neutron: Neutron) -> Controller:
    neutron.clear()
    return neutron.controller


@pytest.fixture(scope="module")
def service(neutron: Neutron) -> Iterator[Service]:
    with neutron.start() as service:
        yield service


@pytest.fixture(scope="module")
def pairs(service: Service, url: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Pair]]:
    with contextlib.ExitStack() as cleanup:

        def fork_pair(url: str | None) -> Pair:
            first, second = (cleanup.enter_context(fork(service, has_tenure=bool(url), url=url)) for _ in range(2))
            return Pair(first, second, url)

        postgres = Server(cleanup, tmp_path_factory.mktemp("postgres"), f"--store={Postgres(cleanup).url}")
        postgres.start()
        yield {"built-in": fork_pair(url), "postgres": fork_pair(postgres.url), "control": fork_pair(None)}


@pytest.fixture
def pair(request: pytest.FixtureRequest, pairs: dict[str, Pair]) -> Pair:
    return pairs[getattr(request, "param", "built-in")]


@pytest.fixture
def api(pair: Pair) -> Api:
    return pair.first


@pytest.fixture(scope="module")
def copied_service(neutron: Neutron) -> Iterator[Service]:
    with neutron.start("[ml2]\nmechanism_drivers = openvswitch,ordered") as service:
        yield service


@pytest.fixture(scope="module")
def copied(copied_service: Service, url: str) -> Iterator[Api]:
    """A worker with the copied driver."""
    with fork(copied_service, url=url) as api:
        yield api


def page_settings(text: str) -> dict[str, Any]:
    """The section `[tenure]` of the block with this text."""
    parser = configparser.ConfigParser()
    parser.read_string(block(text, "neutron.md"))
    return dict(parser["tenure"])


def status(response: Future[Any]) -> int:
    return int(response.result(SOON)[0])


def race(controller: Controller, point: str, slow: Callable[[], Future[Any]], fast: Callable[[], Future[Any]]) -> None:
    """Holds one call at a point until a second request has ended, or waits for it."""
    with controller.delaying(point, slow) as first:
        controller.reached.clear()
        second = fast()
        eventually(lambda: second.done() or "wait" in controller.reached)
    assert first.result() is None or status(first) < 300
    assert status(second) < 300


def race_renames(controller: Controller, point: str, port: str, slow: Api, fast: Api) -> None:
    race(
        controller,
        point,
        lambda: slow.begin_rename("port", port, "old"),
        lambda: fast.begin_rename("port", port, "new"),
    )


def has_converged(api: Api, controller: Controller) -> bool:
    wanted = {one["id"]: (one["name"], one["revision_number"]) for one in api.all("network") + api.all("port")}
    return wanted == {id: (one["name"], one["revision_number"]) for id, one in controller.objects.copy().items()}


# What Tenure prevents.


@with_control
def test_slow_update_does_not_overwrite_a_later_one(pair: Pair, controller: Controller) -> None:
    port = pair.first.create_port()
    race_renames(controller, "put port", port, pair.first, pair.second)
    pair.expect(controller.objects[port]["name"], "new", control="old")


@with_control
def test_threads_of_one_worker_keep_the_order(pair: Pair, controller: Controller) -> None:
    port = pair.first.create_port()
    race_renames(controller, "put port", port, pair.first, pair.first)
    pair.expect(controller.objects[port]["name"], "new", control="old")


@with_control
def test_slow_creation_does_not_overwrite_an_update(pair: Pair, controller: Controller) -> None:
    race(
        controller,
        "put network",
        lambda: pair.first.begin_create("network", name="old"),
        lambda: pair.second.begin_rename("network", pair.second.all("network")[0]["id"], "new"),
    )
    pair.expect([network["name"] for network in controller.objects.values()], ["new"], control=["old"])


@with_control
def test_slow_creation_does_not_restore_a_deleted_network(pair: Pair, controller: Controller) -> None:
    race(
        controller,
        "put network",
        lambda: pair.first.begin_create("network"),
        lambda: pair.second.begin_delete("network", pair.second.all("network")[0]["id"]),
    )
    pair.expect(len(controller.objects), 0, control=1)


@with_control
def test_slow_update_does_not_restore_a_deleted_port(pair: Pair, controller: Controller) -> None:
    port = pair.first.create_port()
    race(
        controller,
        "put port",
        lambda: pair.first.begin_rename("port", port, "old"),
        lambda: pair.second.begin_delete("port", port),
    )
    pair.expect(port in controller.objects, False, control=True)


@with_control
def test_subscriber_gets_the_changes_of_a_port_in_commit_order(
    pair: Pair, controller: Controller, cleanup: contextlib.ExitStack
) -> None:
    port = pair.first.create_port()
    controller.notifications.clear()
    values = (value for value in controller.notifications if value["id"] == port)
    if pair.url:
        locks = cleanup.enter_context(tenure.Tenure(pair.url, api_key=KEY))
        changes = cleanup.enter_context(locks.changes(kind="resource"))
        values = (change.value for change in changes if (change.name, change.action) == (port, "ACTIVE"))
    race_renames(controller, "stored port", port, pair.first, pair.second)
    pair.expect([value["name"] for value in itertools.islice(values, 2)], ["old", "new"], control=["new", "old"])


@with_control
def test_repair_does_not_overwrite_a_later_update(pair: Pair, controller: Controller) -> None:
    port = pair.first.create("port", network_id=pair.first.create("network"), name="old")
    del controller.objects[port]
    race(
        controller,
        "put port",
        lambda: pair.first.worker.begin("repair"),
        lambda: pair.second.begin_rename("port", port, "new"),
    )
    pair.expect(controller.objects[port]["name"], "new", control="old")


@with_control
def test_one_worker_at_a_time_repairs(pair: Pair, controller: Controller) -> None:
    with controller.delaying("list network", lambda: pair.first.worker.begin("repair")):
        pair.second.repair()
    pair.expect(controller.reached.count("list network"), 1, control=2)


# What a request does.


def test_network_shows_build_until_the_controller_has_it(api: Api, controller: Controller) -> None:
    with controller.delaying("put network", lambda: api.begin_create("network")) as creation:
        assert api.statuses() == ["BUILD"]
    assert api.statuses() == ["ACTIVE"]
    assert creation.result()[1]["network"]["revision_number"] == api.all("network")[0]["revision_number"]


def test_network_shows_deleting_in_neutron_and_then_in_tenure(
    api: Api, controller: Controller, environment: Environment, server: Server
) -> None:
    commands = block("tenure resource ls", "neutron.md").replace(PAGE_ADDRESS, server.url)
    network = api.create("network")
    api.create("port", network_id=network, device_owner="network:dhcp")
    with controller.delaying("delete port", lambda: api.begin_delete("network", network)) as deletion:
        assert status(api.begin_rename("network", network, "new")) == 200
        assert api.statuses() == ["DELETING"]
        assert "DELETING" in environment.run(commands, ROOT)
    assert (status(deletion), controller.objects) == (204, {})

    network = api.create("network")
    with controller.delaying("delete network", lambda: api.begin_delete("network", network)):
        assert api.statuses() == []
        assert "DELETING" in environment.run(f"({commands}) | grep {network}", ROOT)


def test_network_in_use_stays_active(api: Api) -> None:
    api.create_port()
    assert status(api.begin_delete("network", api.all("network")[0]["id"])) == 409
    assert api.statuses() == ["ACTIVE"]


def test_port_that_overtakes_its_network_sends_it_first(api: Api, controller: Controller) -> None:
    with controller.delaying("after_create network", lambda: api.begin_create("network")) as creation:
        api.create("port", network_id=api.all("network")[0]["id"])
    assert status(creation) == 201
    assert has_converged(api, controller)


@with_postgres
def test_late_request_sends_the_present_state_with_a_higher_token(api: Api, controller: Controller) -> None:
    port = api.create_port()
    race_renames(controller, "after_update port", port, api, api)
    assert controller.objects[port]["name"] == "new"
    with controller.delaying("after_update port", lambda: api.begin_rename("port", port, "late")):
        assert status(api.begin_delete("port", port)) == 204
    assert port not in controller.objects
    assert [earlier < later for earlier, later in itertools.pairwise(controller.tokens[port])] == [True] * 4


def test_late_update_leaves_a_network_that_is_being_deleted(api: Api, controller: Controller) -> None:
    network = api.create("network")
    with contextlib.ExitStack() as deleting:
        with controller.delaying("after_update network", lambda: api.begin_rename("network", network, "late")) as late:
            deleting.enter_context(controller.delaying("delete network", lambda: api.begin_delete("network", network)))
        assert status(late) == 200
    assert controller.objects == {}


def test_failed_bulk_creation_leaves_nothing(api: Api, controller: Controller, locks: tenure.Tenure) -> None:
    body = {"networks": [{"project_id": "project"}] * 2}
    controller.failing.add("stored network")
    with controller.delaying("put network", lambda: api.worker.begin("request", "POST", "networks", body)) as creation:
        networks = api.all("network")
    assert (status(creation), api.all("network"), controller.objects) == (500, [], {})
    assert [locks.resources("network").get(network["id"]) for network in networks] == [None, None]


def test_subscriber_of_the_page_prints_changes_and_deletions(
    api: Api, url: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    ports = []

    def change_and_read(changes: tenure.Events[tenure.Change]) -> Iterator[tenure.Change]:
        ports.append(api.create_port())
        assert status(api.begin_delete("port", ports[0])) == 204
        # The beginning and the end of three operations.
        return itertools.islice(iter(changes.__next__, None), 6)

    monkeypatch.setenv("TENURE_URL", url)
    monkeypatch.setenv("TENURE_API_KEY", KEY)
    monkeypatch.setattr(tenure.Events, "__iter__", change_and_read)
    exec(block("changes(", "neutron.md"), {})
    assert capsys.readouterr().out == f"{ports[0]} has revision 1\n{ports[0]} is deleted\n"


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("controller =", "`controller` in [tenure] must name a module"),
        ("repair_interval =", "`repair_interval` in [tenure] is empty"),
        ("url = htp://127.0.0.1:1", "is not a URL of Tenure"),
    ],
)
def test_wrong_setting_is_rejected_at_the_start(
    environment: Environment, tmp_path: Path, setting: str, message: str
) -> None:
    (tmp_path / "mine.py").write_text(block("def revisions", "neutron.md"))
    (tmp_path / "ml2.ini").write_text(f"[tenure]\ncontroller = mine\n{setting}")
    code = "from tenure.neutron._driver import Driver, _oslo; _oslo.cfg.CONF(); Driver().initialize()"
    assert message in environment.run(f"! python -c '{code}' --config-file ml2.ini 2>&1", tmp_path)


def test_page_has_the_options_of_the_sample_configuration(environment: Environment) -> None:
    sample = environment.run("python -m oslo_config.generator --namespace tenure.neutron", ROOT)
    page = (ROOT / "docs/program/neutron.md").read_text()
    for name, default in (("wait", 60), ("repair_interval", 30), ("repair_dry_run", "false"), ("allowed_deletions", 0)):
        assert f"#{name} = {default}\n" in sample
        assert f"| `{name}` | {default} |" in page


# What the repair does.


@with_postgres
def test_repair_sends_what_failed_while_the_controller_was_down(api: Api, controller: Controller) -> None:
    networks = [api.create("network") for _ in range(2)]
    ports = [api.create("port", network_id=network) for network in networks]
    controller.failing |= {f"{call} {kind}" for call in ("put", "delete", "list") for kind in ("network", "port")}
    assert status(api.begin_rename("port", ports[0], "new")) == 200
    assert status(api.begin_rename("network", networks[0], "new")) == 500
    assert status(api.begin_delete("port", ports[1])) == status(api.begin_delete("network", networks[1])) == 204
    api.repair()
    assert (has_converged(api, controller), api.statuses()) == (False, ["ERROR"])
    controller.failing.clear()
    api.repair()
    assert (has_converged(api, controller), api.statuses()) == (True, ["ACTIVE"])


@pytest.mark.parametrize("is_control", [False, True], ids=["driver", "copied"])
def test_repair_sends_what_changed_while_tenure_was_down(
    service: Service, copied_service: Service, controller: Controller, start: Callable[..., Server], is_control: bool
) -> None:
    server = start()
    with fork(copied_service if is_control else service, url=server.url) as api:
        changed, deleted = api.create_port(), api.create_port()
        server.stop()
        responses = api.begin_rename("port", changed, "new"), api.begin_delete("port", deleted)
        assert [status(one) for one in (*responses, api.begin_create("network"))] == [200, 204, 500]
        assert (controller.objects[changed]["name"], deleted in controller.objects) == ("", True)
        server.start()
        api.repair()
        if is_control:
            assert (controller.objects[changed]["name"], deleted in controller.objects) == ("", True)
        else:
            assert has_converged(api, controller)


@with_postgres
def test_repair_finishes_the_work_of_a_killed_worker(service: Service, pair: Pair, controller: Controller) -> None:
    api = pair.first
    changed, deleted = api.create_port(), api.create_port()
    with fork(service, url=pair.url, session_ttl=5) as killed:
        controller.failing |= {"put port", "delete port"}
        with (
            controller.delaying("after_create network", lambda: killed.begin_create("network")),
            controller.delaying("put port", lambda: killed.begin_rename("port", changed, "new")),
            controller.delaying("delete port", lambda: killed.begin_delete("port", deleted)),
        ):
            killed.worker.kill()
    with tenure.Tenure(pair.url, api_key=KEY) as locks:
        eventually(lambda: {changed, deleted} <= {one.id for one in locks.resources("port").list() if one.is_orphaned})
    controller.failing.clear()
    assert (controller.objects[changed]["name"], deleted in controller.objects) == ("", True)
    api.repair()
    assert (has_converged(api, controller), api.statuses()) == (True, ["ACTIVE"] * 3)


def test_repair_corrects_a_controller_that_has_old_data_and_then_sends_nothing(
    api: Api, copied: Api, controller: Controller
) -> None:
    changed, deleted = api.create_port(), api.create_port()
    backup = controller.objects.copy()
    assert status(api.begin_rename("port", changed, "new")) == 200
    assert status(api.begin_delete("port", deleted)) == 204
    api.create("subnet", network_id=backup[changed]["network_id"], cidr="10.0.0.0/24", ip_version="4")
    api.create_port()
    controller.objects = backup.copy()
    copied.repair()
    assert controller.objects == backup
    api.repair()
    assert has_converged(api, controller)
    controller.reached.clear()
    api.repair()
    assert set(controller.reached) == {"list network", "list port"}


def test_repair_keeps_a_port_that_is_created_during_the_comparison(api: Api, controller: Controller) -> None:
    with controller.delaying("list port", lambda: api.worker.begin("repair")):
        port = api.create_port()
    assert port in controller.objects


def test_second_round_resets_the_status_after_a_failed_deletion(api: Api, controller: Controller) -> None:
    controller.failing.add("precommit_delete network")
    assert status(api.begin_delete("network", api.create("network"))) == 500
    for expected in ("DELETING", "ACTIVE"):
        api.repair()
        assert api.statuses() == [expected]


def test_periodic_worker_continues_after_a_failed_round(
    neutron: Neutron, api: Api, controller: Controller, start: Callable[..., Server]
) -> None:
    api.create_port()
    controller.reset()
    controller.failing.add("list network")
    # A server of its own, because the worker is killed at the end, perhaps with the lock.
    with neutron.start(f"[tenure]\nrepair_interval = 1\nurl = {start().url}", SCRIPTS / "neutron-periodic-workers"):
        eventually(lambda: controller.reached.count("list network") > 1)
        controller.failing.clear()
        eventually(lambda: len(controller.objects) == 2)
    assert has_converged(api, controller)


def test_one_round_repairs_a_controller_that_pages_by_offset(api: Api, controller: Controller) -> None:
    for port in api.create_ports(8)[::2]:
        del controller.objects[port]
    controller.page_rows = 2
    api.repair()
    assert has_converged(api, controller)


LISTS: dict[str, Callable[[list[Any]], list[Any]]] = {
    "unsorted": lambda entries: entries[::-1],
    "repeated": lambda entries: sorted(entries * 2),
    "no revision": lambda entries: [(id, None) for id, _ in entries],
    "empty revision": lambda entries: [(id, "") for id, _ in entries],
    "no ID": lambda entries: [(None, 1), ("", 1), None, ("a", 1, 2), *entries],
    "ID that Tenure rejects": lambda entries: [("a\n" * 1000, 1), *entries],
}


@pytest.mark.parametrize("name", LISTS)
def test_unusual_entry_stops_no_other_object(api: Api, controller: Controller, name: str) -> None:
    api.create("network")
    del controller.objects[api.create_port()]
    controller.edit_list = LISTS[name]
    api.repair()
    assert has_converged(api, controller)


def test_network_that_neutron_cannot_read_stops_no_other(neutron: Neutron, api: Api, controller: Controller) -> None:
    api.create("network", description="damaged")
    port = api.create_port()
    del controller.objects[port]
    neutron.execute("SET foreign_key_checks = 0", "DELETE FROM standardattributes WHERE description = 'damaged'")
    api.repair()
    assert port in controller.objects


def test_port_that_is_too_large_for_a_resource_is_sent_once(neutron: Neutron, api: Api, controller: Controller) -> None:
    port = api.create_port()
    neutron.execute(
        "INSERT INTO extradhcpopts (id, port_id, opt_name, opt_value)"
        f" SELECT UUID(), '{port}', seq, REPEAT('x', 255) FROM seq_1_to_1000"
    )
    assert status(api.begin_rename("port", port, "large")) == 200
    assert len(controller.objects[port]["extra_dhcp_opts"]) == 1000
    controller.reached.clear()
    api.repair()
    assert "put port" not in controller.reached


def test_subports_arrive_only_with_the_next_change_of_their_parent(api: Api, controller: Controller) -> None:
    parent, child = api.create_ports(2)
    trunk = api.create("trunk", port_id=parent)
    body = {"sub_ports": [{"port_id": child, "segmentation_type": "vlan", "segmentation_id": 5}]}
    assert api.worker.call("request", "PUT", f"trunks/{trunk}/add_subports", body)[0] == 200
    api.repair()
    assert child not in str(controller.objects[parent])
    assert status(api.begin_rename("port", parent, "new")) == 200
    assert child in str(controller.objects[parent])


# What the repair must not delete.


def test_empty_database_deletes_nothing_until_the_operator_allows_it(
    neutron: Neutron, service: Service, api: Api, controller: Controller, locks: tenure.Tenure
) -> None:
    ports = api.create_ports(20)
    neutron.empty_database()
    log = api.repair()
    assert len(controller.objects) == 21
    assert f"ERROR {block('refuses', 'neutron.md').strip()}" in log
    permission = page_settings("allowed_deletions")
    with fork(service, **page_settings("repair_dry_run"), **permission) as showing:
        assert showing.repair().count("would delete") == 21
    with fork(service, allowed_deletions=20) as too_few:
        assert "`allowed_deletions = 21`" in too_few.repair()
    assert len(controller.objects) == 21
    assert set(ports) <= {one.id for one in locks.resources("port").list(status="ACTIVE")}
    with fork(service, **permission) as allowed:
        assert allowed.repair().count("WARNING deleted the") == 21
    assert controller.objects == {}


def test_database_of_another_cloud_changes_nothing(
    neutron: Neutron, service: Service, api: Api, controller: Controller, server: Server
) -> None:
    api.create_port()
    before = controller.objects.copy()
    neutron.clear()
    with fork(service, url=f"{server.url}?prefix=region2.") as other:
        other.create_ports(3)
    controller.objects = before.copy()
    for _ in range(2):
        api.repair()
        assert controller.objects == before


def test_old_backup_deletes_and_reverts_nothing_while_updates_continue(
    neutron: Neutron, api: Api, controller: Controller
) -> None:
    api.create_ports(6, name="created later")
    api.create_ports(5, description="changed later")
    lost, *_ = api.create_ports(10)
    before = controller.objects.copy()
    neutron.execute(
        "DELETE FROM ports WHERE name = 'created later'",
        "UPDATE standardattributes SET revision_number = 0 WHERE description = 'changed later'",
    )
    del controller.objects[lost]
    log = api.repair()
    assert controller.objects == before
    assert "11 of the controller's 23 objects" in log


def test_half_imported_database_changes_nothing(neutron: Neutron, api: Api, controller: Controller) -> None:
    api.create_ports(12)
    before = controller.objects.copy()
    for rows in ("ports LIMIT 11", "standardattributes WHERE resource_type IN ('networks', 'ports')"):
        neutron.execute("SET foreign_key_checks = 0", f"DELETE FROM {rows}")
        api.repair()
        assert controller.objects == before


def test_repair_leaves_objects_that_the_list_omits(
    neutron: Neutron, api: Api, controller: Controller, locks: tenure.Tenure
) -> None:
    intact, failed = api.create_ports(2)
    controller.failing.add("put port")
    assert status(api.begin_rename("port", failed, "new")) == 200
    neutron.empty_database()
    controller.edit_list = lambda _: []
    api.repair()
    assert len(controller.objects) == 3
    assert [bool(locks.resources("port").get(port)) for port in (intact, failed)] == [True, False]


# Beside Open vSwitch.


def observe_hooks(api: Api, vlan: int) -> dict[str, object]:
    """The results that ML2 gets by asking all drivers."""
    call = api.worker.call
    call("add_agent", "near", "physnet1")
    call("add_agent", "far", "physnet2")
    provider = {"network_type": "vlan", "physical_network": "physnet1", "segmentation_id": vlan}
    network = api.create("network", **{f"provider:{name}": value for name, value in provider.items()})
    api.create("subnet", network_id=network, cidr="10.0.0.0/24", ip_version="4")
    addresses: list[dict[str, object]] = [{}, {"fixed_ips": []}]
    ports = [
        api.begin_create("port", network_id=network, **{"binding:host_id": host}, **fields).result(SOON)[1]["port"]
        for host, fields in itertools.product(["near", "far"], addresses)
    ]
    return {
        "hosts": call("hosts_for_dhcp", network, ["far", "near"]),
        "extensions": sorted(one["alias"] for one in api.all("extension")),
        "bindings": [(port["binding:vif_type"], port["binding:vif_details"], port["status"]) for port in ports],
        "new VLAN": call("request", "PUT", f"networks/{network}", {"network": {"provider:segmentation_id": vlan + 1}})[
            0
        ],
        "nested VLANs": [status(api.begin_create("network", **{name: True})) for name in ("vlan_transparent", "qinq")],
    }


def test_driver_changes_no_result_of_open_vswitch(neutron: Neutron, api: Api) -> None:
    with neutron.start("[ml2]\nmechanism_drivers = openvswitch") as service, fork(service) as plain:
        expected = observe_hooks(plain, vlan=10)
    assert (expected["hosts"], expected["new VLAN"]) == (["near"], 200)
    assert observe_hooks(api, vlan=20) == expected
    api.repair()
    assert api.repair() == ""


def test_driver_alone_allows_dhcp_on_all_hosts(neutron: Neutron) -> None:
    settings = "[DEFAULT]\nservice_plugins =\n[ml2]\nmechanism_drivers = tenure"
    with neutron.start(settings) as service, fork(service) as api:
        assert api.worker.call("hosts_for_dhcp", api.create("network"), ["far", "near"]) == ["far", "near"]


def test_request_for_several_objects_waits_for_tenure_once(
    service: Service, controller: Controller, start: Callable[..., Server]
) -> None:
    server = start()
    with fork(service, url=server.url) as api:
        api.worker.call("add_agent", "near", "physnet1")
        ports = api.create_ports(2, **{"binding:host_id": "near"})
        dhcp, _ = api.create_ports(2, device_owner="network:dhcp")
        server.stop()
        controller.reached.clear()
        deletion = api.begin_delete("network", controller.objects[dhcp]["network_id"])
        api.worker.call("report_ports", "near", ports, [])
        assert (status(deletion), controller.reached.count("begin")) == (204, 2)
        server.start()
        api.create("network")
        api.repair()
        assert [controller.objects[port]["status"] for port in ports] == ["ACTIVE"] * 2


def test_outage_fails_a_binding_but_not_the_report_of_an_agent(api: Api, controller: Controller) -> None:
    api.worker.call("add_agent", "near", "physnet1")
    ports, unbound = api.create_ports(1, **{"binding:host_id": "near"}), api.create_port()
    controller.failing.add("put port")
    controller.reached.clear()
    report = api.worker.call("report_ports", "near", ports, ports)
    assert (report["failed_devices_down"], controller.reached.count("after_update port")) == ([], 2)
    assert api.worker.call("request", "PUT", f"ports/{unbound}", {"port": {"binding:host_id": "near"}})[0] == 500
