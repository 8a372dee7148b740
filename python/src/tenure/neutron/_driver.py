"""The settings, and the methods that ML2 calls."""

import contextlib
import logging
import pkgutil
from collections.abc import Iterator
from typing import Any

from neutron.worker import PeriodicWorker
from neutron_lib.api.definitions.portbindings import VIF_TYPE
from neutron_lib.callbacks import events, priority_group, registry, resources
from neutron_lib.context import get_admin_context
from neutron_lib.db.api import CONTEXT_READER
from neutron_lib.exceptions import NetworkInUse
from neutron_lib.plugins.ml2.api import MechanismDriver

from tenure import _oslo, _url
from tenure.neutron import Controller, _database, _repair
from tenure.neutron._sender import Sender, SharedClient

log = logging.getLogger("tenure")

OPTIONS = [
    _oslo.cfg.StrOpt("controller", help="The calls to the controller, as `module` or `module:object`."),
    _oslo.cfg.IntOpt("wait", default=60, min=0, help="Seconds that a request waits for others on the same object."),
    _oslo.cfg.IntOpt("repair_interval", default=30, min=1, help="Seconds from one round of the repair to the next."),
    _oslo.cfg.BoolOpt("repair_dry_run", default=False, help="The repair only logs what it would do."),
    _oslo.cfg.IntOpt("allowed_deletions", default=0, min=0, help="Allows a mass deletion of up to so many objects."),
]


def list_options() -> list[tuple[str, list[Any]]]:
    """For `oslo-config-generator`."""
    return [(_oslo.GROUP, [*_oslo.OPTIONS, *OPTIONS])]


class Driver(MechanismDriver):  # type: ignore[misc]
    def initialize(self) -> None:
        self._settings = _oslo.register(OPTIONS)
        self._controller = _load_controller(self._settings.controller)
        _check_settings(self._settings)
        self._client = SharedClient(_oslo.connect)
        self._deleting: set[str] = set()
        # After the callback that removes the unused ports of an external network.
        priority = priority_group.PRIORITY_DEFAULT + 1
        registry.subscribe(_show_deleting, resources.NETWORK, events.BEFORE_DELETE, priority)

    def get_workers(self) -> list[Any]:
        return [PeriodicWorker(self.repair, self._settings.repair_interval, initial_delay=0, desc="Tenure's repair")]

    def filter_hosts_with_segment_access(
        self, _context: Any, _segments: Any, hosts: set[str], _agents: Any
    ) -> set[str]:
        """ML2 uses the union of the drivers' hosts for DHCP, and all hosts if any driver lacks this method."""
        return set(hosts) if len(_oslo.cfg.CONF.ml2.mechanism_drivers) == 1 else set()

    def create_network_precommit(self, context: Any) -> None:
        _database.change_status_in(context.plugin_context, context.current["id"], ["ACTIVE"], "BUILD")

    def update_network_postcommit(self, context: Any) -> None:
        with self._sender(context) as sender:
            sender.send("network", context.current["id"])

    create_network_postcommit = update_network_postcommit

    def create_port_postcommit(self, context: Any) -> None:
        with self._sender(context) as sender:
            sender.send("port", context.current["id"])

    def update_port_postcommit(self, context: Any) -> None:
        old, new = context.original, context.current
        try:
            self.create_port_postcommit(context)
        except Exception:
            if old["status"] == new["status"] or old.get(VIF_TYPE) != new.get(VIF_TYPE):
                raise
            # After an exception, ML2 would never announce the status that an agent has reported.
            log.exception("cannot send the status of the port %s; the periodic repair will send it", new["id"])

    def delete_network_postcommit(self, context: Any) -> None:
        with self._sender(context) as sender:
            sender.delete("network", context.current["id"])

    def delete_port_postcommit(self, context: Any) -> None:
        with self._sender(context) as sender:
            sender.delete("port", context.current["id"])

    def repair(self) -> None:
        try:
            with self._client.use() as locks:
                sender = Sender(locks, _database, self._controller, wait_seconds=0)
                if self._settings.repair_dry_run:
                    _repair.show(sender, self._settings.allowed_deletions)
                else:
                    self._reset_failed_deletions()
                    _repair.repair(sender, self._settings.allowed_deletions)
        except Exception:
            # An exception would end the periodic worker.
            log.exception("the periodic repair of the controller has failed, and runs again after `repair_interval`")

    def _reset_failed_deletions(self) -> None:
        """Neutron has no event for a deletion that fails. Resetting a slow one changes nothing but its status."""
        deleting = _database.deleting_networks()
        for id in deleting & self._deleting:
            _database.change_status(id, ["DELETING"], "BUILD")
        self._deleting = deleting - self._deleting

    @contextlib.contextmanager
    def _sender(self, context: Any) -> Iterator[Sender]:
        with self._client.use(context.plugin_context.request_id) as locks:
            yield Sender(locks, _database, self._controller, self._settings.wait)


def _load_controller(name: str | None) -> Controller:
    controller = pkgutil.resolve_name(name) if name else None
    if isinstance(controller, type) or not isinstance(controller, Controller):
        expected = "a module or an object with the functions put, delete and revisions"
        raise ValueError(f"`controller` in [{_oslo.GROUP}] must name {expected}, not {name!r}")
    return controller


def _check_settings(settings: Any) -> None:
    """Otherwise Neutron would start, and fail at each request. It sends nothing, because Tenure may be down."""
    for option in [*_oslo.OPTIONS, *OPTIONS]:
        if option.default is not None and settings[option.name] is None:
            raise ValueError(f"`{option.name}` in [{_oslo.GROUP}] is empty: set a value, or remove the line")
    if settings.url:
        _url.parse(settings.url)


def _show_deleting(_kind: str, _event: str, plugin: Any, payload: Any) -> None:
    context = get_admin_context()
    # Neutron makes this check only after the event, and then rejects the request.
    with contextlib.suppress(NetworkInUse):
        with CONTEXT_READER.using(context):
            plugin._ensure_network_not_in_use(context, payload.resource_id)
        _database.change_status(payload.resource_id, ["BUILD", "ACTIVE", "ERROR"], "DELETING")
