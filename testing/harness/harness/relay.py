"""Accepts connections and forwards them: what the proxy and the network between the nodes have in common."""

import asyncio
import contextlib
import math
import socket
import struct
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import AsyncExitStack
from typing import Any

from harness.waiting import wait_until
from harness.wire import DISCONNECTED

Handler = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]

# From sock_diag(7).
NETLINK_SOCK_DIAG, SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST, INODE_OFFSET = 4, 20, 1, 84


async def listen(cleanup: AsyncExitStack, handler: Handler) -> int:
    """Calls `handler` for each connection to a free port, and closes the connection after it. Returns the port."""
    tasks: list[asyncio.Task[None]] = []

    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            await handler(reader, writer)
        except DISCONNECTED:
            pass
        finally:
            writer.close()

    async def stop() -> None:
        server.close()
        for task in tasks:
            task.cancel()
        for outcome in await asyncio.gather(*tasks, return_exceptions=True):
            if isinstance(outcome, Exception):
                raise RuntimeError("a connection was not forwarded") from outcome

    server = await asyncio.start_server(lambda *ends: tasks.append(asyncio.create_task(handle(*ends))), "127.0.0.1", 0)
    cleanup.push_async_callback(stop)
    return int(server.sockets[0].getsockname()[1])


async def forward(
    port: int,
    is_held_back: Callable[[], bool],
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
    is_lost: Callable[[], bool] = lambda: False,
    *,
    delay: Callable[[], float] = lambda: 0,
) -> None:
    """Connects a caller with a port. What is held back arrives later and in order, also the end of the connection."""

    async def wait_for_delivery() -> None:
        await wait_until("the traffic passes", lambda: not is_held_back(), math.inf)

    async def copy(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
        with contextlib.suppress(*DISCONNECTED):
            while data := await source.read(1 << 16):
                if seconds := delay():
                    # Real time: the length of the delay is the subject.
                    await asyncio.sleep(seconds)
                await wait_for_delivery()
                if not is_lost():
                    sink.write(data)
        await wait_for_delivery()

    await wait_for_delivery()
    from_callee, to_callee = await asyncio.open_connection("127.0.0.1", port)
    with contextlib.closing(to_callee):
        await run_until_first_ends(copy(reader, to_callee), copy(from_callee, writer))


async def run_until_first_ends(*coroutines: Coroutine[Any, Any, None]) -> None:
    tasks = [asyncio.create_task(coroutine) for coroutine in coroutines]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        done.pop().result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


def inode_of_other_end(connection: asyncio.StreamWriter) -> int:
    """The inode of the socket at the other end of a loopback connection; 0 if that is closed.

    `/proc/net/tcp` has it, too, but takes seconds to read on a machine with many connections.
    """
    source, source_port = connection.get_extra_info("peername")
    target, target_port = connection.get_extra_info("sockname")
    any_interface, no_cookie = bytes(4), b"\xff" * 8
    ends = struct.pack("!HH16s16s", source_port, target_port, socket.inet_aton(source), socket.inet_aton(target))
    request = struct.pack("=BBxxi", socket.AF_INET, socket.IPPROTO_TCP, -1) + ends + any_interface + no_cookie
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, NETLINK_SOCK_DIAG) as kernel:
        kernel.send(struct.pack("=IHH8x", 16 + len(request), SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST) + request)
        response = kernel.recv(4096)
    [kind] = struct.unpack_from("=H", response, 4)
    return int(struct.unpack_from("=I", response, INODE_OFFSET)[0]) if kind == SOCK_DIAG_BY_FAMILY else 0
