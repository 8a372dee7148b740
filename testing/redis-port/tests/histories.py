"""Concurrent clients that send random commands, and record them for `linearizability/redis_group.go`."""

import asyncio
import contextlib
import random
import time
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import asdict, dataclass, field
from typing import Any

import lua
from harness.waiting import wait_until
from resp import CLOSED, NOT_EXECUTED, OK, Client, Command, Error, Status, evaluation
from servers import PASSWORD

KEYS = [0, 1, 2]
# Each client of a group always uses one of these. Two have the same, as the threads of one program can.
VALUES = ["ann", "ann", "bob", "cy"]
# Times are seconds, but microseconds in a history.
MICROSECONDS = 1_000_000
SHORT_TTLS, LONG_TTLS = [0.1, 0.2, 0.5, 1.5], [3600.0, 7200.0]
REPLY_TIMEOUT, PAUSE_MAX = 0.4, 0.04
# After so many writes without a reply, the clients of a group only read. More could explain any reply.
UNKNOWN_WRITES_MAX = 8

EXTEND_OWN = """
local extended = 0
for _, key in ipairs(KEYS) do
  if redis.call('get', key) == ARGV[1] then extended = extended + redis.call('pexpire', key, ARGV[2]) end
end
return extended
"""
UNLESS_HOLDING = "for _, key in ipairs(KEYS) do if redis.call('get', key) == ARGV[1] then return 0 end end"
ACQUIRE_FIRST_ALONE = """
return redis.call('exists', unpack(KEYS)) == 0 and redis.call('set', KEYS[1], ARGV[1], 'px', ARGV[2])
"""
# The server executes this form without Lua.
USUAL_RELEASE = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end"
SCRIPTS = {
    "acquire all": lua.ACQUIRE,
    "extend all": lua.EXTEND,
    "release all": lua.RELEASE,
    "extend own": EXTEND_OWN,
    "release own": lua.RELEASE_REMAINING,
    "acquire any": lua.ACQUIRE_ANY,
    "acquire any once": UNLESS_HOLDING + lua.ACQUIRE_ANY,
    "acquire first alone": ACQUIRE_FIRST_ALONE,
}
READS = ["GET", "MGET", "EXISTS", "TENURE.TOKEN"]
# A name that is repeated is drawn more often.
ON_ONE_KEY = ["GET", "SET XX", "SET GET", "PEXPIRE", "DEL", "extend own", "release own", *["SET NX", "release all"] * 2]
ON_SEVERAL_KEYS = ["EXISTS", "MSETNX", *["MGET", "DEL"] * 2, *SCRIPTS]


def microseconds() -> int:
    return time.monotonic_ns() // 1000


@dataclass(frozen=True)
class Route:
    """A way to a node."""

    node: int
    port: int
    is_faulty: Callable[[], bool] = lambda: False


@dataclass
class Operation:
    """A command or script of `linearizability/redis_commands.go`."""

    name: str
    keys: list[int]
    value: str = ""
    ttl: int = 0

    def command(self, group: str) -> Command:
        names, milliseconds = [f"{group}:{key}" for key in self.keys], self.ttl // 1000
        keys = " ".join(names)
        if self.name == "release all" and len(names) == 1:
            return evaluation(USUAL_RELEASE, keys, self.value)
        if self.name in SCRIPTS:
            return evaluation(SCRIPTS[self.name], keys, self.value, milliseconds)
        verb, _, option = self.name.partition(" ")
        arguments = {
            "SET": f"{keys} {self.value} {option} PX {milliseconds}",
            "MSETNX": " ".join(f"{name} {self.value}" for name in names),
            "PEXPIRE": f"{keys} {milliseconds}",
            "TENURE.TOKEN": f"{keys} {self.value}",
        }
        return f"{verb} {arguments.get(verb, keys)}"


