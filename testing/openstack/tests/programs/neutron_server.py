"""Neutron's API in workers that are forked after it has loaded its drivers."""

import logging.handlers
import re
import sys
import time
from pathlib import Path
from typing import Any
from unittest.mock import patch

from controller import PORT
from neutron.wsgi.api import application
from neutron_control import NoTenure
from neutron_lib.callbacks import events, registry, resources
from neutron_lib.context import get_admin_context
from neutron_lib.db import api as db
from neutron_lib.plugins import directory
from oslo_config import cfg
from webob import Request

from calls import call, fork_workers
from tenure import Tenure, _resources
from tenure.neutron import _database


def initialize(settings: dict[str, object], has_tenure: bool, page_rows: int | None) -> None:
    if "ordered_driver" in sys.modules and "url" in settings:
        # The copied driver has no settings.
        patch("ordered_driver.locks", Tenure(str(settings.pop("url")))).start()
    for name, value in settings.items():
        cfg.CONF.set_override(name, value, "tenure")
    if not has_tenure:
        patch("tenure._oslo.Tenure", return_value=NoTenure()).start()
    if page_rows:
        for module in (_database, _resources):
            patch.object(module, "PAGE_ROWS", page_rows).start()
    patch.object(_resources, "begin", report_wait).start()
    for kind in (resources.NETWORK, resources.PORT):
        for event in (events.AFTER_CREATE, events.AFTER_UPDATE, events.PRECOMMIT_DELETE):
            registry.subscribe(report_event, kind, event)


def report_event(kind: str, event: str, *_: object, **__: object) -> None:
    """Lets a test delay a request outside the mechanism driver."""
    call(PORT, "reach", f"{event} {kind}")


def report_wait(*arguments: Any, begin: Any = _resources.begin) -> Any:
    """A resource has no queue that would show a waiting request."""
    *_, wait = arguments
    call(PORT, "reach", "wait" if wait else "begin")
    return begin(*arguments)


def request(method: str, path: str, body: object = None) -> tuple[int, Any]:
    content = {"json": body, "content_type": "application/json"} if body else {}
    response = Request.blank(f"/v2.0/{path}", method=method, **content).get_response(application)
    return response.status_int, response.json if response.body else None


def repair() -> None:
    """One round of the driver's periodic worker."""
    [worker] = directory.get_plugin().mechanism_manager.get_workers()
    worker._check_func()


def logged_repair() -> str:
    """One round, and what it has logged."""
    handler = logging.handlers.BufferingHandler(sys.maxsize)
    with patch.object(logging.getLogger("tenure"), "handlers", [handler]):
        repair()
    return "".join(f"{record.levelname} {record.getMessage()}\n" for record in handler.buffer)


def add_agent(host: str, physical_network: str) -> None:
    agent = {"agent_type": "Open vSwitch agent", "binary": "agent", "topic": "N/A", "host": host}
    settings = {"bridge_mappings": {physical_network: "br0"}}
    directory.get_plugin().create_or_update_agent(get_admin_context(), {**agent, "configurations": settings})


def hosts_for_dhcp(network: str, hosts: list[str]) -> list[str]:
    return sorted(directory.get_plugin().filter_hosts_with_network_access(get_admin_context(), network, hosts))


def report_ports(host: str, up: list[str], down: list[str]) -> Any:
    """The call of an Open vSwitch agent."""
    plugin = directory.get_plugin()
    callbacks = sys.modules["neutron.plugins.ml2.rpc"].RpcCallbacks(plugin.notifier, plugin.type_manager)
    return callbacks.update_device_list(get_admin_context(), host=host, devices_up=up, devices_down=down)


def measure_repair() -> tuple[float, float, float]:
    """Its elapsed seconds, its processor seconds, and the megabytes by which the peak of resident memory rises."""
    before = time.monotonic(), time.process_time(), peak_megabytes()
    repair()
    return time.monotonic() - before[0], time.process_time() - before[1], peak_megabytes() - before[2]


def peak_megabytes() -> float:
    [kibibytes] = re.findall(r"VmHWM:\s*(\d+)", Path("/proc/self/status").read_text())
    return int(kibibytes) * 1024 / 1e6


db.get_context_manager().dispose_pool()
fork_workers(initialize, request, repair, logged_repair, add_agent, hosts_for_dhcp, report_ports, measure_repair)
