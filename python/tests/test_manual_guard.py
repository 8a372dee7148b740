"""The manual's calls of the SQL guard."""

import re
import subprocess
from contextlib import ExitStack

import psycopg
import pytest
from conftest import KEY, PROGRAM, Server
from harness.databases import Postgres
from test_manual import PAGES

import tenure


def test_late_write_is_rejected_despite_a_prefix_and_autocommit(server: Server, cleanup: ExitStack) -> None:
    check, write = re.findall(r"`(db\.execute\(.*?)`", (PAGES / "program/python.md").read_text())
    url = Postgres(cleanup, "--fsync=off").url
    subprocess.run([PROGRAM, "guard", "sql", "--url", url, "--install"], capture_output=True, check=True)
    db = cleanup.enter_context(psycopg.connect(url, autocommit=True))
    db.execute("CREATE TABLE invoice AS SELECT 42 AS id, 980 AS total")

    with tenure.Tenure(f"{server.url}?prefix=guarded/", api_key=KEY) as locks, locks.lock("42") as late:
        exec(check, {"db": db, "grant": late})
    with tenure.Tenure(server.url, api_key=KEY) as locks, locks.lock("guarded/42") as grant:
        exec(check, {"db": db, "grant": grant})
        for call in (check, write):
            with pytest.raises(psycopg.Error) as caught:
                exec(call, {"db": db, "grant": late, "total": 990})
            assert caught.value.sqlstate == "TN412"
        exec(write, {"db": db, "grant": grant, "total": 995})
    assert db.execute("SELECT total FROM invoice").fetchall() == [(995,)]
