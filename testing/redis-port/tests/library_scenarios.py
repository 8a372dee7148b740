"""What a lock library must do. The scenarios of a test share a server and four clients, but no locks."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence

from harness.cluster import Cluster
from harness.waiting import LIMIT, wait_until
from lock_libraries import Library, LibraryClient
from machine_stalls import repeat_after_stall

Clients = Sequence[LibraryClient]
Scenario = Callable[[Library, Clients], Awaitable[None]]

# Seconds. Laravel has no shorter one.
SHORT_TTL = 1
# Seconds. Servers and libraries count in whole milliseconds.
ROUNDING = 0.003
CONTENTION_ROUNDS = 20


def scenarios_of(library: Library) -> list[Scenario]:
    applies: dict[Scenario, bool] = {
        held_lock_excludes_others: True,
        example_holds_and_releases_its_lock: True,
        lock_expires_after_its_ttl: True,
        late_release_leaves_the_next_holder: library.compares_value,
        one_of_four_contenders_wins: True,
        extended_lock_outlasts_its_first_ttl: library.has_extension,
        lost_lock_is_not_extended: library.has_extension and library.compares_value,
        several_keys_are_acquired_together_or_not_at_all: library.has_several_keys,
        reentered_lock_is_held_until_its_last_release: library.is_reentrant,
        release_wakes_each_waiter_in_turn: library.subscribes,
        released_lock_stays_for_its_minimum_time: library.has_minimum_hold,
        renewed_locks_outlast_their_ttl: library.renewed_ttl > 0,
    }
    return [scenario for scenario in applies if applies[scenario]]


async def held_lock_excludes_others(_: Library, clients: Clients) -> None:
    holder, other, *_rest = clients
    assert await holder.acquire("exclusion")
    assert not await other.acquire("exclusion")
    assert await holder.release()
    assert await other.acquire("exclusion")


async def example_holds_and_releases_its_lock(_: Library, clients: Clients) -> None:
    holder, other, *_rest = clients

    async def trial() -> None:
        assert await holder.ask("example") == "working"
        outcome = [await other.acquire("example"), await holder.ask("continue")]
        is_acquired = outcome[0] or await other.acquire("example")
        assert is_acquired
        assert await other.release()
        assert outcome == [False, "done"]

    await repeat_after_stall(trial)


async def lock_expires_after_its_ttl(_: Library, clients: Clients) -> None:
    holder, other, *_rest = clients
    sent = time.monotonic()
    await _acquire_briefly(holder, "expiry")
    await wait_until("the lock expires", lambda: other.acquire("expiry"))
    assert time.monotonic() - sent > SHORT_TTL - ROUNDING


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


async def reentered_lock_is_held_until_its_last_release(_: Library, clients: Clients) -> None:
    holder, other, *_rest = clients
    for _entry in range(3):
        assert await holder.acquire("reentry")
    for _entry in range(3):
        assert not await other.acquire("reentry")
        assert await holder.release()
    assert await other.acquire("reentry")
    assert not await holder.release()


async def release_wakes_each_waiter_in_turn(_: Library, clients: Clients) -> None:
    """Without a message, a waiter tries again only after the limit of the tests."""
    holder, *others = clients
    assert await holder.acquire("wake-up")
    waiters = {asyncio.create_task(client.acquire_in_mode("wait", "wake-up")): client for client in others}
    while waiters:
        await _expect_waiting(waiters)
        assert await holder.release()
        [woken], _pending = await asyncio.wait(waiters, return_when=asyncio.FIRST_COMPLETED)
        assert woken.result()
        holder = waiters.pop(woken)


async def released_lock_stays_for_its_minimum_time(_: Library, clients: Clients) -> None:
    holder, other, *_rest = clients
    sent = time.monotonic()
    assert await holder.acquire_in_mode("at-least", "minimum", 2 * SHORT_TTL)
    assert await holder.release()
    await wait_until("the lock expires", lambda: other.acquire("minimum"))
    assert time.monotonic() - sent > 2 * SHORT_TTL - ROUNDING


async def renewed_locks_outlast_their_ttl(library: Library, clients: Clients) -> None:
    holder, other, witness, *_rest = clients
    names, ttl = ["renewed-1", "renewed-2"], library.renewed_ttl
    for name in names:
        assert await holder.acquire_in_mode("keep", name, ttl)
        assert not await other.acquire(name)
    assert await witness.acquire("renewed-witness", ttl=ttl)
    await wait_until("a younger lock with the same TTL expires", lambda: other.acquire("renewed-witness"), ttl + LIMIT)
    for name in names:
        assert not await other.acquire(name)
    assert await holder.release()
    assert await other.acquire(names[-1])


async def native_release_wakes_a_waiter(library: Library, clients: Clients, cluster: Cluster) -> None:
    grant = await cluster.acquire(library.path("native-wake-up"))
    waiter = asyncio.create_task(clients[0].acquire_in_mode("wait", "native-wake-up"))
    await _expect_waiting([waiter])
    await cluster.release(grant)
    assert await waiter


async def library_and_native_client_exclude_each_other(library: Library, clients: Clients, cluster: Cluster) -> None:
    client, name = clients[0], library.path("native")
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
    await cluster.break_lock(library.path("broken"))
    await wait_until("the lock is available", lambda: successor.acquire("broken"))
    if library.has_extension:
        assert not await holder.extend()
    await _release_lost_lock(library, holder)
    assert not await other.acquire("broken")


async def _expect_waiting(waiters: Iterable[asyncio.Task[bool]]) -> None:
    # Real time: no library reports that it has begun to wait.
    ended, _ = await asyncio.wait(waiters, timeout=0.5)
    assert not ended


async def _acquire_briefly(client: LibraryClient, name: str) -> None:
    # Some libraries give up a lock whose acquire took longer than its TTL.
    await wait_until(f"{name} is granted", lambda: client.acquire(name, ttl=SHORT_TTL))


async def _release_lost_lock(library: Library, client: LibraryClient) -> None:
    is_reported = not await client.release()
    assert is_reported == library.reports_late_release
