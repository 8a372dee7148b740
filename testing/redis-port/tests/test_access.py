"""API keys and TLS."""

import hashlib
import subprocess
from pathlib import Path

import pytest

import lua
from certificates import start_with_tls, tls_context
from harness.servers import PROGRAM, environment
from resp import (
    CLOSED,
    FORBIDDEN,
    LIMITED,
    OK,
    REJECTED,
    AnyError,
    Client,
    Command,
    connect,
    connect_anonymously,
    encode,
    evaluation,
)
from servers import PASSWORD, Servers, Tenure

READS: list[Command] = ["GET k", "MGET k", "GETRANGE k 0 1", "EXISTS k", "TTL k", "PTTL k", "TENURE.TOKEN k ann"]
WRITES: list[Command] = [
    *["SET k ann NX", "SETNX k ann", "MSETNX k ann", "SET k ann XX EX 9", "EXPIRE k 9", "PEXPIRE k 0"],
    *["SET k ann EX 9", "SETEX k 9 ann"],
    *["DEL k", "UNLINK k", "DELEX k", "DELIFEQ k ann", evaluation(lua.RELEASE, "k", "ann")],
]
SCRIPTS: list[Command] = [
    evaluation("return 1"),
    ("EVALSHA", hashlib.sha1(b"return 1").hexdigest(), 0),
    ("SCRIPT LOAD", "return 1"),
    "SCRIPT FLUSH",
]


async def connect_with_new_key(servers: Servers, tenure: Tenure, **fields: object) -> Client:
    created = await tenure.cluster.call("POST", "/v1/keys", {"name": "second", "roles": ["lock"], **fields})
    return await connect(servers, tenure.port, created["key"])


@pytest.mark.parametrize("storage", ["log"])
async def test_nothing_is_executed_before_auth(servers: Servers, tenure: Tenure, client: Client) -> None:
    stranger = await connect_anonymously(servers, tenure.port)
    for credentials in [[b"wrong"], [b"default", b"wrong"], [b""], [b"\xff"], [PASSWORD.encode(), b"wrong"]]:
        assert await stranger.call("AUTH", *credentials) == AnyError("WRONGPASS")
    for command in [*READS, *WRITES, *SCRIPTS, evaluation("not Lua"), "PING", "INFO", "ROLE", "SELECT 1", "CLIENT ID"]:
        assert await stranger.pipeline(command) == [AnyError("NOAUTH")], command
    assert await stranger.call("SCRIPT LOAD", "return 2") == AnyError("NOAUTH")
    assert await client.call("SCRIPT EXISTS", hashlib.sha1(b"return 2").hexdigest()) == [0]
    assert await stranger.pipeline(("AUTH anyone", PASSWORD), "SETNX k ann") == [OK, 1]


async def test_role_read_permits_only_reads(servers: Servers, tenure: Tenure, client: Client) -> None:
    reader = await connect_with_new_key(servers, tenure, roles=["read"])
    for _ in ["available", "held"]:
        assert await reader.pipeline(*READS) == await client.pipeline(*READS)
        for command in [*WRITES, *SCRIPTS]:
            assert await reader.pipeline(command) == [AnyError("NOPERM")], command
        await client.call("SETNX k ann")


async def test_key_reaches_only_its_prefixes(servers: Servers, tenure: Tenure, client: Client) -> None:
    limited = await connect_with_new_key(servers, tenure, prefixes=["ci/", "db2/"])
    for _ in ["available", "held"]:
        for command in [*READS, *WRITES, "MGET ci/k k", "MSETNX ci/k ann k ann"]:
            assert await limited.pipeline(command) == [AnyError("NOPERM")], command
        await client.call("SETNX k ann")
    assert await limited.pipeline("SETNX ci/k ann", "SELECT 1", "SETNX ci/k ann") == [1, OK, AnyError("NOPERM")]
    assert await limited.pipeline("SELECT 2", "SETNX k ann") == [OK, 1]


