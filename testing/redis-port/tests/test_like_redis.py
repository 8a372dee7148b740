"""Random commands and scripts get the replies of redis-server.

They stay within what `docs/redis-port.md` promises: only keys that are always acquired together get one TTL together,
and scripts write at most one grant. Redis gets a script for commands that differ, or that its version lacks.
"""

import random
from typing import Any

import pytest

import lua
from resp import Client, Command, Error, connect, evaluation
from servers import Servers

BATCHES = 40
# Seconds. TTLs are multiples of it, and remaining times are rounded to it, so that the speed does not matter.
TTL_STEP = 3600
KEYS, GROUP, VALUES = ["a", "b", "c"], "g h", ["ann", "bob", "0"]

IF_HOLDER = "if redis.call('get', KEYS[1]) ~= ARGV[1] then return {} end return redis.call(unpack(ARGV, 2))"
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
]


def draw_plain_command(generator: random.Random) -> Command:
    key, value, seconds = generator.choice(KEYS), generator.choice(VALUES), generator.randint(1, 5) * TTL_STEP
    known = generator.choice([*KEYS, *GROUP.split()])
    several = " ".join(generator.choices([*KEYS, *GROUP.split()], k=generator.randint(1, 4)))
    acquires = [f"SET {key} {value} NX", f"set {key} {value} ex {seconds} nx", f"SETNX {key} {value}"]
    acquires += [f"SET {key} {value} NX PX {seconds}000", f"MSETNX g {value} h {value}"]
    expiries = [f"EXPIRE {key} {seconds}", f"PEXPIRE {key} {seconds}000", f"EXPIRE {known} {generator.randint(-1, 0)}"]
    reads = [f"GET {known}", f"MGET {several}", f"EXISTS {several}", f"TTL {known}", f"PTTL {known}"]
    reads += [f"GETRANGE {known} {generator.randint(-5, 5)} {generator.randint(-3, 5)}"]
    others = [f"DEL {several}", f"UNLINK {known}", f"SELECT {generator.choice([0, 0, 0, 1])}"]
    return generator.choice([*acquires, *expiries, *reads, *others, generator.choice(INVALID)])


def draw_script(generator: random.Random) -> Command:
    key, value = generator.choice(KEYS), generator.choice(VALUES)
    milliseconds = generator.randint(1, 5) * TTL_STEP * 1000
    if generator.random() < 0.5:
        return evaluation(f"return {draw_expression(generator, 2)}", f"{key} g", value, milliseconds)
    if generator.random() < 0.2:
        return evaluation(lua.ACQUIRE_OR_REENTER, key, value, milliseconds)
    script = generator.choice([lua.ACQUIRE, lua.EXTEND, lua.RELEASE])
    return evaluation(script, generator.choice([key, GROUP]), value, milliseconds)


def draw_expression(generator: random.Random, depth: int) -> str:
    if depth == 0 or generator.random() < 0.5:
        return generator.choice(EXPRESSIONS)
    return "{" + ", ".join(draw_expression(generator, depth - 1) for _ in range(generator.randint(1, 4))) + "}"


def draw_pair(generator: random.Random) -> tuple[Command, Command]:
    """A command for Tenure, and one for Redis."""
    key, value, seconds = generator.choice(KEYS), generator.choice(VALUES), generator.randint(1, 5) * TTL_STEP
    kind = generator.random()
    if kind < 0.08:
        condition = generator.choice(["XX", f"IFEQ {value}"])
        ttl = generator.choice(["", f"EX {seconds}"])
        equivalent = evaluation(IF_HOLDER.format("false"), key, value, "set", key, value, *ttl.split())
        return f"SET {key} {value} {condition} {ttl}", equivalent
    if kind < 0.14:
        release = generator.choice([f"DELEX {key} IFEQ {value}", f"DELIFEQ {key} {value}"])
        return release, evaluation(IF_HOLDER.format(0), key, value, "del", key)
    command = draw_script(generator) if kind < 0.45 else draw_plain_command(generator)
    return command, command


def comparable(command: Command, reply: Any) -> Any:
    if isinstance(command, str) and isinstance(reply, int) and reply > 0:
        step = {"TTL": TTL_STEP, "PTTL": TTL_STEP * 1000}.get(command.split()[0], 1)
        return round(reply / step)
    return reply


def assert_same(command: Command, reply: Any, expected: Any) -> None:
    if isinstance(reply, Error) and isinstance(expected, Error) and "Tenure" in reply.text:
        assert reply.code == expected.code, command
    else:
        assert comparable(command, reply) == comparable(command, expected), command


@pytest.mark.parametrize("protocol", [2, 3])
async def test_random_pipelines_get_the_replies_of_redis(
    servers: Servers, client: Client, generator: random.Random, protocol: int
) -> None:
    redis = await connect(servers, (await servers.redis()).port)
    for connection in [client, redis]:
        await connection.call("HELLO", protocol)
    for _ in range(BATCHES):
        commands, equivalents = zip(*(draw_pair(generator) for _ in range(generator.randint(1, 20))), strict=True)
        replies, expected = await client.pipeline(*commands), await redis.pipeline(*equivalents)
        for command, reply, expectation in zip(commands, replies, expected, strict=True):
            print(repr(command), "->", reply)
            assert_same(command, reply, expectation)


@pytest.mark.parametrize("storage", ["log"])
async def test_errors_and_results_of_scripts_are_those_of_redis(servers: Servers, client: Client) -> None:
    redis = await connect(servers, (await servers.redis()).port)
    scripts = [evaluation(f"return {expression}", "a b", "ann") for expression in EXPRESSIONS]
    commands = ["SETNX a ann", *INVALID, *scripts]
    replies, expected = await client.pipeline(*commands), await redis.pipeline(*commands)
    for command, reply, expectation in zip(commands, replies, expected, strict=True):
        assert_same(command, reply, expectation)
