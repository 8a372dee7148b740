"""What scripts can do, and what they cannot."""

import asyncio
import hashlib

import pytest

import lua
from resp import OK, PONG, REJECTED, AnyError, Client, Error, Status, connect, evaluation
from servers import Servers, Tenure
from waiting import wait_until

ACQUIRE_FIRST = "redis.call('set', KEYS[1], 'ann', 'nx') "
# For what does not depend on the storage.
on_the_log = pytest.mark.parametrize("storage", ["log"])


def sha1(script: str) -> str:
    return hashlib.sha1(script.encode()).hexdigest()


@pytest.mark.parametrize("keys", ["a", "a b c"])
async def test_one_of_eight_simultaneous_acquires_wins(servers: Servers, tenure: Tenure, keys: str) -> None:
    clients = [await connect(servers, tenure.port) for _ in range(8)]
    count = len(keys.split())
    for _ in range(10):
        attempts = (client.run(lua.ACQUIRE, keys, number, 600_000) for number, client in enumerate(clients))
        replies = await asyncio.gather(*attempts)
        assert sorted(replies, key=str) == [0] * 7 + [count]
        winner = str(replies.index(count))
        assert await clients[0].call(f"MGET {keys}") == [winner] * count
        assert await clients[0].run(lua.RELEASE, keys, winner) == count


@on_the_log
async def test_script_whose_lock_keeps_changing_gets_tryagain(servers: Servers, tenure: Tenure, client: Client) -> None:
    async def change_the_lock(other: Client) -> None:
        while True:
            await other.pipeline(*["SETNX k bob", "DEL k"] * 20)

    slow_toggle = (
        "for i = 1, 90000 do end return redis.call('del', KEYS[1]) == 1 or redis.call('setnx', KEYS[1], 'ann')"
    )

    async def is_told_to_try_again() -> bool:
        replies = await client.pipeline(*[evaluation(slow_toggle, "k")] * 20)
        assert all(reply in (1, AnyError("TRYAGAIN", "Tenure")) for reply in replies)
        return any(reply != 1 for reply in replies)

    for _ in range(4):
        servers.cleanup.callback(asyncio.create_task(change_the_lock(await connect(servers, tenure.port))).cancel)
    await wait_until("a script has eight conflicts", is_told_to_try_again)


async def test_set_without_a_condition_needs_a_read_and_no_other_holder(client: Client) -> None:
    writes = ["'set', KEYS[1], ARGV[1]", "'setex', KEYS[1], 600, ARGV[1]", "'psetex', KEYS[1], 600000, ARGV[1]"]
    for write in [*writes, "'mset', KEYS[1], ARGV[1]"]:
        blind = f"return redis.call({write})"
        after_read = f"redis.call('get', KEYS[1]) {blind}"
        assert await client.run(blind, "k", "ann") == REJECTED
        assert [await client.run(after_read, "k", value) for value in ["ann", "ann", "bob"]] == [OK, OK, REJECTED]
        assert await client.call("DELIFEQ k ann") == 1


async def test_script_that_is_no_single_operation_changes_nothing(client: Client) -> None:
    assert await client.pipeline("SETNX a ann", "SETNX b ann", "MSETNX c ann d ann") == [1, 1, 1]
    token = await client.call("TENURE.TOKEN a ann")
    for calls in [
        ["'setnx', 'x', 'ann'", "'setnx', 'y', 'bob'"],
        ["'set', 'x', 'ann', 'nx', 'ex', 600", "'set', 'y', 'ann', 'nx', 'ex', 900"],
        ["'setnx', 'x', 'ann'", "'del', 'a'"],
        ["'del', 'a', 'b'"],
        ["'expire', 'a', 600", "'expire', 'b', 600"],
        ["'expire', 'c', 600", "'expire', 'd', 900"],
        ["'expire', 'c', 600", "'del', 'd'"],
        ["'del', 'a'", "'setnx', 'a', 'bob'"],
        ["'get', 'y'", "'setnx', 'x', 'ann'"],
        ["'exists', 'b'", "'del', 'a'"],
        ["'pttl', 'a'", "'del', 'a'"],
        ["'setnx', 'undeclared', 'ann'"],
        ["'setnx', 'x', 'ann'", "'publish', 'x', 'ann'"],
    ]:
        assert await client.run(" ".join(f"redis.call({call})" for call in calls), "a b c d x y") == REJECTED, calls
        assert await client.pipeline("TTL a", "TTL b", "TTL c", "TTL d", "EXISTS x y undeclared") == [-1] * 4 + [0]
    assert await client.call("TENURE.TOKEN a ann") == token


