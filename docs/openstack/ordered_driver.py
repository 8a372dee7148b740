import contextlib
import logging

import controller                                                       # your client: put and delete
import tenure
from neutron.db.models_v2 import Network
from neutron.worker import PeriodicWorker
from neutron_lib.context import get_admin_context
from neutron_lib.db.api import CONTEXT_WRITER
from neutron_lib.plugins import directory
from neutron_lib.plugins.ml2.api import MechanismDriver

locks = tenure.Tenure()
WAIT = 60

class Driver(MechanismDriver):
    def initialize(self):
        pass

    def get_workers(self):
        return [PeriodicWorker(repair, interval=10, initial_delay=0)]

    def create_network_precommit(self, context):
        set_status(context.plugin_context, context.current["id"], "BUILD")

    def send_network(self, context):
        send("network", context.current["id"])

    def send_port(self, context):
        send("port", context.current["id"])

    create_network_postcommit = update_network_postcommit = delete_network_postcommit = send_network
    create_port_postcommit = update_port_postcommit = delete_port_postcommit = send_port

def send(kind, id):
    """Makes the controller's object equal to Neutron's."""
    resources = locks.resources(kind)
    try:
        with begin(resources, id) as operation:                         # then ACTIVE, or ERROR with the reason
            if current := read(kind, id):
                put(kind, current, operation.token)
                return
        with resources.delete(id, wait=WAIT) as operation:
            controller.delete(kind, id, token=operation.token)
    except tenure.RequestError as error:
        if error.code not in ("absent", "wrong_state"):                 # another process deletes it
            raise

def begin(resources, id):
    try:
        return resources.create(id, None)
    except (tenure.ConflictError, tenure.LockHeldError):
        return resources.update(id, None, wait=WAIT)

def read(kind, id):
    found = getattr(directory.get_plugin(), f"get_{kind}s")(get_admin_context(), filters={"id": [id]})
    return found[0] if found else None

def put(kind, current, token):
    if kind == "port":
        network = locks.resources("network").get(current["network_id"])
        if network is None or network.status != "ACTIVE":
            send("network", current["network_id"])
    controller.put(kind, current, token=token)
    if kind == "network":
        set_status(get_admin_context(), current["id"], "ACTIVE")

def set_status(context, network_id, status):
    with CONTEXT_WRITER.using(context):
        context.session.query(Network).filter_by(id=network_id).update({"status": status})

def repair():
    """Repeats the operations that have failed, and those of processes that have died."""
    for kind in ("network", "port"):
        resources = locks.resources(kind)
        with logged():
            for operation in resources.claim():
                operation.fail("its process has died")
            for resource in resources.list(status="ERROR"):
                with logged():
                    send(kind, resource.id)

@contextlib.contextmanager
def logged():
    try:
        yield
    except Exception:                                                   # it would end the periodic worker
        logging.getLogger(__name__).exception("not repaired")
