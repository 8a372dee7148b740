"""Heat's engine in forked workers. Each has its own message bus, so it gets no response to an RPC to another worker."""

from oslo_service import backend

backend.init_backend(backend.BackendType.THREADING)

import threading
import uuid
from collections.abc import Callable
from typing import Any

import steps
from heat.common import context, messaging
from heat.db import api as db
from heat.engine import check_resource, resources, service, stack_lock
from heat.engine.resources.openstack.heat.none_resource import NoneResource
from heat.objects.resource import Resource
from heat.rpc import api, listener_client
from oslo_config import cfg

from calls import fork_workers

engines: list[Any] = []


def initialize(file: str) -> None:
    cfg.CONF(args=["--config-file", file], project="heat")
    messaging.setup()
    engines.append(service.EngineService("host", api.ENGINE_TOPIC))
    paused = type("Paused", (NoneResource,), {"handle_create": lambda _: steps.pause()})
    resources.global_env().register_class("Test::Paused", paused)
    engines[0].start()


def request() -> Any:
    return context.RequestContext(username="user", password="secret", project_id="project", is_admin=True)


def create_stack(kind: str) -> str:
    """Begins to create a stack with one resource."""
    template = {"heat_template_version": "2021-04-16", "resources": {"web": {"type": kind}}}
    return str(engines[0].create_stack(request(), f"stack-{uuid.uuid4()}", template, {}, {}, {})["stack_id"])


def delete_stack(stack_id: str) -> None:
    """Begins to delete a stack."""
    engines[0].delete_stack(request(), engines[0].identify_stack(request(), stack_id))


def resource_update(resource_id: int, values: dict[str, Any], atomic_key: int) -> bool:
    return bool(db.resource_update(request(), resource_id, values, atomic_key))


def update_metadata(resource_id: int) -> None:
    Resource.get_obj(request(), resource_id).update_metadata({"signal": "received"})


def needs_retry(resource_id: int) -> bool:
    """What another engine does after it could not lock a resource."""
    check = check_resource.CheckResource("another-engine", None, None, None, None)
    # The resource has only weak references to the others.
    resource, *_stack = check_resource.load_resource(request(), resource_id, {}, None, False)
    return bool(check._stale_resource_needs_retry(request(), resource, None))


def pause_after_each_life_check() -> None:
    def with_pause(is_alive: Callable[..., bool]) -> Callable[..., bool]:
        def ask_and_pause(*arguments: object) -> bool:
            response = is_alive(*arguments)
            steps.pause()
            return response

        return ask_and_pause

    listener_client.EngineListenerClient.is_alive = with_pause(listener_client.EngineListenerClient.is_alive)


def become_busy() -> None:
    """From now on, the RPC that asks whether it is alive gets no response in time."""
    engines[0].listener.listening = lambda _: threading.Event().wait()
    limit_rpc()


def limit_rpc() -> None:
    """Shortens the wait for a response that will not come."""
    cfg.CONF.set_override("engine_life_check_timeout", 1)


def lock_stack(stack_id: str, engine_id: str) -> None:
    stack_lock.StackLock(request(), stack_id, engine_id).acquire()


def engine_id() -> str:
    return str(engines[0].engine_id)


fork_workers(
    initialize,
    create_stack,
    delete_stack,
    resource_update,
    update_metadata,
    needs_retry,
    pause_after_each_life_check,
    become_busy,
    limit_rpc,
    lock_stack,
    engine_id,
)