async def test_script_sees_its_own_writes(client: Client) -> None:
    calls = [
        "'setnx', 'k', 'ann'",
        "'ttl', 'k'",
        "'expire', 'k', 600",
        "'pttl', 'k'",
        "'setnx', 'k', 'bob'",
        "'get', 'k'",
    ]
    script = "return {" + ", ".join(f"redis.call({call})" for call in calls) + "}"
    assert await client.run(script, "k") == [1, -1, 1, 600_000, 0, "ann"]
    assert 0 < await client.call("TTL k") <= 600


async def test_script_that_fails_changes_nothing(client: Client) -> None:
    for failure in ["error('stop')", "return nil + 1", "redis.call('expire', KEYS[1], 'soon')", "redis.call()"]:
        assert isinstance(await client.run(ACQUIRE_FIRST + failure, "k"), Error)
        assert await client.call("EXISTS k") == 0


@on_the_log
@pytest.mark.parametrize(
    "greed",
    [
        "while true do end",
        "for i = 1, 200000 do end",
        "local function f() return f() end f()",
        "local function f() return 1 + f() end f()",
        "while true do redis.pcall('get', KEYS[1]) end",
        "while true do redis.pcall('nothing') end",
        "local s = 'a' for i = 1, 23 do s = s .. s end",
        "local s, t = 'a', {} for i = 1, 16 do s = s .. s end for i = 1, 100 do t[i] = s .. i end",
        "local s = '1' for i = 1, 20 do s = s .. s end while true do tonumber(s) end",
        "local s = 'a' for i = 1, 20 do s = s .. s end while true do redis.pcall('get', s, s, s) end",
        "return {unpack({}, 1, 1e8)}",
        "local s = 'a' for i = 1, 15 do s = s .. s end return s",
        "local t = {} t[1] = t return t",
        "local t = {} for i = 1, 60 do t = {t, t} end return t",
        "local t = {} for i = 1, 10000 do t = {t} end return t",
        "return " + "(" * 5000 + "1" + ")" * 5000,
    ],
    ids=lambda greed: greed[:80],
)
async def test_greedy_script_fails_and_changes_nothing(client: Client, greed: str) -> None:
    assert await client.run(ACQUIRE_FIRST + greed, "k") == AnyError("ERR")
    assert await client.run(lua.ACQUIRE, "k", "bob", 600_000) == 1


@on_the_log
async def test_script_within_the_limits_runs(client: Client) -> None:
    assert await client.run("for i = 1, 90000 do end return 1") == 1
    assert await client.run("local s = 'a' for i = 1, 20 do s = s .. s end return #s") == 2**20
    assert await client.run("return ARGV[1]", "", "a" * 16_000) == "a" * 16_000
    assert await client.run("return 1".ljust(16 * 1024)) == 1
    too_long = "return 1".ljust(16 * 1024 + 1)
    assert [await client.run(too_long), await client.call("SCRIPT LOAD", too_long)] == [REJECTED] * 2
    assert await client.run("while true do end") == REJECTED


@on_the_log
async def test_only_the_listed_globals_exist(client: Client) -> None:
    functions = "redis.call redis.pcall redis.status_reply redis.error_reply tonumber tostring type ipairs pairs unpack"
    for name in [*functions.split(), "error", "table.insert", "string.sub", "math.floor"]:
        assert await client.run(f"return type({name})") == "function"
    loading = "_G load loadstring loadfile dofile require package string.dump os io debug"
    escapes = "pcall xpcall coroutine collectgarbage getmetatable setmetatable rawset rawget print cjson"
    for name in [*f"{loading} {escapes}".split(), "string.rep", "string.find", "('').rep", "('').gsub", "('').dump"]:
        assert await client.run(f"return type({name})") in ("nil", REJECTED), name
    assert await client.run("return ('abc'):sub(2)") == "bc"
    assert await client.run("return 7 // 2 | 8") == 11
    assert await client.call("EVAL", b"\x1bLuaT\x00\x19\x93\r\n\x1a\n", 0) == AnyError("ERR")


