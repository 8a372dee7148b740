"""Locks of the Redis port as native clients and operators see them, and the other way round."""

import asyncio
import re
import subprocess

import pytest

import lua
from harness.cluster import Fields
from harness.servers import PROGRAM, ROOT, environment
from resp import FORBIDDEN, OK, REJECTED, Client, Status, connect, evaluation
from servers import PASSWORD, Servers, Tenure


def run_command_line(tenure: Tenure, *arguments: str) -> str:
    settings = environment({"TENURE_URL": tenure.node.url})
    return subprocess.run([PROGRAM, *arguments], env=settings, check=True, stdout=subprocess.PIPE, text=True).stdout


async def assert_is_unavailable(client: Client, value: str) -> None:
    assert await client.pipeline("GET k", "EXISTS k", "SET k ann NX", "MSETNX j ann k ann") == [value, 1, None, 0]
    assert await client.pipeline("SET k ann IFEQ ann", "DELIFEQ k ann", "EXISTS j") == [None, 0, 0]
    assert await client.pipeline("HEXISTS k ann", "TYPE k", "KEYS k") == [0, Status("string"), ["k"]]
    assert await client.pipeline("SET k ann XX EX 9", "GETSET k ann") == [FORBIDDEN] * 2
    assert await client.run(lua.ACQUIRE, "k", "ann", 600_000) == 0
    assert await client.call("TENURE.TOKEN k", value) is None
    for command in ["DEL k", "PEXPIRE k 1", "EXPIRE k 9000", f"DELIFEQ k {value}", evaluation(lua.RELEASE, "k", value)]:
        assert await client.pipeline(command) == [FORBIDDEN], command
    assert await client.run("redis.pcall('del', KEYS[1]) return 1", "k") == FORBIDDEN


@pytest.mark.parametrize("fields", [{}, {"mode": "shared"}, {"permits": 3}], ids=["exclusive", "shared", "semaphore"])
async def test_native_holder_excludes_redis_clients(tenure: Tenure, client: Client, fields: Fields) -> None:
    grant = await tenure.cluster.call("POST", "/v1/locks/k/acquire", {"ttl": 600, **fields})
    await assert_is_unavailable(client, f"tenure:{grant['token']}")
    await tenure.cluster.release(grant)
    assert await client.call("SETNX k ann") == 1
    assert await client.call("TENURE.TOKEN k ann") > grant["token"]


async def test_native_holder_does_not_pass_for_a_redis_client(tenure: Tenure, client: Client) -> None:
    assert await client.call("SETNX model ann") == 1
    [holder] = (await tenure.cluster.view("model"))["holders"]
    fields = {"ttl": 600, "owner": holder["owner"], "note": holder["note"]}
    grant = await tenure.cluster.call("POST", "/v1/locks/k/acquire", fields)
    await assert_is_unavailable(client, f"tenure:{grant['token']}")


async def test_delay_excludes_redis_clients(tenure: Tenure, client: Client) -> None:
    await tenure.cluster.release(await tenure.cluster.call("POST", "/v1/locks/k/acquire", {"at_least": 600}))
    await assert_is_unavailable(client, "tenure:0")


@pytest.mark.parametrize("storage", ["log"])
async def test_queue_excludes_redis_clients(servers: Servers, tenure: Tenure, client: Client) -> None:
    assert await client.call("SETNX held bob") == 1
    request = {"locks": [{"name": "k"}, {"name": "held"}], "wait": 600, "hold": 5, "request_id": "waits-for-both"}
    servers.cleanup.callback(asyncio.create_task(tenure.cluster.call("POST", "/v1/acquire", request)).cancel)
    await tenure.cluster.wait_for_queue("k", 1)
    await assert_is_unavailable(client, "tenure:0")


async def test_native_client_waits_for_a_redis_client_and_goes_first(tenure: Tenure, client: Client) -> None:
    assert await client.call("SET k ann NX EX 600") == OK
    token = await client.call("TENURE.TOKEN k ann")
    waiter = asyncio.create_task(tenure.cluster.acquire("k"))
    await tenure.cluster.wait_for_queue("k", 1)
    assert await client.pipeline("GET k", "EXPIRE k 900", "DEL k", "SETNX k bob") == ["ann", 1, 1, 0]
    assert (await waiter)["token"] > token


async def test_native_waiter_gets_a_shortened_lock(tenure: Tenure, client: Client) -> None:
    assert await client.call("SETNX k ann") == 1
    waiter = asyncio.create_task(tenure.cluster.acquire("k"))
    await tenure.cluster.wait_for_queue("k", 1)
    # Over a database, a TTL that ends before its write does gets no reply.
    assert await client.call("PEXPIRE k 2000") == 1
    grant = await waiter
    assert await client.call("GET k") == f"tenure:{grant['token']}"


async def test_operator_sees_the_value_and_can_break_the_lock(tenure: Tenure, client: Client) -> None:
    assert await client.call("SETNX k", b"ann%\xff") == 1
    assert "redis:ann%25%FF" in run_command_line(tenure, "why", "k")
    token = await client.call("TENURE.TOKEN k", b"ann%\xff")
    run_command_line(tenure, "break", "k", f"--token={token}", "--reason=test")
    assert await client.run(lua.EXTEND, "k", b"ann%\xff", 600_000) == 0
    assert await client.call("SETNX k bob") == 1


@pytest.mark.parametrize("storage", ["log"])
async def test_rejections_are_counted_and_the_first_of_each_kind_is_logged(tenure: Tenure, client: Client) -> None:
    assert await client.pipeline("SETNX k ann", "SETNX k bob", "GET l") == [1, 0, None]
    assert await tenure.metric("tenure_redis_rejections_total") == 0
    assert await client.pipeline(*["SET l cached", "HSET l f cached"] * 3) == [REJECTED] * 6
    assert await tenure.metric("tenure_redis_rejections_total") == 6
    assert len(await tenure.wait_for_events("redis_command_rejected", 2)) == 2
    assert PASSWORD not in tenure.node.log.read_text()


async def test_example_of_the_page_runs_as_printed(servers: Servers) -> None:
    tenure = await servers.tenure()
    (servers.directory / ".local/state/tenure").mkdir(parents=True)
    (servers.directory / ".local/state/tenure/api-key").write_text(PASSWORD)
    example = re.search(r"```console\n(.*?)```", (ROOT / "docs/reference/redis-port.md").read_text(), re.DOTALL)
    assert example
    lines = example[1].replace("7479", str(tenure.port)).splitlines()
    script = "\n".join(line.removeprefix("$ ") for line in lines if line.startswith("$ "))
    output = subprocess.check_output(["sh", "-ec", f"HOME=$PWD\n{script}"], cwd=servers.directory, text=True)
    printed = "".join(f"{line}\n" for line in lines if not line.startswith("$ "))
    assert re.fullmatch(re.sub(r"\d", r"\\d", printed), output)
    assert await (await connect(servers, tenure.port)).call("GET deploy") == "ann"
