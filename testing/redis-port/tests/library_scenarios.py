"""What a lock library must do. The scenarios of a test share a server and four clients, but no locks."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence

from cluster import Cluster
from lock_libraries import Library, LibraryClient
from waiting import wait_until

Clients = Sequence[LibraryClient]

# Seconds. Laravel has no shorter one.
SHORT_TTL = 1
CONTENTION_ROUNDS = 20


def scenarios_of(library: Library) -> list[Callable[[Library, Clients], Awaitable[None]]]:
    extension = [extended_lock_outlasts_its_first_ttl, lost_lock_is_not_extended]
    return [
        held_lock_excludes_others,
        lock_expires_after_its_ttl,
        late_release_leaves_the_next_holder,
        one_of_four_contenders_wins,
        *(extension if library.has_extension else []),
        *([several_keys_are_acquired_together_or_not_at_all] if library.has_several_keys else []),
    ]


async def held_lock_excludes_others(_: Library, clients: Clients) -> None:
    holder, other, *_rest = clients
    assert await holder.acquire("exclusion")
    assert not await other.acquire("exclusion")
    assert await holder.release()
    assert await other.acquire("exclusion")


async def lock_expires_after_its_ttl(_: Library, clients: Clients) -> None:
    holder, other, *_rest = clients
    sent = time.monotonic()
    await _acquire_briefly(holder, "expiry")
    await wait_until("the lock expires", lambda: other.acquire("expiry"))
    # Servers count in whole milliseconds.
    assert time.monotonic() - sent > SHORT_TTL - 0.002


async def late_release_leaves_the_next_holder(library: Library, clients: Clients) -> None:
    late, successor, other, *_rest = clients
    await _acquire_briefly(late, "late-release")
    await wait_until("the lock expires", lambda: successor.acquire("late-release"))
    await _release_lost_lock(library, late)
    assert not await other.acquire("late-release")
    assert await successor.release()


async def one_of_four_contenders_wins(_: Library, clients: Clients) -> None:
    for _round in range(CONTENTION_ROUNDS):
        outcomes = await asyncio.gather(*(client.acquire("contention") for client in clients))
        assert outcomes.count(True) == 1
        assert await clients[outcomes.index(True)].release()


async def extended_lock_outlasts_its_first_ttl(_: Library, clients: Clients) -> None:
    holder, other, witness, *_rest = clients

    async def is_extended_in_time() -> bool:
        await _acquire_briefly(holder, "extension")
        if await holder.extend():
            return True
        await holder.release()
        return False

    async def has_younger_lock_expired() -> bool:
        has_expired = await other.acquire("extension-witness")
        assert not await other.acquire("extension")
        return has_expired

    await wait_until("the lock is extended", is_extended_in_time)
    # Over a database, the TTL of a lock can count from the first attempt of another client.
    assert not await other.acquire("extension")
    await _acquire_briefly(witness, "extension-witness")
    await wait_until("a younger lock with the same TTL expires", has_younger_lock_expired)
    assert await holder.release()


async def lost_lock_is_not_extended(_: Library, clients: Clients) -> None:
    late, successor, other, *_rest = clients
    await _acquire_briefly(late, "late-extension")
    await wait_until("the lock expires", lambda: successor.acquire("late-extension"))
    assert not await late.extend()
    assert await successor.release()
    assert not await late.extend()
    assert await other.acquire("late-extension")


async def several_keys_are_acquired_together_or_not_at_all(_: Library, clients: Clients) -> None:
    holder, loser, other, *_rest = clients
    assert await holder.acquire("left", "middle")
    assert not await loser.acquire("right", "middle")
    assert await other.acquire("right")
    assert await other.release()
    assert await holder.extend()
    assert not await other.acquire("left")
    assert await holder.release()
    assert await loser.acquire("left", "middle", "right")


async def library_and_native_client_exclude_each_other(library: Library, clients: Clients, cluster: Cluster) -> None:
    client, name = clients[0], f"{library.prefix}native"
    grant = await cluster.acquire(name)
    assert not await client.acquire("native")
    await cluster.release(grant)
    assert await client.acquire("native")
    waiter = asyncio.create_task(cluster.acquire(name))
    await cluster.wait_for_queue(name, 1)
    [token] = await cluster.tokens(name)
    assert await client.release()
    assert grant["token"] < token < (await waiter)["token"]
    assert not await client.acquire("native")


async def broken_lock_is_lost(library: Library, clients: Clients, cluster: Cluster) -> None:
    holder, successor, other, *_rest = clients
    assert await holder.acquire("broken")
    await cluster.break_lock(f"{library.prefix}broken")
    await wait_until("the lock is available", lambda: successor.acquire("broken"))
    if library.has_extension:
        assert not await holder.extend()
    await _release_lost_lock(library, holder)
    assert not await other.acquire("broken")


async def _acquire_briefly(client: LibraryClient, name: str) -> None:
    # Some libraries give up a lock whose acquire took longer than its TTL.
    await wait_until(f"{name} is granted", lambda: client.acquire(name, ttl=SHORT_TTL))


async def _release_lost_lock(library: Library, client: LibraryClient) -> None:
    is_reported = not await client.release()
    assert is_reported == library.reports_late_release
