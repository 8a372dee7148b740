"""The commands on keys, and their limits."""

import asyncio
import time

import pytest

import lua
from harness.waiting import wait_until
from resp import LIMITED, OK, REJECTED, AnyError, Client, Command, Error, connect, evaluation
from servers import Servers, Tenure

DAY = 86_400


async def hours_left(client: Client, key: str) -> int:
    """Rounded, so that the speed of the test does not matter."""
    seconds, milliseconds = await client.pipeline(("TTL", key), ("PTTL", key))
    assert min(seconds, milliseconds) > 0
    assert round(seconds / 3600) == round(milliseconds / 3_600_000)
    return round(float(seconds) / 3600)


async def wait_until_missing(client: Client, key: str) -> None:
    async def is_missing() -> bool:
        return await client.call("GET", key) is None

    await wait_until(f"{key} is missing", is_missing)


async def test_each_form_of_acquire_succeeds_once(client: Client) -> None:
    forms = [("SET a {} NX", OK, None), ("set b {} px 3600000 nx", OK, None), ("SET c {} NX EX 3600", OK, None)]
    for form, success, failure in [*forms, ("SETNX d {}", 1, 0), ("MSETNX e {0} f {0}", 1, 0)]:
        assert await client.call(form.format("ann")) == success
        assert await client.call(form.format("bob")) == failure
        assert await client.call(form.format("ann")) == failure
    assert await client.call("MGET a b c d e f g") == [*["ann"] * 6, None]
    assert await client.pipeline("TTL a", "PTTL d", "TTL e", "TTL g", "PTTL g") == [-1, -1, -1, -2, -2]
    assert [await hours_left(client, key) for key in "bc"] == [1, 1]


async def test_msetnx_acquires_all_keys_or_none(client: Client) -> None:
    assert await client.call("SETNX b bob") == 1
    assert await client.call("MSETNX a ann b ann c ann") == 0
    assert await client.call("MGET a b c") == [None, "bob", None]
    assert await client.pipeline("MSETNX a ann a ann c cid", "MGET a c") == [1, ["ann", "cid"]]


async def test_conditional_set_changes_the_token_only_with_the_value(client: Client) -> None:
    assert await client.pipeline("SET k ann XX EX 60", "SET k ann IFEQ ann EX 60", "EXISTS k") == [None, None, 0]
    assert await client.call("SET k ann NX EX 3600") == OK
    token = await client.call("TENURE.TOKEN k ann")
    assert await client.pipeline("SET k bob IFNE ann EX 36000", "SET k bob IFEQ bob EX 36000") == [None, None]
    assert await hours_left(client, "k") == 1
    assert await client.call("SET k ann XX EX 10800") == OK
    assert await hours_left(client, "k") == 3
    assert await client.call("SET k ann IFEQ ann PX 7200000") == OK
    assert [await hours_left(client, "k"), await client.call("TENURE.TOKEN k ann")] == [2, token]
    for command, hours in [
        ("SET k bob XX EX 36000", 10),
        ("SET k cid IFEQ bob KEEPTTL", 10),
        ("SET k dan XX EX 3600", 1),
    ]:
        assert await client.pipeline(command, "GET k", "DELIFEQ k ann") == [OK, command.split()[2], 0]
        assert await hours_left(client, "k") == hours
        earlier, token = token, await client.call("TENURE.TOKEN k", command.split()[2])
        assert token > earlier
    assert await client.pipeline("SET k dan XX", "TTL k", "TENURE.TOKEN k dan") == [OK, -1, token]


async def test_use_as_a_cache_is_rejected(client: Client) -> None:
    for command in [
        "SET k v",
        "SET k v EX 60",
        "SETEX k 60 v",
        "PSETEX k 60000 v",
        "MSET k v l v",
        "HSET k f v",
        "HINCRBY k f 1",
    ]:
        assert await client.call(command) == REJECTED
    for command in ["INCR k", "LPUSH k v", "ZADD k 1 v", "FLUSHALL"]:
        reply = await client.call(command)
        assert reply == REJECTED
        assert reply.text.startswith("ERR unknown command")
    assert await client.call("EXISTS k l") == 0


async def test_plain_set_renews_a_key_while_it_exists(client: Client) -> None:
    """As single-beat does."""
    for renewal in ["SET k ann EX 7200", "SETEX k 7200 ann", "PSETEX k 7200000 ann"]:
        _, token = await client.pipeline("SET k ann NX EX 3600", "TENURE.TOKEN k ann")
        assert await client.pipeline(renewal, "TENURE.TOKEN k ann") == [OK, token]
        assert await hours_left(client, "k") == 2
        assert await client.pipeline("MSET k bob l bob", "MGET k l") == [REJECTED, ["ann", None]]
        assert await client.pipeline("DEL k", renewal, "EXISTS k") == [1, REJECTED, 0]


