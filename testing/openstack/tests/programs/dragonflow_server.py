"""Dragonflow's mechanism driver as in a Neutron server: under eventlet, in forked workers."""

import eventlet

eventlet.monkey_patch()

import sys
from types import SimpleNamespace
from typing import Any
from unittest import mock

import steps
from neutron_lib.db import api as db_api
from oslo_config import cfg

from calls import fork_workers

# They import modules that only Neutron 11 has, and the functions below do not use them.
sys.modules["dragonflow.neutron.services.qos.drivers"] = mock.Mock()
sys.modules["dragonflow.neutron.services.trunk"] = mock.Mock()

from dragonflow.db.models import l2
from dragonflow.db.neutron import lockedobjects_db, models
from dragonflow.neutron.ml2.mech_driver import DFMechDriver

# Dragonflow's own locks, which the controls use, know it by its name in Neutron 11.
db_api.get_session = db_api.get_writer_session

driver = DFMechDriver()


def initialize(*files: str) -> None:
    cfg.CONF(args=[f"--config-file={file}" for file in files], project="neutron")
    driver.post_fork_initialize(None, None, None)
    update = driver.nb_api.update

    def pause_and_update(changed: Any) -> None:
        steps.pause()
        update(changed)

    driver.nb_api.update = pause_and_update


def network_context(network_id: str) -> SimpleNamespace:
    network = {"id": network_id, "tenant_id": "project", "router:external": False, "revision_number": 1}
    return SimpleNamespace(current=network)


def create_network(network_id: str) -> None:
    driver.create_network_postcommit(network_context(network_id))


def create_subnet(network_id: str, subnet_id: str) -> None:
    """Dragonflow reads the network, adds the subnet, and writes the network. It pauses before the write."""
    subnet = {"id": subnet_id, "network_id": network_id, "tenant_id": "project", "enable_dhcp": False}
    subnet |= {"cidr": "192.0.2.0/24", "gateway_ip": "192.0.2.1"}
    context = SimpleNamespace(current=subnet, network=network_context(network_id), _plugin_context=None)
    driver.create_subnet_postcommit(context)


def subnets(network_id: str) -> list[str]:
    return [subnet.id for subnet in driver.nb_api.get(l2.LogicalSwitch(id=network_id)).subnets]


def create_subnet_for_router(router_id: str, network_id: str, subnet_id: str) -> None:
    """One locked call inside another, as when the plugin for routers calls ML2."""
    locked = lockedobjects_db.wrap_db_lock(lockedobjects_db.RESOURCE_ROUTER_UPDATE_OR_DELETE)
    locked(lambda *_: create_subnet(network_id, subnet_id))(None, None, router_id)


def are_calls_nested() -> list[bool]:
    """What commits after 4.0.0 are told when they ask, in an outer call and in an inner one."""
    locked = lockedobjects_db.wrap_db_lock(lockedobjects_db.RESOURCE_ROUTER_UPDATE_OR_DELETE)
    inner = locked(lambda *_: locked.is_within_wrapper())
    outer = locked(lambda *arguments: [locked.is_within_wrapper(), inner(*arguments)])
    return list(outer(None, None, "router"))


def rename_network(code: str, network_id: str, name: str) -> None:
    """Runs code that has `nb_api`, `network_id` and `network`."""
    network = l2.LogicalSwitch(id=network_id, name=name)
    exec(code, {"nb_api": driver.nb_api, "network_id": network_id, "network": network})


def has_lost_a_lock() -> bool:
    return any(not grant.valid_for for grant, _ in driver.nb_api.driver._grants.values())


def limit_retries(count: int) -> None:
    lockedobjects_db.LOCK_MAX_RETRIES = count


def use_database(url: str) -> None:
    """Gives it Neutron's database, with the table for Dragonflow's own locks."""
    db_api.get_context_manager().configure(connection=url)
    models.DFLockedObjects.__table__.create(db_api.get_context_manager().writer.get_engine(), checkfirst=True)


def remove_locks() -> None:
    lockedobjects_db._acquire_lock = lockedobjects_db._release_lock = lambda *_: None


fork_workers(
    initialize,
    create_network,
    create_subnet,
    subnets,
    create_subnet_for_router,
    are_calls_nested,
    rename_network,
    has_lost_a_lock,
    limit_retries,
    use_database,
    remove_locks,
)
