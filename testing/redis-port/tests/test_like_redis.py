"""Random commands, scripts and transactions get the replies of redis-server, or one of the errors in `REJECTIONS`.

Redis does not get what Tenure has rejected, so a comparison of all keys shows that it has changed nothing. The only
other allowances are the differences that `docs/reference/redis-port.md` and its design page list. `SEED` and `STEPS`
choose another run. `test_linearizability.py` has concurrent clients.
"""

import itertools
import os
import random
import time
from typing import Any

import pytest

import lua
from resp import Client, Command, Error, connect, evaluation
from servers import Servers

STEPS = int(os.environ.get("STEPS", "400"))
# Seconds. TTLs are multiples of it, and times are rounded to it, so that the speed does not matter.
TTL_STEP = 100_000
BEGAN_AT = int(time.time())
KEYS, VALUES = ["a", "b", "c\x01", "g"], ["ann", "bob", "1"]
# Parts of the errors that Redis does not have. None is about the keys that a command uses together.
REJECTIONS = [
    "acquire a key with SET NX",
    "a hash or sorted set must name only one holder",
    "a sorted set needs a TTL",
    "a release must not depend on a TTL",
    "reads a TTL and changes the value",
    "acquires a lock must not PUBLISH",
    "cannot run this script",
    "has discarded the writes of this script",
]

DUMP = """
local found = {}
for database = 0, 1 do
  redis.call('select', database)
  for _, key in ipairs(KEYS) do
    local kind = redis.call('type', key).ok
    local read = ({hash = {'hgetall', key}, zset = {'zrevrange', key, 0, 0, 'withscores'}})[kind] or {'get', key}
    table.insert(found, {key, kind, redis.call(unpack(read)), redis.call('ttl', key)})
  end
end
return found
"""
INVALID = [
    *["GET", "GET a b", "SET a", "SETNX a", "MSETNX a b c", "DEL", "EXISTS", "MGET", "TTL", "EXPIRE a", "ECHO"],
    *["SET a v NX PX 0", "SET a v NX EX -1", "SET a v NX EX x", "SET a v NX EX 1.5", "SET a v NX EX", "SET a v NX XX"],
    *["SET a v NX EX 1 PX 1", "SET a v NX PX +5", "SET a v NX PX 05", "SET a v NX EX 9223372036854775807", "SET a v Q"],
    *["EXPIRE a x", "PEXPIRE a 1e3", "PEXPIRE a 9223372036854775808", "GETRANGE a x 1", "GETRANGE a 1", "PING a b"],
    *["EVAL x", "EVAL x y", "EVAL x -1", "EVAL x 2 a", f"EVALSHA {'0' * 40} 0", "SELECT", "SELECT 16", "SELECT x"],
]
EXPRESSIONS = [
    *["nil", "true", "false", "0", "-7", "3.99", "-3.99", "2^40", "7 / 2", "''", "'text'", "{}", "{1, nil, 2}"],
    *["{ok = 'FINE'}", "{err = 'BAD thing'}", "redis.status_reply('FINE')", "redis.error_reply('BAD thing')"],
    *["#KEYS", "#ARGV", "KEYS", "ARGV", "ARGV[9]", "tonumber(ARGV[1])", "tonumber('0x10')", "tostring(12)"],
    *["type(ARGV[1])", "string.sub(ARGV[1], -2)", "ARGV[1]:sub(1, 2)", "math.floor(-2.5)", "ARGV[1] .. 1"],
    *["redis.call('get', KEYS[1])", "type(redis.call('get', KEYS[1]))", "redis.call('mget', unpack(KEYS))"],
    *["redis.call('EXISTS', KEYS[1], KEYS[2])", "redis.call('getrange', KEYS[1], 0, 1)", "{unpack(KEYS, 2)}"],
    *["redis.call('ttl', KEYS[1]) > 0", "redis.call('pttl', KEYS[2]) == -1", "type(redis.pcall('get').err)"],
    *[
        "10 / 2 .. ''",
        "2^53 .. ''",
        "tostring(1e15)",
        "-7 % 3",
        "tostring(1 / 0)",
        "'10' + 1",
        "9007199254740993 .. ''",
    ],
    *["string.len(ARGV[1])", "math.max(1, '3')", "assert(ARGV[1])", "select('#', ...)", "_VERSION", "next({})"],
    *[
        "string.format('%d %5.1f %q', 3.7, 2, ARGV[1])",
        "ARGV[1]:upper():rep(2):reverse()",
        "ARGV[1].err",
        "table.unpack",
    ],
    *["{string.match('ann:12', '^(.-):(%d+)$')}", "{ARGV[1]:find('n', 1, true)}", "{ARGV[1]:gsub('n', '%0-')}"],
    *[
        "ARGV[1]:gmatch('%a')()",
        "table.concat(KEYS, ',')",
        "table.remove({1, 2})",
        "table.getn(KEYS)",
        "math.ceil(0.5)",
    ],
    *["(function(t) table.sort(t) table.insert(t, 2, 9) return t end)({3, 1, 2})", "redis.sha1hex(ARGV[1])"],
    *["redis.replicate_commands()", "redis.log(redis.LOG_DEBUG, 'text')", "redis.error_reply('word').err"],
    *[
        "redis.error_reply('-BAD thing').err",
        "redis.call('echo', 2.5)",
        "redis.call('echo', 2^40)",
        "#redis.call('time')",
    ],
]
UNSUPPORTED = [
    "{map = {a = 1}}",
    "{double = 1.5}",
    "{set = {a = true}}",
    "1e300",
    "0 / 0",
    "cjson.encode(1)",
    "pcall(error)",
]


