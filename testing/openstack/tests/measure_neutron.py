"""Prints the time and memory of a round of the repair. pytest runs this file only if it is named, with `-s`."""

import contextlib
from collections.abc import Callable
from pathlib import Path

from conftest import Server

from harness.databases import MariaDb
from neutron_setup import Neutron, fork
from services import Environment

SIZES = (1_000, 10_000)


def fill(neutron: Neutron, network: str, ports: int) -> None:
    """Inserts ports without addresses, much faster than the API."""
    numbers = f"seq_{ports * 100 + 1}_to_{ports * 101}"
    neutron.execute(
        f"INSERT INTO standardattributes (id, resource_type) SELECT seq, 'ports' FROM {numbers}",
        "INSERT INTO ports (id, project_id, network_id, mac_address, admin_state_up, status, device_id, device_owner,"
        f" standard_attr_id) SELECT UUID(), 'project', '{network}', LPAD(seq, 12, '0'), 1, 'DOWN', '', '', seq"
        f" FROM {numbers}",
        "INSERT INTO ml2_port_bindings (port_id, vif_type) SELECT id, 'unbound' FROM ports",
        "ANALYZE TABLE standardattributes, ports, ml2_port_bindings",
    )


def test_repair(
    cleanup: contextlib.ExitStack,
    environment: Environment,
    mariadb: MariaDb,
    tmp_path: Path,
    start: Callable[..., Server],
) -> None:
    neutron = Neutron(cleanup, environment, mariadb, tmp_path)
    service = cleanup.enter_context(neutron.start("[DEFAULT]\ndefault_log_levels = tenure=WARN,neutron=WARN"))
    for size in SIZES:
        neutron.clear()
        url, objects = start().url, neutron.controller.objects
        with fork(service, url=url) as api:
            network = api.create("network")
        fill(neutron, network, size)
        for missing in (size, 100, 0):
            for id in sorted(objects.keys() - {network})[:missing]:
                del objects[id]
            neutron.controller.reached.clear()
            with fork(service, page_rows=None, url=url) as api:
                elapsed, processor, megabytes = api.worker.begin("measure_repair").result()
            assert (len(objects), neutron.controller.reached.count("put port")) == (size + 1, missing)
            print(
                f"{size} ports, {missing} sent: {elapsed:.1f} s, processor {processor:.1f} s, {megabytes:.0f} MB more"
            )
