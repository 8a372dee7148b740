"""What scripts can do, and what they cannot."""

import asyncio
import hashlib

import pytest

import lua
from resp import LIMITED, OK, PONG, REJECTED, AnyError, Client, Error, Status, connect, evaluation
from servers import Servers, Tenure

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


async def test_script_follows_its_select(client: Client) -> None:
    acquire = evaluation("redis.pcall('select', 0) " + lua.ACQUIRE, "k", "ann", 600_000)
    assert await client.pipeline("SELECT 2", acquire, "GET k", "SELECT 0", "SETNX k bob") == [OK, 1, None, OK, 0]
    assert await client.pipeline("SELECT 3", acquire) == [OK, 0]


async def test_release_frees_what_the_grant_still_has(client: Client) -> None:
    assert await client.pipeline("MSETNX a ann b ann c ann", "DEL a c", "SETNX c bob") == [1, 2, 1]
    assert await client.run(lua.RELEASE_REMAINING, "a b c", "ann") == 1
    assert await client.call("MGET a b c") == [None, None, "bob"]


async def test_each_slot_of_a_limiter_gets_one_holder(servers: Servers, tenure: Tenure) -> None:
    clients = [await connect(servers, tenure.port) for _ in range(32)]
    keys = " ".join(f"slot{number}" for number in range(30))
    slots = await asyncio.gather(*(client.run(lua.ACQUIRE_ANY, keys, id(client), 600_000) for client in clients))
    assert sorted(slot or 0 for slot in slots) == [0, 0, *range(1, 31)]


async def test_repeated_unlock_counts_down_once(client: Client) -> None:
    leave_once = f"""
        if redis.call('get', KEYS[2]) then return 'repeated' end
        local left = (function() {lua.LEAVE} end)()
        return left and redis.call('set', KEYS[2], left == 0 and 1 or 0, 'px', 9000) and left"""
    assert await client.run(lua.ENTER, "k", "ann", 600_000) == 1
    token = await client.call("TENURE.TOKEN k ann")
    assert [await client.run(lua.ENTER, "k", holder, 600_000) for holder in ["ann", "bob", "ann"]] == [2, 0, 3]
    assert await client.pipeline("TENURE.TOKEN k ann", "HSETNX k bob 1") == [token, LIMITED]
    replies = [await client.run(leave_once, f"k redisson_unlock_latch:{{k}}:{call}", "ann") for call in "aabbccd"]
    assert replies == [2, "repeated", 1, "repeated", 0, "repeated", None]
    assert await client.call("KEYS *") == []


async def test_keys_that_resemble_those_of_libraries_are_locks(client: Client) -> None:
    for key in ["redisson_unlock_latch:{k}", "redisson_lock__channel:{k}", "symfony_check_support_time"]:
        assert await client.pipeline(f"SET {key} ann NX EX 600", f"SET {key} bob NX EX 600") == [OK, None]
        assert await client.run(lua.RELEASE, key, "ann") == 1
        assert await client.run(lua.ACQUIRE, key, "bob", 600_000) == 1
        assert await client.pipeline(f"GET {key}", f"DEL {key}") == ["bob", 1]


async def test_watchdog_extends_the_locks_that_are_not_lost(client: Client, tenure: Tenure) -> None:
    keys = [f"k{number}" for number in range(97)]
    assert [await client.run(lua.ENTER, key, "ann", 600_000) for key in keys] == [1] * 97
    assert await client.run(lua.ENTER, "taken", "bob", 600_000) == 1
    await tenure.cluster.acquire("native")
    replies = await client.run(lua.EXTEND_ENTERED, " ".join(["missing", "taken", "native", *keys]), "ann", 6_000_000)
    assert replies == [None] * 3 + [1] * 97
    assert [ttl > 600 for ttl in await client.pipeline("TTL k0", "TTL k96", "TTL taken")] == [True, True, False]


@on_the_log
async def test_script_has_at_most_32000_keys(client: Client) -> None:
    keys = [f"k{number}" for number in range(32_001)]
    assert await client.run("return #KEYS", " ".join(keys)) == LIMITED
    assert await client.run("return #KEYS", " ".join(keys[1:])) == 32_000
    assert await client.run(lua.ACQUIRE, " ".join(keys[:600]), "ann", 600_000) == 600
    assert await client.run(lua.RELEASE_REMAINING, " ".join(keys[:700]), "ann") == 600


async def test_clock_that_is_ahead_removes_no_holder_of_a_sorted_set(client: Client) -> None:
    assert await client.run(lua.ACQUIRE_SORTED_SET, "k", "ann", 600_000, 0) == ["ann", "600000"]
    assert await client.run(lua.ACQUIRE_SORTED_SET, "k", "bob", 600_000, 700_000) == 0


async def test_set_without_a_condition_needs_a_read_if_the_key_is_absent(client: Client) -> None:
    writes = ["'set', KEYS[1], ARGV[1]", "'setex', KEYS[1], 600, ARGV[1]", "'psetex', KEYS[1], 600000, ARGV[1]"]
    for write in [*writes, "'mset', KEYS[1], ARGV[1]"]:
        blind = f"return redis.call({write})"
        after_read = f"redis.call('get', KEYS[1]) {blind}"
        assert await client.run(blind, "k", "ann") == LIMITED
        assert [await client.run(after_read, "k", value) for value in ["ann", "ann", "bob"]] == [OK] * 3
        assert await client.run(blind, "k", "cid") == OK
        assert await client.call("DELIFEQ k cid") == 1