async def test_expire_extends_shortens_and_releases(client: Client) -> None:
    assert await client.pipeline("EXPIRE k 60", "PEXPIRE k 0", "SETNX k ann") == [0, 0, 1]
    token = await client.call("TENURE.TOKEN k ann")
    for command, hours in [("EXPIRE k 7200", 2), ("PEXPIRE k 18000000", 5), ("PEXPIRE k 3600000", 1)]:
        assert await client.call(command) == 1
        assert await hours_left(client, "k") == hours
    assert await client.call("TENURE.TOKEN k ann") == token
    for command in ["EXPIRE k 0", "PEXPIRE k -1"]:
        assert await client.pipeline(command, "SETNX k ann") == [1, 1]


async def test_shortened_lock_expires_at_its_new_time(client: Client) -> None:
    """ShedLock releases in this way if a job must not run again at once."""
    assert await client.call("SET job ann NX PX 3600000") == OK
    sent_at = time.monotonic()
    assert await client.call("SET job ann XX PX 500") == OK
    await wait_until("the next run gets the lock", lambda: client.call("SET job bob NX PX 3600000"))
    assert time.monotonic() - sent_at >= 0.49
    assert await client.pipeline("SET job ann IFEQ ann PX 500", "GET job") == [None, "bob"]


async def test_expired_lock_cannot_be_extended_or_released(client: Client) -> None:
    assert await client.call("SET k ann NX PX 100") == OK
    await wait_until_missing(client, "k")
    assert await client.pipeline("PEXPIRE k 60000", "SET k ann XX EX 60", "DEL k", "PTTL k") == [0, None, 0, -2]


async def test_each_form_of_release_succeeds_once(client: Client) -> None:
    for command in ["DEL k", "UNLINK k", "DELEX k", "DELEX k IFEQ ann", "DELIFEQ k ann"]:
        assert await client.call("SETNX k ann") == 1
        assert await client.pipeline("DELEX k IFEQ bob", "DELIFEQ k bob", "GET k") == [0, 0, "ann"]
        assert await client.pipeline(command, command, "GET k") == [1, 0, None]
    assert await client.pipeline("SETNX a ann", "SETNX b bob", "DEL a b a c", "EXISTS a b") == [1, 1, 2, 0]


async def test_one_of_eight_simultaneous_releases_succeeds(servers: Servers, tenure: Tenure) -> None:
    clients = [await connect(servers, tenure.port) for _ in range(8)]
    for _ in range(10):
        assert await clients[0].call("SETNX k ann") == 1
        assert sorted(await asyncio.gather(*(client.call("DEL k") for client in clients))) == [0] * 7 + [1]


async def test_reads_return_the_value(client: Client) -> None:
    assert await client.call("SETNX k abcdef") == 1
    assert await client.pipeline("GET k", "GET l", "MGET l k", "EXISTS k l k") == ["abcdef", None, [None, "abcdef"], 2]
    ranges = ["GETRANGE k 0 2", "GETRANGE k -2 -1", "GETRANGE k 4 99", "GETRANGE k 3 1", "GETRANGE l 0 -1"]
    assert await client.pipeline(*ranges) == ["abc", "ef", "ef", "", ""]


async def test_token_is_that_of_the_holder_and_rises(client: Client, tenure: Tenure) -> None:
    tokens = []
    for _ in range(3):
        assert await client.pipeline("TENURE.TOKEN k ann", "SETNX k ann", "TENURE.TOKEN k bob") == [None, 1, None]
        tokens.append(await client.call("TENURE.TOKEN k ann"))
        assert await tenure.cluster.tokens("k") == tokens[-1:]
        assert await client.call("DEL k") == 1
    assert tokens[0] < tokens[1] < tokens[2]


async def test_keys_that_are_acquired_together_have_their_own_ttls(client: Client) -> None:
    assert await client.run(lua.ACQUIRE, "a b c", "ann", 7_200_000) == 3
    assert await client.call("EXPIRE a 18000") == 1
    assert await client.call("EXPIRE b 3600") == 1
    assert [await hours_left(client, key) for key in "abc"] == [5, 1, 2]
    assert await client.run(lua.EXTEND, "a b c", "ann", 10_800_000) == 3
    assert [await hours_left(client, key) for key in "abc"] == [3, 3, 3]
    assert await client.pipeline("DEL b", "MGET a b c") == [1, ["ann", None, "ann"]]
    assert await client.run(lua.EXTEND, "a c", "ann", 3_600_000) == 2
    assert [await hours_left(client, key) for key in "ac"] == [1, 1]


