"""The protocol, pipelines, and the life of a connection."""

import asyncio
import random
import signal
import subprocess
import tomllib
from pathlib import Path

import pytest

import lua
from harness.servers import PROGRAM, environment
from harness.waiting import wait_until
from machine_stalls import repeat_after_stall
from resp import (
    CLOSED,
    LIMITED,
    OK,
    PONG,
    REJECTED,
    AnyError,
    Client,
    Command,
    connect,
    connect_anonymously,
    encode,
    evaluation,
)
from servers import PASSWORD, Servers, Storage, Tenure, wait_until_not_ready

KIB = 1024
# For what does not depend on the storage.
on_the_log = pytest.mark.parametrize("storage", ["log"])


async def raw_reply(client: Client, command: Command) -> bytes:
    client.send(command, "PING")
    return (await client.reader.readuntil(b"+PONG\r\n")).removesuffix(b"+PONG\r\n")


@on_the_log
async def test_hello_authenticates_and_chooses_the_protocol(servers: Servers, tenure: Tenure) -> None:
    client = await connect_anonymously(servers, tenure.port)
    assert await client.call("HELLO 3") == AnyError("NOAUTH")
    assert await client.call("HELLO 3 AUTH default wrong") == AnyError("WRONGPASS")
    fields = await client.call("HELLO 3 AUTH anyone", PASSWORD, "SETNAME", "worker")
    assert fields.keys() >= {"server", "version", "proto", "id", "mode", "role", "modules"}
    assert [fields[name] for name in ["version", "proto", "mode", "role"]] == ["8.4.0", 3, "standalone", "master"]
    assert await client.call("CLIENT ID") == fields["id"]
    assert await client.call("HELLO 4") == AnyError("NOPROTO")
    assert await client.call("HELLO") == fields
    items = await client.call("HELLO 2")
    assert dict(zip(items[::2], items[1::2], strict=True)) == {**fields, "proto": 2}


@on_the_log
@pytest.mark.parametrize(("protocol", "nil"), [(2, b"$-1\r\n"), (3, b"_\r\n")])
async def test_nil_has_the_form_of_the_protocol(client: Client, protocol: int, nil: bytes) -> None:
    await client.pipeline(("HELLO", protocol), "SETNX k ann")
    for command in ["GET l", "SET k bob NX", "TENURE.TOKEN k bob", evaluation("return false")]:
        assert await raw_reply(client, command) == nil
    assert await raw_reply(client, "MGET k l") == b"*2\r\n$3\r\nann\r\n" + nil


@on_the_log
async def test_hello_in_a_pipeline_changes_only_later_replies(client: Client) -> None:
    client.send("SETNX k ann", "SET k bob NX", "HELLO 3", "SET k bob NX", "PING")
    replies = await client.reader.readuntil(b"+PONG\r\n")
    assert replies.startswith(b":1\r\n$-1\r\n%")
    assert replies.endswith(b"\r\n_\r\n+PONG\r\n")


@on_the_log
async def test_commands_of_a_handshake_are_answered(servers: Servers, tenure: Tenure, client: Client) -> None:
    assert await client.pipeline("PING", "ping hello", "ECHO hello") == [PONG, "hello", "hello"]
    assert await client.pipeline("CLIENT SETINFO LIB-NAME test", "client setname worker") == [OK, OK]
    assert await client.call("CLIENT MAINT_NOTIFICATIONS ON") == AnyError("ERR")
    assert await client.call("ROLE") == ["master", 0, []]
    other = await connect(servers, tenure.port)
    assert await other.call("CLIENT ID") != await client.call("CLIENT ID")
    for command in ["INFO", "INFO server"]:
        assert {"server_name:tenure", "redis_version:8.4.0"} <= set((await client.call(command)).split("\r\n"))
    assert {"role:master", "loading:0", "cluster_enabled:0"} <= set((await client.call("INFO")).split("\r\n"))


@on_the_log
async def test_probes_of_clients_are_not_counted_as_rejections(tenure: Tenure, client: Client) -> None:
    assert await client.pipeline("WAIT 0 0", "WAITAOF 0 0 0", "CLUSTER NODES") == [0, [0, 0], AnyError("ERR")]
    assert await client.pipeline("CLIENT GETNAME", "CLIENT SETNAME ann", "CLIENT GETNAME") == [None, OK, "ann"]
    for name, value in {"timeout": "0", "databases": "16", "replica-read-only": "yes"}.items():
        assert await client.call("CONFIG GET", name) == [name, value]
    assert await tenure.metric("tenure_redis_rejections_total") == 0
    assert await client.pipeline("WAIT 1 0", "CONFIG GET save", "CONFIG SET timeout 1") == [REJECTED] * 3


