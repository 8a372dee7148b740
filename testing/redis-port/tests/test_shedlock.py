"""ShedLock's locks of 30 s, when the master fails while their extension is due."""

import asyncio
import time

import pytest

from harness.servers import ROOT
from harness.waiting import LIMIT
from installation import SOURCES
from library_failover import Fault, drained, find_master, killed, prepare_sentinels, silent, start_with_sentinels
from lock_libraries import Library
from servers import Servers, Storage

# Seconds. `KeepAliveLockProvider` accepts no less, and extends after half of it.
TTL = 30
NAMES = [f"job-{number}" for number in range(10)]


@pytest.mark.all_libraries
@pytest.mark.libraries(where=lambda library: library.name.startswith("shedlock"))
@pytest.mark.parametrize("storage", ["log", "postgres"])
@pytest.mark.parametrize("fault", [killed, drained, silent])
async def test_plain_and_retrying_locks_are_kept(
    servers: Servers, library: Library, storage: Storage, fault: Fault
) -> None:
    tenure = await prepare_sentinels(servers, storage)
    cluster = tenure.cluster
    await cluster.start()
    holder = await start_with_sentinels(servers, library, tenure, detects_silence=True)
    first_extension = time.monotonic() + TTL / 2
    for name in NAMES:
        assert await holder.acquire_in_mode("keep-retrying", name, TTL)
        # Real time: the extensions are due at different moments of the failover.
        await asyncio.sleep(0.3)
    sent = time.monotonic()
    assert await holder.acquire("plain", ttl=TTL)
    master = await find_master(servers, tenure)
    # Real time: the moment of the fault is the subject.
    await asyncio.sleep(first_extension - time.monotonic())
    await fault(master)

    async def find_lost() -> list[str]:
        return [name for name in NAMES if not await cluster.tokens(library.path(name))]

    # Over a database, a TTL can count from the first read by a server.
    assert await find_lost() == []
    await cluster.wait_until_free(library.path("plain"), TTL + LIMIT)
    assert time.monotonic() - sent > TTL
    assert await find_lost() == []


def test_manual_has_the_tested_class() -> None:
    source = (SOURCES / "java/RetryingLock.java").read_text()
    assert source[source.index("record ") :] in (ROOT / "docs/program/from-redis.md").read_text()
