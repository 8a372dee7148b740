"""Redis clients and native clients that contend for the same locks, and the check of what they have seen.

All run in this process, so their times can be compared. A client believes that it holds a lock from the reply that
grants it until it sends the release, or until the TTL has passed since it sent the request.
"""

import asyncio
import contextlib
import itertools
import json
import random
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any

import lua
from harness import wire
from harness.cluster import AUTHORIZATION
from harness.waiting import log
from resp import CLOSED, OK, AnyError, Client, Command, evaluation
from servers import PASSWORD

LOCKS = ["a", "b"]
# Held from the start to the end, by the value `ANCHOR`.
ANCHOR = "anchor"
TTL_MILLISECONDS = 1500
# Seconds for which a client relies on a lock. The rest of the TTL allows for clocks with different rates.
VALIDITY = 0.99 * TTL_MILLISECONDS / 1000
# Seconds after which a client gives up on a node.
REPLY_TIMEOUT = 0.7
POLL_INTERVAL = 0.05
LOST_REPLY_PROBABILITY = 0.1
# What a client gets in place of a result.
NO_RESULT = (CLOSED, AnyError("LOADING", "Tenure"))


@dataclass
class Hold:
    lock: str
    client: str
    start: float
    end: float
    token: int | None = None


class Connection:
    """A Redis client that goes to a random node after a failure, and drops some replies as a network would."""

    def __init__(self, ports: Sequence[int], generator: random.Random) -> None:
        self._ports, self._generator = ports, generator
        self._client: Client | None = None

    async def call(self, command: Command) -> Any:
        """Returns `CLOSED` for each failure."""
        reply = CLOSED
        with contextlib.suppress(OSError):
            async with asyncio.timeout(REPLY_TIMEOUT):
                reply = await self._send(command)
        if reply in NO_RESULT or self._generator.random() < LOST_REPLY_PROBABILITY:
            self.close()
            return CLOSED
        return reply

    def close(self) -> None:
        if self._client:
            self._client.close()
        self._client = None

    async def _send(self, command: Command) -> Any:
        if self._client is None:
            self._client = await Client.open(self._generator.choice(self._ports))
            if (reply := await self._client.call("AUTH", PASSWORD)) != OK:
                assert reply in NO_RESULT
                return reply
        self._client.send(command)
        return await self._client.receive()


