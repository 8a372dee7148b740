"""Finds the addresses of hosts."""

import codecs
import contextlib
import socket
from functools import partial
from ipaddress import ip_address

from tenure._io import Address, Io
from tenure._signals import raise_if_from_handler
from tenure._sync import Latch, start_thread

# How long a connection waits for a look-up if an earlier one has found addresses.
REFRESH_WAIT_MAX = 0.25

# `socket` and `ssl` would import it at their first host name, when a worker may no longer read Python's own files.
codecs.lookup("idna")


class Resolver:
    """Looks a host up for each connection. While DNS is silent or fails, its last addresses count.

    `getaddrinfo` has no time limit and delays signal handlers, so it gets a thread. It does not get one of the default
    executor, where it would wait behind the work of the program.
    """

    def __init__(self) -> None:
        # Calls share a look-up while it is in progress.
        self._look_ups: dict[tuple[str, int], Latch[None]] = {}
        self._found: dict[tuple[str, int], list[Address]] = {}

    async def addresses(self, io: Io, host: str, port: int, timeout: float) -> list[Address]:
        """Raises `OSError` if the host has never had any."""
        with contextlib.suppress(ValueError):
            if "%" not in host:
                return [(socket.AF_INET if ip_address(host).version == 4 else socket.AF_INET6, (host, port))]
        look_up = self._begin(host, port)
        is_done = await io.wait(look_up, min(timeout, REFRESH_WAIT_MAX) if (host, port) in self._found else timeout)
        if (host, port) not in self._found:
            if not is_done:
                raise OSError(f"the DNS look-up of {host} timed out")
            look_up.result()
        return self._found[host, port]

    def _begin(self, host: str, port: int) -> Latch[None]:
        look_up = self._look_ups.get((host, port))
        if look_up and not look_up.is_done():
            return look_up
        try:
            look_up = self._look_ups[host, port] = start_thread("tenure-resolver", partial(self._look_up, host, port))
        except RuntimeError as error:
            raise_if_from_handler(error)
            # Python 3.12 starts no thread at the end of a program, when locks are still released.
            if (host, port) not in self._found:
                self._look_up(host, port)
            look_up = Latch()
            look_up.set(None)
        return look_up

    def _look_up(self, host: str, port: int) -> None:
        found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
        self._found[host, port] = [(one[0], one[4]) for one in found]