async def test_databases_are_separate(client: Client, tenure: Tenure) -> None:
    assert await client.pipeline("SETNX k ann", "SELECT 15", "GET k", "SETNX k bob") == [1, OK, None, 1]
    assert await client.pipeline("SELECT 16", "SELECT -1", "SELECT x") == [AnyError("ERR")] * 3
    assert await client.pipeline("GET k", evaluation(lua.EXTEND, "k", "bob", 600_000)) == ["bob", 1]
    assert await client.pipeline("SELECT 0", "GET k") == [OK, "ann"]
    assert [holder["note"] for holder in (await tenure.cluster.view("db15/k"))["holders"]] == ["redis:bob"]


async def test_ttl_below_the_minimum_becomes_100_ms(client: Client) -> None:
    sent_at = time.monotonic()
    assert await client.call("SET k ann NX PX 1") == OK
    while await client.call("SETNX k bob") == 0:
        assert time.monotonic() - sent_at < 60
    assert time.monotonic() - sent_at >= 0.099


async def test_ttl_above_365_days_is_rejected(client: Client, tenure: Tenure) -> None:
    assert await client.call("SET k ann NX EX", 365 * DAY + 1) == LIMITED
    assert await client.call("SET k ann NX EX", 365 * DAY) == OK
    assert await client.call("PEXPIRE k", 365 * DAY * 1000 + 1) == LIMITED
    assert await client.call("EXPIRE k", 2**63 - 1) == AnyError("ERR")
    assert await hours_left(client, "k") == 365 * 24
    assert await client.call("SETNX forever ann") == 1
    [holder] = (await tenure.cluster.view("forever"))["holders"]
    assert round(holder["expires_in"] / DAY) == 366


@pytest.mark.parametrize("storage", ["log"])
async def test_pttl_is_never_too_high_on_the_log(client: Client) -> None:
    assert await client.call("SET k ann NX PX 600000") == OK
    latest_deadline = time.monotonic() + 600
    reads: list[Command] = ["PTTL k", evaluation("return redis.call('pttl', KEYS[1])", "k")]
    for read in reads * 3:
        # Real time: the clock of the log stands still while nothing is written.
        await asyncio.sleep(0.15)
        sent_at = time.monotonic()
        [left] = await client.pipeline(read)
        # The server can round up to a whole millisecond.
        assert 0 < left <= (latest_deadline - sent_at) * 1000 + 1


@pytest.mark.parametrize("storage", ["sqlite"])
async def test_pttl_is_an_upper_bound_over_a_database(client: Client) -> None:
    earliest_deadline = time.monotonic() + 600
    assert await client.call("SET k ann NX PX 600000") == OK
    assert await client.call("PTTL k") >= (earliest_deadline - time.monotonic()) * 1000 - 1


async def test_values_are_any_bytes_up_to_the_limit(client: Client) -> None:
    for value in [b"", bytes(range(256)), b"%41", b"tenure:1", b"v" * 1018, b"%" * 339 + b"v", b"\xff" * 339]:
        replies = await client.pipeline(("SETNX k", value), "GET k", evaluation(lua.RELEASE, "k", value))
        assert replies == [1, value.decode("latin-1"), 1]
    for value in [b"v" * 1019, b"%" * 340, b"\n" * 340]:
        assert await client.pipeline(("SETNX k", value), "EXISTS k") == [LIMITED, 0]


async def test_keys_are_any_bytes(client: Client, tenure: Tenure) -> None:
    keys = [b"k" * 512, "größe: {a}/b c".encode(), b"", b".", b"a\r\nb", b"\xff", b"%FF", b"k" * 513, b"k" * 514]
    for database in [0, 1]:
        assert await client.call("SELECT", database) == OK
        for number, key in enumerate(keys):
            assert await client.pipeline(("SETNX", key, number), ("GET", key)) == [1, str(number)]
    assert await tenure.cluster.tokens(".~escaped")
    assert await client.call("DEL", *(key.encode("latin-1") for key in await client.call("KEYS *"))) == len(keys)


