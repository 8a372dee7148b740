"""Reads Neutron's networks and ports, and writes the status of networks."""

import json
from collections.abc import Iterator
from typing import Any

from neutron.db.models_v2 import Network, Port
from neutron_lib.context import get_admin_context
from neutron_lib.db.api import CONTEXT_READER, CONTEXT_WRITER, retry_db_errors
from neutron_lib.db.standard_attr import StandardAttribute
from neutron_lib.plugins import directory

from tenure.neutron import Kind

PAGE_ROWS = 1000


def read(kind: Kind, id: str) -> dict[str, Any] | None:
    """The object as the API shows it to an administrator."""
    found = getattr(directory.get_plugin(), f"get_{kind}s")(get_admin_context(), filters={"id": [id]})
    # Extensions can add objects, such as addresses.
    return json.loads(json.dumps(found[0], default=str)) if found else None


def revisions(kind: Kind) -> Iterator[tuple[str, int | None]]:
    """All IDs in order, with their revision numbers; `None` for a network that waits to become `ACTIVE`."""
    # The plugin's own pages load whole objects, and fail if the last object of the previous page was deleted.
    model, after = Network if kind == "network" else Port, ""
    while True:
        with CONTEXT_READER.using(get_admin_context()) as session:
            # With a join, MariaDB can choose to sort the whole table for each page.
            number = session.query(StandardAttribute.revision_number).filter_by(id=model.standard_attr_id)
            query = session.query(model.id, model.status, number.scalar_subquery())
            page = query.filter(model.id > after).order_by(model.id).limit(PAGE_ROWS).all()
        for id, status, revision in page:
            yield id, None if kind == "network" and status in ("BUILD", "ERROR") else revision
        if len(page) < PAGE_ROWS:
            return
        after = page[-1].id


def deleting_networks() -> set[str]:
    with CONTEXT_READER.using(get_admin_context()) as session:
        return {network.id for network in session.query(Network.id).filter_by(status="DELETING")}


def change_status(network_id: str, old: list[str], new: str) -> None:
    """Replaces any of the old statuses, in a transaction of its own."""
    retry_db_errors(lambda: change_status_in(get_admin_context(), network_id, old, new))()


def change_status_in(context: Any, network_id: str, old: list[str], new: str) -> None:
    """Leaves the revision number as it is, so that the number in the response to a request stays valid."""
    with CONTEXT_WRITER.using(context) as session:
        network = session.query(Network).filter(Network.id == network_id, Network.status.in_(old))
        network.update({"status": new}, synchronize_session=False)
