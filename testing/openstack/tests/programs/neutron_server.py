"""Neutron's API in workers that are forked after it has loaded its drivers."""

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
    if wait:
        call(PORT, "reach", "wait")
    return begin(*arguments)


def request(method: str, path: str, body: object = None) -> tuple[int, Any]:
    content = {"json": body, "content_type": "application/json"} if body else {}
    response = Request.blank(f"/v2.0/{path}", method=method, **content).get_response(application)
    return response.status_int, response.json if response.body else None


def repair() -> None:
    """One round of the driver's periodic worker."""
    [worker] = directory.get_plugin().mechanism_manager.get_workers()
    worker._check_func()


def measure_repair() -> tuple[float, float, float]:
    """Its elapsed seconds, its processor seconds, and the megabytes by which the peak of resident memory rises."""
    before = time.monotonic(), time.process_time(), peak_megabytes()
    repair()
    return time.monotonic() - before[0], time.process_time() - before[1], peak_megabytes() - before[2]


def peak_megabytes() -> float:
    [kibibytes] = re.findall(r"VmHWM:\s*(\d+)", Path("/proc/self/status").read_text())
    return int(kibibytes) * 1024 / 1e6


db.get_context_manager().dispose_pool()
fork_workers(initialize, request, repair, measure_repair)
