"""Makes the storage of a single node lose writes, and reads what the node has counted."""

import contextlib
import re
import shutil
import sqlite3
from pathlib import Path

from harness import wire
from harness.cluster import AUTHORIZATION, SQLITE, Node
from harness.waiting import LIMIT, log, wait_until


def copy_data(node: Node) -> Path:
    """Returns a copy of the built-in storage, as a snapshot of the disk would have it."""
    node.silence()
    copy = shutil.copytree(_data_of(node), node.directory / "copy")
    node.recover()
    return Path(copy)


async def restore_data(node: Node, copy: Path) -> None:
    """Returns when the node serves again."""
    node.kill()
    shutil.rmtree(_data_of(node))
    copy.rename(_data_of(node))
    node.spawn()
    await wait_until("the node is ready", node.is_ready)


def delete_record(node: Node, name: str) -> None:
    """Deletes the record of a lock in SQLite. The node gets no event."""
    path = node.directory / SQLITE.removeprefix("sqlite:")
    with contextlib.closing(sqlite3.connect(path, timeout=LIMIT)) as database, database:
        deleted = database.execute("DELETE FROM tenure_kv WHERE key = ?", [f"locks/{name}".encode()]).rowcount
    if deleted != 1:
        raise RuntimeError(f"{name} has no record")
    log("suite", f"the record of {name} is deleted")


async def counted_kinds(node: Node) -> set[str]:
    """The kinds of lost writes that the node's metric has counted."""
    status, metrics = await wire.send(node.port, wire.encode_request("GET", "/metrics", AUTHORIZATION, None), LIMIT)
    if status != 200:
        raise RuntimeError(f"GET /metrics: {status}")
    return set(re.findall(r'^tenure_lost_writes_total\{kind="(\w+)"\} [1-9]', metrics.decode(), re.MULTILINE))


def _data_of(node: Node) -> Path:
    return node.directory / f"data-{node.port}"