class Contention:
    def __init__(self, redis_ports: Sequence[int], http_ports: Sequence[int], generator: random.Random) -> None:
        self.holds: list[Hold] = []
        self.false_replies: list[str] = []
        """Replies that deny a lock to its holder, or call a new lock held."""
        self._redis_ports, self._http_ports, self._generator = redis_ports, http_ports, generator
        self._numbers = itertools.count()

    async def run(self) -> None:
        """Until it is cancelled."""
        async with asyncio.TaskGroup() as clients:
            for cycle in [self._try_once, self._repeat_and_read, self._repeat_and_reenter, self._use_http, self._probe]:
                for _ in range(2):
                    clients.create_task(self._repeat(cycle))

    def holds_by_client(self) -> Counter[str]:
        return Counter(hold.client for hold in self.holds)

    def violations(self) -> list[str]:
        found = list(self.false_replies)
        for lock in LOCKS:
            holds = sorted((hold for hold in self.holds if hold.lock == lock), key=lambda hold: hold.start)
            found += [f"two holders: {a}, {b}" for a, b in itertools.pairwise(holds) if b.start < a.end]
            tokens = [hold.token for hold in holds if hold.token is not None]
            found += [f"token does not rise: {lock}, {a}, {b}" for a, b in itertools.pairwise(tokens) if b <= a]
        return found

    async def _repeat(self, cycle: Callable[[Connection, str, str], Awaitable[None]]) -> None:
        task = asyncio.current_task()
        assert task
        with contextlib.closing(Connection(self._redis_ports, self._generator)) as connection:
            # In Python 3.11, `wait_for` can swallow a cancellation.
            while not task.cancelling():
                await cycle(connection, self._generator.choice(LOCKS), f"value-{next(self._numbers)}")
                await self._pause()

    async def _try_once(self, connection: Connection, lock: str, value: str) -> None:
        """As Redlock does: after a failure, it releases what it may have got."""
        sent_at = time.monotonic()
        reply = await connection.call(evaluation(lua.ACQUIRE, lock, value, TTL_MILLISECONDS))
        assert reply in (1, 0, CLOSED)
        if reply == 1:
            await self._hold(connection, self._begin(lock, "tries once", sent_at), value)
        elif reply == CLOSED:
            await connection.call(evaluation(lua.RELEASE, lock, value))

    async def _repeat_and_read(self, connection: Connection, lock: str, value: str) -> None:
        sent_at = time.monotonic()
        reply = await self._call_until_answered(connection, f"SET {lock} {value} NX PX {TTL_MILLISECONDS}")
        assert reply in (OK, None)
        if reply == OK or await self._call_until_answered(connection, f"GET {lock}") == value:
            await self._hold(connection, self._begin(lock, "reads its value", sent_at), value)

    async def _repeat_and_reenter(self, connection: Connection, lock: str, value: str) -> None:
        reply: object = CLOSED
        while reply == CLOSED:
            await self._pause()
            sent_at = time.monotonic()
            reply = await connection.call(evaluation(lua.ACQUIRE_OR_REENTER, lock, value, TTL_MILLISECONDS))
        assert reply in (1, 0)
        if reply:
            await self._hold(connection, self._begin(lock, "re-enters", sent_at), value)

    async def _use_http(self, _: Connection, lock: str, value: str) -> None:
        # It does not wait, because waiters go first and would starve the others.
        sent_at, request_id = time.monotonic(), f"request-{value}"
        body = {"ttl": TTL_MILLISECONDS / 1000, "request_id": request_id}
        status, grant = await self._post(f"/v1/locks/{lock}/acquire", body)
        if status == 200:
            hold = self._begin(lock, "native", sent_at)
            hold.token = grant["token"]
            await self._pause()
            hold.end = min(hold.end, time.monotonic())
        if status != 409:
            await self._post(f"/v1/locks/{lock}/release", {"request_id": request_id})

    async def _probe(self, connection: Connection, _: str, value: str) -> None:
        """Sends commands of which the result is certain."""
        probes: list[tuple[Command, object]] = [
            (f"SET {value} {value} NX PX {TTL_MILLISECONDS}", OK),
            (evaluation(lua.ACQUIRE, value, value, TTL_MILLISECONDS), 1),
            (f"GET {ANCHOR}", ANCHOR),
            (f"EXISTS {ANCHOR}", 1),
            (evaluation(lua.EXTEND, ANCHOR, ANCHOR, 7_200_000), 1),
            (f"EXPIRE {ANCHOR} 3600", 1),
        ]
        command, expected = self._generator.choice(probes)
        reply = await connection.call(command)
        if reply not in (expected, CLOSED):
            self.false_replies.append(f"false reply: {reply} to {command}")

    def _begin(self, lock: str, client: str, sent_at: float) -> Hold:
        hold = Hold(lock, client, time.monotonic(), sent_at + VALIDITY)
        if hold.start < hold.end:
            log("client", f"{client}: holds {lock}")
            self.holds.append(hold)
        return hold

    async def _hold(self, connection: Connection, hold: Hold, value: str) -> None:
        token = await connection.call(f"TENURE.TOKEN {hold.lock} {value}")
        if token != CLOSED and self._confirm(hold, token is not None, "TENURE.TOKEN"):
            hold.token = token
        for _ in range(self._generator.choice([0, 0, 1, 3])):
            await self._pause()
            sent_at = time.monotonic()
            reply = await connection.call(evaluation(lua.EXTEND, hold.lock, value, TTL_MILLISECONDS))
            if reply != CLOSED and self._confirm(hold, reply == 1, "an extension"):
                hold.end = sent_at + VALIDITY
        await self._pause()
        valid_until, hold.end = hold.end, min(hold.end, time.monotonic())
        reply = await connection.call(evaluation(lua.RELEASE, hold.lock, value))
        if reply == CLOSED:
            await self._call_until_answered(connection, f"DELIFEQ {hold.lock} {value}")
        elif reply != 1 and time.monotonic() < valid_until:
            self.false_replies.append(f"false reply: {reply} to the release of {hold}")

    def _confirm(self, hold: Hold, is_confirmed: bool, command: str) -> bool:
        """Returns whether the hold is still valid, and the server agrees."""
        is_valid = time.monotonic() < hold.end
        if is_valid and not is_confirmed:
            self.false_replies.append(f"false reply: {command} denies {hold}")
        return is_valid and is_confirmed

    async def _call_until_answered(self, connection: Connection, command: Command) -> Any:
        while (reply := await connection.call(command)) == CLOSED:
            await self._pause()
        return reply

    async def _post(self, path: str, body: object) -> tuple[int | None, Any]:
        request = wire.encode_request("POST", path, AUTHORIZATION, body)
        try:
            status, content = await wire.send(self._generator.choice(self._http_ports), request, REPLY_TIMEOUT)
        except wire.DISCONNECTED:
            return None, None
        return status, json.loads(content)

    async def _pause(self) -> None:
        # Real time: clients work, and poll, for random times, so that faults meet them in each state.
        await asyncio.sleep(self._generator.uniform(0, 2 * POLL_INTERVAL))