@dataclass
class Call:
    client: int
    node: int
    operations: list[Operation]
    sent: int
    ended: int
    reply: Any
    fence: int = 0
    """Without a reply, it must not change a grant that was requested after this time."""

    @property
    def has_failed(self) -> bool:
        return self.reply in (CLOSED, NOT_EXECUTED)

    @property
    def is_unknown_write(self) -> bool:
        return self.reply == CLOSED and any(operation.name not in READS for operation in self.operations)

    @property
    def can_end_by_expiry(self) -> bool:
        """A write gets no reply if one of several keys expires meanwhile, or if it takes about as long as its TTL."""
        has_several_keys = len({key for operation in self.operations for key in operation.keys}) > 1
        return self.is_unknown_write and (has_several_keys or self.ended - self.sent > 0.8 * self.operations[0].ttl)

    def line(self, group: str, grace: float) -> dict[str, object]:
        commands = [asdict(operation) for operation in self.operations]
        operation = {"Redis": {"group": group, "commands": commands, "grace": round(grace * MICROSECONDS)}}
        head = {"client": self.client, "node": self.node, "sent": self.sent, "ended": self.ended}
        return {**head, "operation": operation, "answer": self._answer()}

    def _answer(self) -> object:
        if self.has_failed:
            return {"Unknown": {"fence": self.fence}} if self.reply == CLOSED else "Unavailable"
        if self.operations[0].name == "TENURE.TOKEN" and self.reply:
            return {"Replied": {"replies": ["OK"], "token": self.reply}}
        return {"Replied": {"replies": list(map(as_text, self.reply if len(self.operations) > 1 else [self.reply]))}}


def as_text(reply: object) -> str:
    if isinstance(reply, list):
        return ",".join(map(as_text, reply))
    if isinstance(reply, Status):
        return reply.text
    return "" if reply is None else str(reply)


@dataclass
class Group:
    """Keys that commands use together."""

    name: str
    is_expiring: bool
    routes: Sequence[Route]
    combines_keys: bool
    """Otherwise each command has one key."""
    calls: list[Call] = field(default_factory=list)
    unknown_writes: int = 0


@dataclass
class Recording:
    """Clients on new keys, which choose a route for each call."""

    routes: Sequence[Route]
    generator: random.Random
    has_transactions: bool
    """Otherwise two groups use one node each, and two use one key in each command."""
    has_tokens: bool = True
    groups: list[Group] = field(default_factory=list)
    workers: list["Worker"] = field(default_factory=list)
    is_stopping: bool = False

    @contextlib.asynccontextmanager
    async def running(self, name: str) -> AsyncIterator[None]:
        uses = [(self.routes, self.has_transactions)] * 4
        if not self.has_transactions:
            nodes = self.generator.sample(sorted({route.node for route in self.routes}), 2)
            uses[:2] = [([route for route in self.routes if route.node == node], True) for node in nodes]
        self.groups = [Group(f"{name}-{number}", number % 2 == 1, *use) for number, use in enumerate(uses)]
        self.workers = [Worker(self, group, number) for group in self.groups for number in range(len(VALUES))]
        async with asyncio.TaskGroup() as tasks:
            for worker in self.workers:
                tasks.create_task(worker.run())
            yield
            self.is_stopping = True

    async def work(self, seconds: float) -> None:
        """For so long, and then until each client has got another reply."""
        # Real time: a fixed number of calls would take minutes on a busy machine.
        await asyncio.sleep(seconds)
        counts = {worker: worker.replies for worker in self.workers}
        await wait_until("each client gets a reply", lambda: all(it.replies > count for it, count in counts.items()))