@on_the_log
async def test_script_sees_nothing_of_earlier_runs(client: Client) -> None:
    probe = "return {type(redis.call), type(tonumber), type(string.sub), #KEYS, #ARGV, ('abc'):sub(3)}"
    for change in [
        "left = 1",
        "tonumber = 1",
        "redis = 1",
        "redis.call = 1",
        "redis.left = 1",
        "string.sub = 1",
        "table.insert(redis, 1)",
        "table.insert(string, 1)",
        "table.insert(_ENV, 1)",
        "table.insert(KEYS, 1) table.insert(ARGV, 1)",
        "local _, t = pairs(redis) t.left = 1",
        "local _, t = pairs(_ENV) t.left = 1",
        "local _, t = ipairs(redis) t.left = 1",
        "redis.call('set', KEYS[1], 'ann', 'nx').left = 1",
    ]:
        await client.run(change, "k", "secret")
        assert await client.run(probe) == ["function"] * 3 + [0, 0, "c"], change
        for name in ["left", "redis.left", "redis[1]", "string[1]", "_ENV[1]", "redis.status_reply('OK').left"]:
            assert await client.run(f"return {name}") in (None, AnyError("ERR")), (change, name)
    assert await client.run("left = 1") == AnyError("ERR")


@on_the_log
async def test_script_that_replaces_its_environment_starts_afresh(client: Client) -> None:
    script = "local first = ARGV[1] _ENV = {ARGV = {first}} return first"
    assert [await client.run(script, "", value) for value in ["ann", "bob"]] == ["ann", "bob"]


@on_the_log
async def test_pcall_returns_only_errors_that_redis_has(client: Client) -> None:
    for call in ["'expire', KEYS[1], 'soon'", "'get'", "'set', KEYS[1], 'v', 'nx', 'px', 0", "'select', 1"]:
        assert await client.run(f"return type(redis.pcall({call}).err)", "k") == "string", call
    assert await client.run("return redis.pcall('select', 0)") == OK
    for call in [
        "'hset', KEYS[1], 'f', 'v'",
        "'set', KEYS[1], 'v'",
        "'setnx', 'undeclared', 'v'",
        "'set', KEYS[1], 'v', 'nx', 'ex', 40000000",
        "'setnx', KEYS[1], ARGV[1]",
    ]:
        assert await client.run(f"redis.pcall({call}) return 1", "k", "v" * 2000) == REJECTED, call


@on_the_log
async def test_numbers_are_passed_without_a_fraction(client: Client) -> None:
    assert await client.run("return redis.call('set', KEYS[1], 6 / 2, 'nx', 'px', ARGV[1] * 1e3)", "k", 600) == OK
    assert await client.call("GET k") == "3"


@on_the_log
async def test_scripts_are_stored_by_their_hash(servers: Servers, tenure: Tenure, client: Client) -> None:
    loaded, evaluated = "return redis.status_reply(ARGV[1])", "return 2"
    assert await client.call("EVALSHA", sha1(loaded), 0) == AnyError("NOSCRIPT")
    assert await client.pipeline(("SCRIPT LOAD", loaded), ("EVALSHA", sha1(loaded), 0, "PONG")) == [sha1(loaded), PONG]
    assert await client.pipeline(("EVAL", evaluated, 0), ("EVALSHA", sha1(evaluated), 0)) == [2, 2]
    assert await client.call("SCRIPT LOAD", "not Lua") == AnyError("ERR")
    other = await connect(servers, tenure.port)
    assert await other.call("EVALSHA", sha1(loaded).upper(), 0, "fine") == Status("fine")
    assert await other.call("SCRIPT EXISTS", sha1(loaded), sha1("not Lua"), sha1(evaluated)) == [1, 0, 1]
    assert await other.call("SCRIPT FLUSH") == OK
    assert await client.call("EVALSHA", sha1(evaluated), 0) == AnyError("NOSCRIPT")


@on_the_log
async def test_least_recently_used_of_1024_scripts_is_dropped(client: Client) -> None:
    scripts = [f"return {number}" for number in range(1025)]
    hashes = [sha1(script) for script in scripts]
    assert await client.pipeline(*(("SCRIPT LOAD", script) for script in scripts[:-1])) == hashes[:-1]
    assert await client.call("EVALSHA", hashes[0], 0) == 0
    assert await client.call("SCRIPT LOAD", scripts[-1]) == hashes[-1]
    assert await client.call("SCRIPT EXISTS", *hashes) == [1, 0] + [1] * 1023
