"""Commands that the network or the database delays do not change places with later ones."""

import asyncio
import subprocess

import pytest

import lua
from harness.waiting import LIMIT, wait_until
from histories import USUAL_RELEASE
from resp import CLOSED, NOT_EXECUTED, connect, evaluation, repeat_until_answered
from roster import wait_for_master
from servers import Servers, Storage

# Writes of the key `delayed` wait while this session has its advisory lock. Reads do not.
DELAY_WRITES = """
CREATE FUNCTION delay() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  IF NEW::text ~ ('delayed|' || encode('delayed', 'hex')) THEN PERFORM pg_advisory_xact_lock_shared(1); END IF;
  RETURN NEW;
END $$;
SELECT format('CREATE TRIGGER delay BEFORE INSERT OR UPDATE ON %I FOR EACH ROW EXECUTE FUNCTION delay()', relname)
FROM pg_stat_user_tables \\gexec
SELECT pg_try_advisory_lock(1)
"""
IS_WRITE_WAITING = "SELECT count(*) > 0 FROM pg_locks WHERE locktype = 'advisory' AND objid = 1 AND NOT granted"
# Seconds.
WRITE_DELAY = 0.6


@pytest.mark.parametrize("storage", ["log", "postgres"])
@pytest.mark.turns("storage")
async def test_release_at_a_replaced_master_leaves_a_later_grant_with_the_same_value(
    servers: Servers, storage: Storage
) -> None:
    tenure = await (servers.three_nodes if storage == "log" else servers.two_servers)(is_relayed=True)
    old = await wait_for_master(servers, tenure)
    # Each key is named by the time at which its release arrives.
    keys = ["before-failover", "with-recovery", "with-recovery-and-end", "after-recovery"]

    async def acquire_again(port: int) -> None:
        for key in keys:
            await repeat_until_answered(servers, port, evaluation(USUAL_RELEASE, key, "v"))
            acquire = evaluation(lua.ACQUIRE_OR_REENTER, key, "v", 600_000)
            assert await repeat_until_answered(servers, port, acquire) == 1

    def release(key: str) -> None:
        clients[key].send(evaluation(USUAL_RELEASE, key, "v"))

    await acquire_again(tenure.ports[old])
    relayed = await servers.relayed_port(tenure, old)
    clients = {key: await connect(servers, relayed if key.startswith("with") else tenure.ports[old]) for key in keys}
    old.hold_back()
    for key in keys[:-1]:
        release(key)
    clients["with-recovery-and-end"].writer.write_eof()
    await acquire_again(tenure.ports[await wait_for_master(servers, tenure)])
    old.recover()
    await wait_for_master(servers, tenure)
    release("after-recovery")
    replies = {key: await client.receive() for key, client in clients.items()}
    values = {key: await repeat_until_answered(servers, tenure.ports[old], f"GET {key}") for key in keys}
    assert values == dict.fromkeys(keys, "v")
    assert replies["after-recovery"] in (CLOSED, NOT_EXECUTED)


class Psql:
    """One session of PostgreSQL."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        assert process.stdin
        assert process.stdout
        self._input, self._output = process.stdin, process.stdout

    @classmethod
    async def open(cls, servers: Servers, url: str) -> "Psql":
        command = ["psql", "--no-psqlrc", "--quiet", "--tuples-only", "--no-align", "--set=ON_ERROR_STOP=1", url]
        process = await asyncio.create_subprocess_exec(*command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        servers.cleanup.push_async_callback(process.communicate, b"\\quit\n")
        return cls(process)

    async def ask(self, statements: str) -> bool:
        self._input.write(f"{statements};\n".encode())
        return await asyncio.wait_for(self._output.readline(), LIMIT) == b"t\n"


@pytest.mark.parametrize("action", ["closes", "stays"])
async def test_cleanup_on_another_connection_does_not_overtake_its_acquire(servers: Servers, action: str) -> None:
    """As redsync does when its acquire times out."""
    tenure = await servers.tenure("postgres")
    database = await Psql.open(servers, tenure.node.arguments[-1].removeprefix("--store="))
    assert await database.ask(DELAY_WRITES)
    first, second = await connect(servers, tenure.port), await connect(servers, tenure.port)
    first.send("SET delayed v NX EX 600")
    await wait_until("the acquire waits in the database", lambda: database.ask(IS_WRITE_WAITING))
    if action == "closes":
        first.close()
    cleanup = asyncio.create_task(second.run(USUAL_RELEASE, "delayed", "v"))
    # Real time: a cleanup that waits for its turn causes no event.
    await asyncio.wait([cleanup], timeout=WRITE_DELAY)
    assert await database.ask("SELECT pg_advisory_unlock(1)")
    assert await cleanup == 1
    assert await second.call("GET delayed") is None
