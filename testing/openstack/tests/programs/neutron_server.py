"""Neutron's API in workers that are forked after it has loaded its drivers."""

import os
from typing import Any

from neutron.wsgi.api import application
from neutron_lib.callbacks import events, registry, resources
from neutron_lib.db import api as db
from webob import Request

from calls import call, fork_workers


def report_commit(kind: str, *_: object, **__: object) -> None:
    """Lets a test delay a request between its transaction and the mechanism driver."""
    call(int(os.environ["CONTROLLER_PORT"]), "reach", f"commit {kind}")


def initialize() -> None:
    for kind in (resources.NETWORK, resources.PORT):
        for event in (events.AFTER_CREATE, events.AFTER_UPDATE):
            registry.subscribe(report_commit, kind, event)


def request(method: str, path: str, body: object = None) -> tuple[int, Any]:
    content = {"json": body, "content_type": "application/json"} if body else {}
    response = Request.blank(f"/v2.0/{path}", method=method, **content).get_response(application)
    return response.status_int, response.json if response.body else None


db.get_context_manager().dispose_pool()
fork_workers(initialize, request)