class Worker:
    """One client. At a node with a fault it mostly gives up, and then prefers others while the fault lasts."""

    def __init__(self, recording: Recording, group: Group, number: int) -> None:
        self.replies = 0
        self._recording, self._group, self._number = recording, group, number
        self._generator = random.Random(recording.generator.random())
        self._connections: dict[Route, Client] = {}
        self._failed_nodes: set[int] = set()

    async def run(self) -> None:
        try:
            while not self._recording.is_stopping:
                # Real time: clients work for random times, so that faults and expiries meet them in each state.
                await asyncio.sleep(self._generator.uniform(0, PAUSE_MAX))
                operations = self._draw()
                reply = await self._call(operations)
                if self._recording.has_tokens and reply and operations[0].name.startswith(("SET", "MSET", "acquire")):
                    await self._call([self._operation("TENURE.TOKEN", operations[0].keys[:1])])
            if self._group.is_expiring:
                await wait_until(f"the keys of {self._group.name} expire", self._are_all_missing)
        finally:
            for connection in self._connections.values():
                connection.close()

    async def _are_all_missing(self) -> bool:
        return [await self._call([Operation("EXISTS", [key])]) for key in KEYS] == [0] * len(KEYS)

    def _draw(self) -> list[Operation]:
        choice, kind = self._generator.choice, self._generator.random()
        keys = self._generator.sample(KEYS, self._generator.randint(2, len(KEYS)) if self._group.combines_keys else 1)
        if self._group.unknown_writes >= UNKNOWN_WRITES_MAX:
            return [Operation("MGET", keys)]
        if kind < 0.4 or len(keys) == 1:
            return [self._operation(choice(ON_ONE_KEY), keys[:1])]
        if kind < 0.55:
            return [self._operation(choice(ON_ONE_KEY), [key]) for key in keys]
        operation = self._operation(choice(ON_SEVERAL_KEYS), keys)
        if operation.name == "MSETNX" and self._group.is_expiring:
            return [operation, *(self._operation("PEXPIRE", [key]) for key in keys)]
        return [operation]

    def _operation(self, name: str, keys: list[int]) -> Operation:
        ttl = self._generator.choice(SHORT_TTLS if self._group.is_expiring else LONG_TTLS)
        # On a busy machine, most keys would otherwise expire before their reply.
        latency = min(((call.ended - call.sent) / MICROSECONDS for call in self._group.calls[-4:]), default=0)
        return Operation(name, keys, VALUES[self._number], round((ttl + min(latency, 2)) * 1000) * 1000)

    async def _call(self, operations: list[Operation]) -> Any:
        routes = [it for it in self._group.routes if not (it.is_faulty() and it.node in self._failed_nodes)]
        route = self._generator.choice(routes or self._group.routes)
        if not await self._connect(route):
            return None
        commands = [operation.command(self._group.name) for operation in operations]
        sent = microseconds()
        reply = await self._send(route, ["MULTI", *commands, "EXEC"] if len(commands) > 1 else commands)
        call = Call(self._number, route.node, operations, sent, microseconds(), reply)
        assert call.has_failed or not isinstance(reply, Error), call
        self._group.calls.append(call)
        self._group.unknown_writes += call.is_unknown_write
        self.replies += not call.has_failed
        return None if call.has_failed else reply

    async def _connect(self, route: Route) -> bool:
        if route in self._connections:
            # A call on a connection that a fault has ended would be one more without a reply.
            if not (self._failed_nodes and self._connections[route].reader.at_eof()):
                return True
            self._connections[route].close()
        self._connections[route] = await Client.open(route.port)
        return bool(await self._send(route, [("AUTH", PASSWORD)]) == OK)

    async def _send(self, route: Route, commands: list[Command]) -> Any:
        """Returns the last reply."""
        connection, is_patient = self._connections[route], self._generator.random() < 0.25
        receiving = asyncio.create_task(connection.pipeline(*commands))
        while not receiving.done():
            await asyncio.wait([receiving], timeout=REPLY_TIMEOUT)
            # Without a fault it waits on, or it would get no reply on a busy machine.
            if not receiving.done() and route.is_faulty() and not is_patient:
                connection.close()
        replies = await receiving
        reply = NOT_EXECUTED if NOT_EXECUTED in replies else replies[-1]
        if connection.writer.is_closing() or reply in (CLOSED, NOT_EXECUTED):
            self._connections.pop(route).close()
            if route.is_faulty():
                self._failed_nodes.add(route.node)
            with contextlib.suppress(OSError):
                await connection.writer.wait_closed()
        return reply
