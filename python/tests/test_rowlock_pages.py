"""The example of the page about row locks runs as printed, with nothing prepared but what the page says."""

import contextlib
from typing import Any

from harness.databases import Postgres
from test_manual import examples
from test_rowlock import Heat


def test_row_is_locked_as_printed(cleanup: contextlib.ExitStack) -> None:
    heat = Heat(Postgres(cleanup, "--fsync=off"))
    heat.change("INSERT INTO resource (id) VALUES (42)")
    seen = []
    names: dict[str, Any] = {"create_server": lambda token: seen.append((heat.row()[0], token))}
    exec(examples("program/rowlocks.md")["Python"].replace("postgres://heat:secret@db/heat", heat.url), names)
    names["row_locks"].close()
    assert seen == [("IN_PROGRESS", 1)]
    assert heat.row() == ("COMPLETE", None, 2)