async def test_quit_comes_after_earlier_commands_and_before_later_ones(
    servers: Servers, tenure: Tenure, client: Client
) -> None:
    assert await client.pipeline("SETNX a ann", "QUIT", "SETNX b ann") == [1, OK, CLOSED]
    assert await (await connect(servers, tenure.port)).call("MGET a b") == ["ann", None]


@on_the_log
async def test_inline_commands_are_executed(client: Client) -> None:
    client.writer.write(b"PING\r\n\r\nset  k ann NX\nGET k\r\n*0\r\n" + encode("DEL k"))
    assert [await client.receive() for _ in range(4)] == [PONG, OK, "ann", 1]


@on_the_log
async def test_command_can_arrive_byte_by_byte(client: Client) -> None:
    for byte in encode(("SET k", b"a\r\nb", "NX")):
        client.writer.write(bytes([byte]))
        # Real time: the server is to read each byte by itself.
        await asyncio.sleep(0.002)
    assert await client.receive() == OK
    assert await client.call("GET k") == "a\r\nb"


@on_the_log
async def test_malformed_input_ends_only_its_connection(servers: Servers, tenure: Tenure, client: Client) -> None:
    lengths = [b"*x\r\n", b"*1\r\n$-1\r\n", b"*1\r\n$x\r\n", b"*1\r\n$99999999999999999999\r\n", b"*9999999999\r\n"]
    for malformed in [*lengths, b"*1\r\n:1\r\n", b"*1\r\n*1\r\n$4\r\nPING\r\n", b"*1\r\n$4\r\nPINGPING\r\n"]:
        other = await connect(servers, tenure.port)
        other.writer.write(encode("GET k") + malformed)
        error = LIMITED if malformed == b"*9999999999\r\n" else AnyError("ERR")
        assert [await other.receive() for _ in range(3)] == [None, error, CLOSED], malformed
    assert await client.call("PING") == PONG


@on_the_log
async def test_error_with_input_in_it_is_one_line(client: Client) -> None:
    commands: list[Command] = [("", b"X\r\n+OK"), ("CLIENT", b"X\r\n+OK"), evaluation("error(ARGV[1])", "", "X\r\n+OK")]
    for command in commands:
        assert await client.pipeline(command, "PING") == [AnyError("ERR"), PONG]
    for field in ["ok", "err"]:
        await client.run(f"return {{{field} = ARGV[1]}}", "", "X\r\n+OK")
        assert await client.call("PING") == PONG


@on_the_log
async def test_command_has_limits_of_arguments_and_bytes(servers: Servers, tenure: Tenure, client: Client) -> None:
    assert await client.run("return #ARGV", "", *["a"] * 65_533) == 65_533
    assert await client.call("ECHO", "a" * 255 * KIB) == "a" * 255 * KIB
    for command in [evaluation("return #ARGV", "", *["a"] * 65_534), "MGET" + " a" * 2048, ("ECHO", "a" * 256 * KIB)]:
        assert await (await connect(servers, tenure.port)).pipeline(command) == [LIMITED]


@on_the_log
async def test_command_has_at_most_4_kib_before_auth(servers: Servers, tenure: Tenure) -> None:
    for too_long in [encode(("AUTH", "a" * 4 * KIB)), b"a" * 5 * KIB]:
        client = await connect_anonymously(servers, tenure.port)
        assert await client.call("AUTH", "a" * 3 * KIB) == AnyError("WRONGPASS")
        client.writer.write(too_long)
        assert [await client.receive(), await client.receive()] == [LIMITED, CLOSED]
    client = await connect_anonymously(servers, tenure.port)
    assert await client.pipeline(("AUTH", PASSWORD), ("ECHO", "a" * 8 * KIB)) == [OK, "a" * 8 * KIB]


async def test_pipeline_keeps_the_order_on_each_key(client: Client, generator: random.Random) -> None:
    commands: list[Command] = []
    expected: list[object] = []
    holders: dict[str, str] = {}
    for number in range(200):
        key, value = generator.choice("abcdefgh"), f"v{number}"
        holder = holders.get(key)
        if generator.random() < 0.3:
            commands.append(f"MGET {key} a")
            expected.append([holder, holders.get("a")])
        elif holder:
            commands.append(generator.choice([f"DEL {key}", evaluation(lua.RELEASE, key, holders.pop(key))]))
            expected.append(1)
        else:
            commands.append(generator.choice([f"SETNX {key} {value}", evaluation(lua.ACQUIRE, key, value, 600_000)]))
            expected.append(1)
            holders[key] = value
    assert await client.pipeline(*commands) == expected


