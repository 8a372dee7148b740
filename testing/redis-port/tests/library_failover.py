"""Faults of the master, and lock libraries that find it through Sentinels."""

import signal
from collections.abc import Awaitable, Callable

from harness.cluster import Node
from harness.waiting import LIMIT, wait_until
from lock_libraries import Library, LibraryClient
from resp import connect_anonymously, repeat_until_answered
from servers import MASTER_NAME, Servers, Storage, Tenure

Fault = Callable[[Node], Awaitable[None]]


async def killed(node: Node) -> None:
    node.kill()


async def drained(node: Node) -> None:
    node.is_faulty = True
    node.process.send_signal(signal.SIGTERM)
    await wait_until(f"node {node.number} has ended", lambda: node.process.poll() is not None)


async def silent(node: Node) -> None:
    node.silence()


async def prepare_sentinels(servers: Servers, storage: Storage) -> Tenure:
    """Three nodes, or two servers over PostgreSQL, with a short drain. They are not started yet."""
    tenure = servers.prepare(3 if storage == "log" else 2, [f"--redis-sentinel={MASTER_NAME}", "--drain=1s"])
    servers.choose_storage(tenure, storage)
    return tenure


async def start_with_sentinels(
    servers: Servers, library: Library, tenure: Tenure, detects_silence: bool = False
) -> LibraryClient:
    """The master is the first Sentinel, so that a fault hits both."""
    master = await find_master(servers, tenure)
    ports = [tenure.ports[node] for node in sorted(tenure.ports, key=lambda node: node is not master)]
    client = await LibraryClient.start(servers.cleanup, library, ports, MASTER_NAME, detects_silence)
    await client.warm_up()
    return client


async def find_master(servers: Servers, tenure: Tenure) -> Node:
    async def ask(port: int) -> int | None:
        client = await connect_anonymously(servers, port)
        others, address = await client.pipeline(
            f"SENTINEL SENTINELS {MASTER_NAME}", f"SENTINEL GET-MASTER-ADDR-BY-NAME {MASTER_NAME}"
        )
        client.close()
        knows_all = isinstance(others, list) and len(others) == len(tenure.ports) - 1
        return int(address[1]) if knows_all and isinstance(address, list) else None

    async def find() -> Node | None:
        named = {await ask(port) for port in tenure.ports.values()}
        return next((node for node, port in tenure.ports.items() if named == {port}), None)

    return await wait_until("all nodes name one master", find)


async def wait_for_renewal(servers: Servers, tenure: Tenure, key: str) -> None:
    port = next(port for node, port in tenure.ports.items() if not node.is_faulty)
    remaining = [await repeat_until_answered(servers, port, ("PTTL", key))]

    async def has_risen() -> bool:
        remaining.append(await repeat_until_answered(servers, port, ("PTTL", key)))
        assert remaining[-1] >= 0, "the lock is lost"
        # An election can add a little time, too.
        return bool(remaining[-1] > min(remaining) + 3000)

    await wait_until("the library renews its lock", has_risen, 2 * LIMIT)