@pytest.mark.parametrize("storage", ["log"])
async def test_prefixes_apply_to_scans_scripts_and_transactions(
    servers: Servers, tenure: Tenure, client: Client
) -> None:
    limited = await connect_with_new_key(servers, tenure, prefixes=["ci/"])
    assert await client.call("SETNX k ann") == 1
    assert await limited.pipeline(("SETNX", b"ci/\xff", "ann"), "KEYS *", "SCAN 0") == [
        1,
        ["ci/\xff"],
        ["0", ["ci/\xff"]],
    ]
    assert await limited.run("redis.pcall('select', 1) redis.pcall('get', KEYS[1])", "ci/k") == FORBIDDEN
    assert (await limited.pipeline("MULTI", "GET k", "EXEC"))[-1] == FORBIDDEN
    watched, *_, executed = await limited.pipeline("WATCH k", "MULTI", "SETNX ci/k ann", "EXEC")
    assert [watched, executed, await limited.call("EXISTS ci/k")] == [FORBIDDEN, AnyError("EXECABORT", "Tenure"), 0]


@pytest.mark.parametrize("storage", ["log"])
async def test_transaction_needs_the_role_and_the_rate_for_each_command(
    servers: Servers, tenure: Tenure, client: Client
) -> None:
    limited = await connect_with_new_key(servers, tenure, requests_per_second=3)
    created = await tenure.cluster.call("POST", "/v1/keys", {"name": "reader", "roles": ["read"]})
    for sender in [limited, await connect(servers, tenure.port, created["key"])]:
        await sender.pipeline("MULTI", *["SETNX k ann"] * 500, "EXEC")
        assert await client.call("EXISTS k") == 0


async def test_lock_of_another_api_key_can_only_be_read(servers: Servers, tenure: Tenure, client: Client) -> None:
    other = await connect_with_new_key(servers, tenure, roles=["operator"])
    assert await client.call("SETNX k ann") == 1
    assert await other.pipeline("GET k", "SETNX k bob", "DELIFEQ k bob") == ["ann", 0, 0]
    for command in WRITES[3:]:
        assert await other.pipeline(command) == [FORBIDDEN], command
    assert await client.pipeline("TTL k", "DEL k") == [-1, 1]


async def test_auth_in_a_pipeline_applies_only_to_later_commands(tenure: Tenure, client: Client) -> None:
    created = await tenure.cluster.call("POST", "/v1/keys", {"name": "reader", "roles": ["read"]})
    replies = await client.pipeline("SETNX k ann", "DEL k", ("AUTH", created["key"]), "SETNX k ann")
    assert replies == [1, 1, OK, AnyError("NOPERM")]


async def test_exceeded_quota_is_an_error(servers: Servers, tenure: Tenure) -> None:
    limited = await connect_with_new_key(servers, tenure, held=2)
    assert [await limited.call("SETNX", key, "ann") for key in "abc"] == [1, 1, LIMITED]
    assert await limited.run(lua.ACQUIRE, "c", "ann", 600_000) == LIMITED
    assert [await limited.call("DEL a"), await limited.call("SETNX c ann")] == [1, 1]


async def test_exceeded_rate_is_an_error(servers: Servers, tenure: Tenure) -> None:
    limited = await connect_with_new_key(servers, tenure, requests_per_second=3)
    replies = await limited.pipeline(*(f"SETNX k{number} ann" for number in range(200)))
    assert replies[0] == 1
    assert LIMITED in replies
    assert all(reply in (1, LIMITED) for reply in replies)


async def test_holder_extends_and_releases_above_the_rate(servers: Servers, tenure: Tenure) -> None:
    limited = await connect_with_new_key(servers, tenure, requests_per_second=3)
    assert await limited.call("SET k ann NX EX 600") == OK
    extend = evaluation(lua.EXTEND, "k", "ann", 700_000)
    replies = await limited.pipeline(*["SET k bob NX"] * 200, extend, "WATCH k", "GET k", "MULTI", "DEL k", "EXEC")
    assert LIMITED in replies[:200]
    assert LIMITED not in replies[200:]
    assert replies[-1] == [1]


async def test_batch_with_a_released_key_extends_above_the_rate(servers: Servers, tenure: Tenure) -> None:
    limited = await connect_with_new_key(servers, tenure, requests_per_second=3)
    assert await limited.run(lua.ENTER, "k", "ann", 600_000) == 1
    batch = evaluation(lua.EXTEND_ENTERED, "released k", "ann", 700_000)
    acquires = [evaluation("return redis.call('setnx', KEYS[2], 'ann')", f"k l{number}") for number in range(100)]
    replies = await limited.pipeline(*acquires, *[batch] * 20)
    assert LIMITED in replies[:100]
    assert replies[100:] == [[None, 1]] * 20