@on_the_log
async def test_pipeline_can_be_longer_than_the_commands_in_progress(client: Client) -> None:
    commands = [command for number in range(1100) for command in [f"SETNX k{number} ann", f"ECHO {number}"]]
    assert await client.pipeline(*commands) == [reply for number in range(1100) for reply in [1, str(number)]]


@on_the_log
async def test_pipelined_commands_share_syncs(tenure: Tenure, client: Client) -> None:
    """The scheduler decides how many do. Without sharing, each command would have a sync."""
    before, count = await tenure.metric("tenure_log_sync_seconds_count"), 2500
    assert await client.pipeline(*(f"SETNX k{number} ann" for number in range(count))) == [1] * count
    assert 0 < await tenure.metric("tenure_log_sync_seconds_count") - before < count / 2


async def test_lock_outlasts_its_connection(servers: Servers, tenure: Tenure, client: Client) -> None:
    assert await client.pipeline("SET k ann NX EX 600", "QUIT", "PING") == [OK, OK, CLOSED]
    other = await connect(servers, tenure.port)
    assert await other.pipeline("SETNX k bob", "DELIFEQ k ann") == [0, 1]


def test_settings_come_from_variables_and_the_port_is_off_without_them(tmp_path: Path) -> None:
    def check(settings: dict[str, str]) -> object:
        command = [PROGRAM, "serve", "--check", "--config=/dev/null"]
        output = subprocess.check_output(command, cwd=tmp_path, env=environment(settings), text=True)
        return tomllib.loads(output).get("redis", {})

    assert check({}) in ({}, {"listen": []})
    settings = {"listen": "127.0.0.1:7479", "sentinel": "locks", "advertise": "locks.example:1234"}
    variables = {f"TENURE_REDIS_{name.upper()}": value for name, value in settings.items()}
    assert check(variables) == {**settings, "listen": [settings["listen"]]}


async def test_idle_connection_stays_open(servers: Servers) -> None:
    tenure = await servers.tenure(config='[server]\nidle_timeout = "1s"')
    client = await connect(servers, tenure.port)
    # Real time: longer than the limit of HTTP connections.
    await asyncio.sleep(2.5)
    assert await client.call("PING") == PONG


async def test_connection_that_was_idle_longest_makes_room(servers: Servers) -> None:
    tenure = await servers.tenure(config="[limits]\nconnections = 16")
    clients = [await connect(servers, tenure.port) for _ in range(32)]
    assert await clients[0].receive() == CLOSED
    assert await clients[-1].call("SETNX k ann") == 1


async def test_holder_can_extend_and_release_during_a_drain(servers: Servers) -> None:
    await repeat_after_stall(lambda: extend_and_release_during_a_drain(servers))


async def extend_and_release_during_a_drain(servers: Servers) -> None:
    """A draining server closes a connection that has been idle for a second."""
    tenure = await servers.tenure("sqlite", ["--drain=10m"])
    client = await connect(servers, tenure.port)
    assert await client.call("SET k ann NX EX 600") == OK
    tenure.node.process.send_signal(signal.SIGTERM)
    try:
        await wait_until_not_ready(tenure.node)
    except RuntimeError:
        # Without a connection the node has ended, which the replies show.
        assert tenure.node.process.poll() == 0
    replies = [await client.run(lua.EXTEND, "k", "ann", 900_000), await client.run(lua.RELEASE, "k", "ann")]
    assert replies == [1, 1]
    await wait_until("the node has stopped", lambda: tenure.node.process.poll() == 0)
    assert await client.receive() == CLOSED


async def test_open_connections_do_not_delay_a_stop(servers: Servers, storage: Storage) -> None:
    tenure = await servers.tenure(storage, ["--drain=10m"])
    clients = [await connect(servers, tenure.port), await connect_anonymously(servers, tenure.port)]
    tenure.node.process.send_signal(signal.SIGTERM)
    await wait_until("the node has stopped", lambda: tenure.node.process.poll() == 0)
    assert [await client.receive() for client in clients] == [CLOSED] * 2
