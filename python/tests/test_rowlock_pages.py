"""Examples of the pages about row locks and OpenStack run as printed, with nothing prepared but what the page says."""

import contextlib
import re
from typing import Any

from databases import Postgres
from test_manual import PAGES, examples
from test_rowlock import Heat

import tenure


def test_row_is_locked_as_printed() -> None:
    with contextlib.ExitStack() as stack:
        server = Postgres()
        stack.callback(server.stop)
        heat = Heat(server)
        heat.change("INSERT INTO resource (id) VALUES (42)")
        seen = []
        names: dict[str, Any] = {"create_server": lambda token: seen.append((heat.row()[0], token))}
        exec(examples("rowlocks.md")["Python"].replace("postgres://heat:secret@db/heat", heat.url), names)
        names["row_locks"].close()
        assert seen == [("IN_PROGRESS", 1)]
        assert heat.row() == ("COMPLETE", None, 2)


def test_revision_numbers_work_on_an_empty_table(locks: tenure.Tenure) -> None:
    found = re.search(r"### Revision numbers.*?```python\n(.*?)```", (PAGES / "from-openstack.md").read_text(), re.S)
    assert found
    exec(found[1], {"tenure": tenure, "locks": locks})
    port = locks.table("port").get("p1")
    assert port
    assert port.value == {"name": "web"}