async def test_rejected_script_changes_nothing(client: Client) -> None:
    assert await client.pipeline("SETNX a ann", "SETNX b ann", "MSETNX c ann d ann") == [1, 1, 1]
    token = await client.call("TENURE.TOKEN a ann")
    for calls in [
        ["'pttl', 'a'", "'del', 'a'"],
        ["'setnx', 'undeclared', 'ann'"],
        ["'setnx', 'x', 'ann'", "'publish', 'x', 'ann'"],
    ]:
        assert await client.run(" ".join(f"redis.call({call})" for call in calls), "a b c d x y") == LIMITED, calls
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
        assert await client.run(ACQUIRE_FIRST + failure, "k") == REJECTED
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
    assert await client.run(ACQUIRE_FIRST + greed, "k") in (LIMITED, REJECTED)
    assert await client.run(lua.ACQUIRE, "k", "bob", 600_000) == 1


@on_the_log
async def test_script_within_the_limits_runs(client: Client) -> None:
    assert await client.run("for i = 1, 90000 do end return 1") == 1
    assert await client.run("local s = 'a' for i = 1, 20 do s = s .. s end return #s") == 2**20
    assert await client.run("return ARGV[1]", "", "a" * 16_000) == "a" * 16_000
    assert await client.run("return 1".ljust(16 * 1024)) == 1
    too_long = "return 1".ljust(16 * 1024 + 1)
    assert [await client.run(too_long), await client.call("SCRIPT LOAD", too_long)] == [LIMITED] * 2
    assert await client.run("while true do end") == LIMITED


@on_the_log
async def test_only_the_listed_globals_exist(client: Client) -> None:
    functions = "redis.call redis.pcall redis.status_reply redis.error_reply tonumber tostring type ipairs pairs unpack"
    for name in [*functions.split(), "error", "table.insert", "string.sub", "math.floor"]:
        assert await client.run(f"return type({name})") == "function"
    loading = "_G load loadstring loadfile dofile require package string.dump os io debug"
    escapes = (
        "pcall xpcall coroutine collectgarbage getmetatable setmetatable rawset getfenv setfenv newproxy print cjson"
    )
    for name in [*f"{loading} {escapes}".split(), "math.random", "('').dump"]:
        assert await client.run(f"return type({name})") == LIMITED, name
    assert await client.run("return ('abc'):sub(2)") == "bc"
    assert await client.call("EVAL", b"\x1bLuaQ\x00\x19\x93\r\n\x1a\n", 0) == AnyError("ERR")


@on_the_log
async def test_script_that_only_redis_can_run_gets_the_code_limit(servers: Servers, client: Client) -> None:
    redis = await connect(servers, servers.redis().port)
    acquire = "redis.call('set', KEYS[1], 'ann', 'nx', 'px', 600000)"
    for script in [
        f"#!lua\n{acquire}",
        f"{acquire} redis.call('incr', KEYS[2])",
        f"{acquire} cjson.encode({{}})",
        f"{acquire} string.gsub('a', 'a', tostring)",
        f"{acquire} string.find('a', string.rep('a', 257))",
        f"{acquire} string.rep('', 2 ^ 23)",
        f"{acquire} string.rep('ab', 2 ^ 22)",
        f"{acquire} return string.rep('a', 2 ^ 15)",
    ]:
        assert not isinstance(await redis.run(script, "k n"), Error), script
        assert await client.run(script, "k n") == LIMITED, script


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
        "KEYS = 1",
        "table.insert(KEYS, 1) table.insert(ARGV, 1)",
        "local _, t = pairs(redis) t.left = 1",
        "local _, t = ipairs(redis) t.left = 1",
        "redis.call('set', KEYS[1], 'ann', 'nx').left = 1",
    ]:
        await client.run(change, "k", "secret")
        assert await client.run(probe) == ["function"] * 3 + [0, 0, "c"], change
        for name in ["left", "redis.left", "redis[1]", "string[1]", "redis.status_reply('OK').left"]:
            assert await client.run(f"return {name}") in (None, LIMITED), (change, name)
    assert await client.run("left = 1") == AnyError("ERR")


@on_the_log
async def test_pcall_returns_only_errors_that_redis_has(client: Client) -> None:
    for call in ["'expire', KEYS[1], 'soon'", "'get'", "'set', KEYS[1], 'v', 'nx', 'px', 0", "'select', 16"]:
        assert await client.run(f"return type(redis.pcall({call}).err)", "k") == "string", call
    assert await client.run("return redis.pcall('select', 0)") == OK
    for call in [
        "'hset', KEYS[1], 'f', 'v'",
        "'set', KEYS[1], 'v'",
        "'setnx', 'undeclared', 'v'",
        "'set', KEYS[1], 'v', 'nx', 'ex', 40000000",
        "'setnx', KEYS[1], ARGV[1]",
    ]:
        assert await client.run(f"redis.pcall({call}) return 1", "k", "v" * 2000) == LIMITED, call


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