async def test_command_that_exceeds_a_quota_with_one_key_acquires_none(servers: Servers) -> None:
    limited = await connect_with_new_key(servers, await servers.tenure(), held=2)
    assert await limited.pipeline("MSETNX a 1 b 2 c 3", "EXISTS a b c", "MSETNX a 1 b 2") == [LIMITED, 0, 1]


async def test_ttl_above_max_ttl_is_an_error(servers: Servers, tenure: Tenure) -> None:
    limited = await connect_with_new_key(servers, tenure, max_ttl=600)
    assert await limited.pipeline("SET k ann NX PX 600001", "SET k ann NX", "SETNX k ann") == [LIMITED] * 3
    assert await limited.call("SET k ann NX EX 600") == OK
    commands = ["EXPIRE k 601", "SET k ann XX", evaluation(lua.EXTEND, "k", "ann", 600_001)]
    assert await limited.pipeline(*commands) == [LIMITED] * 3
    assert 0 < await limited.call("TTL k") <= 600


async def test_removed_key_ends_the_access_of_open_connections(
    servers: Servers, tenure: Tenure, client: Client
) -> None:
    revoked = await connect_with_new_key(servers, tenure)
    assert await revoked.call("SETNX k ann") == 1
    await tenure.cluster.call("DELETE", "/v1/keys/second")
    for command in ["GET k", "DEL k", "SETNX l ann", evaluation("return 1")]:
        assert await revoked.pipeline(command) in ([AnyError("NOAUTH")], [AnyError("WRONGPASS")], [CLOSED])
    assert await client.call("MGET k l") == ["ann", None]


async def test_holder_keeps_its_lock_when_its_key_is_rotated(servers: Servers, tenure: Tenure) -> None:
    before = await connect_with_new_key(servers, tenure)
    assert await before.call("SETNX k ann") == 1
    rotated = await tenure.cluster.call("POST", "/v1/keys/second/rotate", {"overlap": 0})
    after = await connect(servers, tenure.port, rotated["key"])
    assert await after.pipeline("EXPIRE k 600", "DEL k") == [1, 1]


# The certificate `unknown` has no key.
WORKER_KEY = '[[keys]]\nname = "worker"\nroles = ["lock"]\nprefixes = ["jobs/"]'


async def test_port_with_tls_serves_no_plain_text(servers: Servers) -> None:
    port = (await start_with_tls(servers, WORKER_KEY)).port
    client = await connect(servers, port, tls=tls_context(servers.directory))
    plain = await connect_anonymously(servers, port)
    plain.writer.write(encode(("AUTH", PASSWORD)) + encode("SETNX k bob"))
    assert await plain.receive() in (CLOSED, REJECTED)
    assert await client.pipeline("SETNX k ann", ("ECHO", "a" * 100_000)) == [1, "a" * 100_000]


async def test_client_certificate_stands_for_its_key(servers: Servers) -> None:
    port = (await start_with_tls(servers, WORKER_KEY)).port
    worker = await connect_anonymously(servers, port, tls_context(servers.directory, "worker"))
    assert await worker.pipeline("SETNX jobs/k ann", "SETNX k ann") == [1, AnyError("NOPERM")]
    assert await worker.pipeline(("AUTH", PASSWORD), "SETNX k ann") == [OK, 1]
    for name in ["unknown", None]:
        stranger = await connect_anonymously(servers, port, tls_context(servers.directory, name))
        assert await stranger.call("GET jobs/k") == AnyError("NOAUTH")


def test_plain_text_beyond_loopback_needs_insecure(tmp_path: Path) -> None:
    def check(*arguments: str) -> subprocess.CompletedProcess[str]:
        command = [PROGRAM, "serve", "--check", "--config=/dev/null", "--redis-listen=0.0.0.0:7479", *arguments]
        return subprocess.run(command, cwd=tmp_path, env=environment({}), capture_output=True, text=True, check=False)

    refused = check()
    assert refused.returncode == 64
    assert "insecure" in refused.stderr
    assert check("--insecure").returncode == 0