class Drawing:
    """Draws steps: commands that Tenure executes or rejects as a whole."""

    def __init__(self, generator: random.Random, has_delex: bool) -> None:
        self.generator, self.has_delex = generator, has_delex
        self.offsets = itertools.cycle(range(TTL_STEP // 10, TTL_STEP * 4 // 10, 100))

    def step(self) -> list[Command]:
        kind = self.generator.random()
        if kind < 0.4:
            return [self.command(self.pick(*KEYS))]
        if kind < 0.55:
            return [self.library_script()]
        if kind < 0.7:
            return [self.script(self.pick(*KEYS))]
        if kind < 0.85:
            return self.transaction()
        if kind < 0.9:
            return [evaluation(f"return {self.expression(2)}", f"{self.pick(*KEYS)} g", self.pick(*VALUES))]
        pattern = self.pick("*", "?", "[a-c]*", "[^a]", "c?", "\\a", "*g")
        scan = f"SCAN 0 COUNT 999 MATCH {pattern} {self.pick('', 'TYPE hash', 'TYPE string')}"
        return [self.pick("SELECT 0", "SELECT 1", f"KEYS {pattern}", scan, "EXEC", "DISCARD", self.pick(*INVALID))]

    def pick(self, *choices: str) -> str:
        return self.generator.choice(choices)

    def seconds(self) -> int:
        return self.generator.randint(1, 5) * TTL_STEP

    def command(self, key: str) -> str:
        pick, value, seconds = self.pick, self.pick(*VALUES), self.seconds()
        end = BEGAN_AT + seconds
        expiry = pick("", f"EX {seconds}", f"px {seconds}000", f"EXAT {end}", f"PXAT {end}000", "KEEPTTL", "PERSIST")
        comparisons = [f"{option} {pick(*VALUES)}" for option in ["IFEQ", "IFNE"] if self.has_delex]
        options = [pick("", "NX", "nx", "XX", *comparisons), expiry, pick("", "", "", "GET", "GET", "XX")]
        self.generator.shuffle(options)
        # Between equal TTLs, the speed would decide. So `GT` and `LT` get one that no key can have.
        distinct = seconds + next(self.offsets)
        kinds = [
            [f"SET {key} {value} {' '.join(options)}"],
            [f"SETNX {key} {value}", f"GETSET {key} {value}", f"SETEX {key} {seconds} {value}", f"MSET {key} {value}"],
            [f"EXPIRE {key} {seconds} {pick('', 'NX', 'XX', 'NX GT')}", f"PEXPIREAT {key} {end}000", f"PERSIST {key}"],
            [f"PEXPIRE {key} {distinct}000 {pick('GT', 'LT', 'XX LT')}", f"GETEX {key} {expiry}", f"EXPIREAT {key} 1"],
            [
                f"{pick('DEL', 'UNLINK', 'GETDEL')} {key}",
                f"EXPIRE {key} 0",
                *(f"DELEX {key} {it}" for it in comparisons),
            ],
            [f"{pick('HSETNX', 'HSETNX', 'HSET', 'HMSET', 'HINCRBY')} {key} {value} {pick('1', '-1', 'x')}"],
            [
                f"{pick('HGET', 'HMGET', 'HEXISTS', 'HDEL')} {key} {value}",
                f"{pick('HLEN', 'HKEYS', 'HVALS', 'HGETALL')} {key}",
            ],
            [f"{pick('GET', 'STRLEN', 'TYPE', 'TTL', 'PTTL', 'EXPIRETIME', 'PEXPIRETIME')} {key}"],
            [
                self.command_on_others(),
                f"GETRANGE {key} {self.generator.randint(-5, 5)} {self.generator.randint(-1, 5)}",
            ],
        ]
        return pick(*self.generator.choice(kinds))

    def command_on_others(self) -> str:
        keys = " ".join(self.generator.choices(KEYS, k=self.generator.randint(1, 3)))
        if self.generator.random() < 0.4:
            pairs = " ".join(f"{key} {self.pick(*VALUES)}" for key in keys.split())
            return f"{self.pick('MSETNX', 'MSETNX', 'MSET')} {pairs}"
        return f"{self.pick('MGET', 'EXISTS', 'DEL')} {keys}"

    def commands(self, key: str) -> list[str]:
        """Most are on this key."""
        keys = [self.pick(key, self.pick(*KEYS)) for _ in range(self.generator.randint(1, 4))]
        return [
            self.command(it) if self.generator.random() < 0.9 else self.pick("PING", "GET", "PUBLISH c m")
            for it in keys
        ]

    def script(self, key: str) -> Command:
        """Its calls can depend on earlier results. It returns all results."""
        lines = ["local results, last = {}", self.pick("", "", "redis.pcall('select', 1)", "redis.call('select', 0)")]
        for command in self.commands(key):
            words = ", ".join(f"'{word}'" for word in command.split())
            call = f"last = redis.{self.pick('call', 'pcall', 'pcall')}({words}) table.insert(results, last)"
            lines.append(f"if {self.pick('true', 'true', 'not last', 'last ~= 0')} then {call} end")
        return evaluation(" ".join([*lines, "return results"]), " ".join(KEYS))

    def library_script(self) -> Command:
        key, several = self.pick(*KEYS), " ".join(self.generator.sample(KEYS, self.generator.randint(2, 3)))
        choices = [(script, keys) for script in [lua.ACQUIRE, lua.EXTEND, lua.RELEASE] for keys in [key, several]]
        choices += [(script, key) for script in [lua.ACQUIRE_OR_REENTER, lua.ENTER, lua.LEAVE, lua.ACQUIRE_SORTED_SET]]
        choices += [(script, several) for script in [lua.RELEASE_REMAINING, lua.ACQUIRE_ANY, lua.EXTEND_ENTERED]]
        return evaluation(*self.generator.choice(choices), self.pick(*VALUES), self.seconds() * 1000, 0)

    def transaction(self) -> list[Command]:
        key = self.pick(*KEYS)
        watch = self.pick("UNWATCH", f"WATCH {key}", f"WATCH {key} {self.pick(*KEYS)}")
        extras: list[Command] = [
            "MULTI",
            "WATCH a",
            "UNWATCH",
            f"EVALSHA {'0' * 40} 0",
            evaluation(lua.RELEASE, key, "ann"),
        ]
        queue = [*self.commands(key), *self.generator.sample(extras, self.generator.randint(0, 1))]
        between = self.pick(f"GET {key}", f"TTL {key}", f"SETNX {key} ann", f"DEL {key}")
        return [watch, between, "MULTI", *queue, self.pick("EXEC", "EXEC", "EXEC", "DISCARD")]

    def expression(self, depth: int) -> str:
        if depth == 0 or self.generator.random() < 0.5:
            return self.pick(*EXPRESSIONS, *UNSUPPORTED)
        return "{" + ", ".join(self.expression(depth - 1) for _ in range(self.generator.randint(1, 4))) + "}"


def is_rejection(reply: Any) -> bool:
    return isinstance(reply, Error) and "Tenure" in reply.text and any(part in reply.text for part in REJECTIONS)


def comparable(reply: Any) -> Any:
    """With rounded times, and only the codes of the errors that Redis has."""
    if isinstance(reply, list):
        return [comparable(item) for item in reply]
    if isinstance(reply, Error):
        return reply if "Tenure" in reply.text else Error(reply.code)
    if isinstance(reply, int):
        for unit, origin in [(1, 0), (1000, 0), (1, BEGAN_AT), (1000, BEGAN_AT)]:
            if 1 <= (steps := round((reply / unit - origin) / TTL_STEP)) <= 5:
                return unit, origin, steps
    return reply


def assert_same(commands: list[Command], replies: list[Any], expected: list[Any]) -> None:
    for command, reply, expectation in zip(commands, replies, expected, strict=True):
        if str(command).startswith(("KEYS", "SCAN")):
            for found in [reply, expectation]:
                (found if str(command).startswith("KEYS") else found[1]).sort()
        assert comparable(reply) == comparable(expectation), (command, reply, expectation)


@pytest.mark.parametrize(("storage", "protocol"), [("log", 2), ("log", 3), ("sqlite", 2), ("postgres", 3)])
async def test_random_steps_get_the_replies_of_redis_or_change_nothing(
    servers: Servers, client: Client, generator: random.Random, protocol: int
) -> None:
    redis = await connect(servers, servers.redis().port)
    for connection in [client, redis]:
        await connection.call("HELLO", protocol)
    drawing, rejections = Drawing(generator, has_delex=await redis.call("DELEX a") == 0), 0
    dump = [evaluation(DUMP, " ".join(KEYS))]
    for _ in range(STEPS // 4):
        steps = [*(drawing.step() for _ in range(4)), dump]
        client.send(*(command for step in steps for command in step))
        for step in steps:
            replies = [await client.receive() for _ in step]
            print(step if step is not dump else "all keys", "->", replies)
            if is_rejection(replies[-1]) and step is not dump:
                rejections += 1
                if len(step) > 1:
                    await redis.pipeline(*step[:-1], "DISCARD")
            else:
                assert_same(step, replies, await redis.pipeline(*step))
    print(f"{rejections} of {STEPS} steps were rejected")
    assert rejections < STEPS / 5


@pytest.mark.parametrize("storage", ["log"])
async def test_errors_and_results_of_scripts_are_those_of_redis(servers: Servers, client: Client) -> None:
    redis = await connect(servers, servers.redis().port)
    for command in ["SETNX a ann", *INVALID, *(evaluation(f"return {it}", "a b", "ann") for it in EXPRESSIONS)]:
        assert await client.pipeline(command) == await redis.pipeline(command), command
    for expression in UNSUPPORTED:
        assert is_rejection(await client.run(f"return {expression}")), expression