@pytest.mark.parametrize("storage", ["log"])
async def test_scan_goes_on_at_any_connection_while_keys_are_deleted(
    servers: Servers, tenure: Tenure, client: Client
) -> None:
    keys = [f"k{number}" for number in range(2500)]
    for first in range(0, len(keys), 250):
        assert await client.run(lua.ACQUIRE, " ".join(keys[first : first + 250]), "ann", 600_000) == 250
    cursor, found = await client.call("SCAN 0 MATCH k* COUNT 10")
    assert cursor != "0"
    while cursor != "0":
        await client.call("DEL", found[-1])
        cursor, part = await (await connect(servers, tenure.port)).call(f"SCAN {cursor} MATCH k*")
        found += part
    assert found == sorted(keys)
    assert await client.call("SCAN 7") == REJECTED


@pytest.mark.parametrize("storage", ["log"])
async def test_page_of_a_scan_can_be_deleted(client: Client) -> None:
    assert await client.run(lua.ACQUIRE, " ".join(f"k{number}" for number in range(600)), "ann", 600_000) == 600
    cursor = None
    while cursor != "0":
        cursor, page = await client.call("SCAN", cursor or 0, "COUNT", 100)
        assert not page or await client.call("DEL", *page) == len(page)
    assert await client.call("KEYS *") == []


async def test_exec_runs_only_if_no_other_client_has_changed_the_key(
    servers: Servers, tenure: Tenure, client: Client
) -> None:
    other = await connect(servers, tenure.port)
    for commands in [
        ["SET k bob XX", "SET k ann XX"],
        ["DEL k", "SETNX k ann"],
        ["EXPIRE k 900"],
        ["EXPIRE k 9000"],
        ["DEL k"],
        [],
    ]:
        await client.pipeline("SET k ann NX EX 600", "WATCH k")
        await other.pipeline(*commands, "SETNX unrelated bob", "PTTL k")
        assert (await client.pipeline("MULTI", "DEL k", "EXEC"))[-1] == (None if commands else [1]), commands


@pytest.mark.parametrize("storage", ["log"])
async def test_rejected_transaction_changes_nothing(client: Client) -> None:
    rests: list[list[Command]] = [
        ["INCR n"],
        ["SET l v"],
        ["SELECT 1"],
        ["GET k"] * 2048,
        [evaluation("return 1")] * 17,
    ]
    for rest in rests:
        *_, reply = await client.pipeline("MULTI", "SETNX k ann", *rest, "EXEC")
        assert reply in (LIMITED, REJECTED, AnyError("EXECABORT", "Tenure"))
        assert await client.call("EXISTS k l") == 0


@pytest.mark.parametrize("storage", ["log"])
async def test_deletion_has_at_most_32000_keys_and_other_commands_2047(client: Client) -> None:
    keys = [f"k{number}" for number in range(32_001)]
    for verb in ["DEL", "UNLINK"]:
        assert await client.pipeline("MSETNX k1 ann k2046 ann", ("EXISTS", *keys[:2047])) == [1, 2]
        assert await client.pipeline((verb, *keys), (verb, *keys[1:])) == [LIMITED, 2]


async def test_unknown_option_is_a_syntax_error(client: Client) -> None:
    """Spring looks for this text to choose other commands."""
    for command in ["SET k v IFDEQ 0", "DELEX k IFDNE 0"]:
        reply = await client.call(command)
        assert isinstance(reply, Error)
        assert reply.text.startswith("ERR syntax error")
    assert await client.call("EXISTS k") == 0


async def test_locks_survive_a_restart(servers: Servers, tenure: Tenure, client: Client) -> None:
    commands = ["SET a ann NX EX 36000", "EXPIRE a 3600", "SETNX b bob", "SETNX c cid", "DEL c", "HSETNX h ann 2"]
    assert await client.pipeline(*commands) == [OK, 1, 1, 1, 1, 1]
    token = await client.call("TENURE.TOKEN a ann")
    await tenure.cluster.restart(0)
    await wait_until("the node is ready", tenure.node.is_ready)
    client = await connect(servers, tenure.port)
    assert await client.pipeline("MGET a b c", "TTL b", "TENURE.TOKEN a ann") == [["ann", "bob", None], -1, token]
    assert await hours_left(client, "a") == 1
    assert await client.call("HGETALL h") == ["ann", "2"]
    assert await client.pipeline("SETNX a bob", "EXPIRE a 7200", "DEL a", "SETNX a bob") == [0, 1, 1, 1]
    assert await client.call("TENURE.TOKEN a bob") > token
