"""What threads and asyncio do differently: connect, sleep, and wait for another thread.

Everything else in this package is written once, as `async def`. With `BlockingIo` such a coroutine never suspends, and
`run` carries it out like a plain function, with or without an event loop in the thread.
"""

import asyncio
import contextlib
import os
import selectors
import socket
import ssl
import time
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any, Protocol, TypeVar
from weakref import WeakSet

from tenure._http import Stream
from tenure._sync import Latch

T = TypeVar("T")

# What one call reads at most.
_RECEIVE_BYTES = 64 * 1024


def run(coroutine: Coroutine[Any, Any, T]) -> T:
    """Carries out a coroutine over `BlockingIo`, and returns its result."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        value: T = end.value
        return value
    coroutine.close()
    raise RuntimeError("a blocking call has suspended")


class Io(Protocol):
    """How a call connects and waits."""

    async def connect(self, host: str, port: int, timeout: float) -> Stream:
        """A TCP connection."""

    async def connect_unix(self, path: str, timeout: float) -> Stream:
        """A connection to a Unix socket."""

    async def start_tls(self, stream: Stream, tls: ssl.SSLContext, host: str, timeout: float) -> Stream:
        """The same connection with TLS."""

    async def sleep(self, seconds: float) -> None:
        """Waits."""

    async def wait(self, latch: Latch[Any], seconds: float | None = None) -> bool:
        """Waits for what another thread does, at most so many seconds. Returns whether it is done."""


async def result(io: Io, latch: Latch[T]) -> T:
    """Waits for a latch without limit. Returns its value or raises its error."""
    await io.wait(latch)
    return latch.result()


# All of this process, also those that another thread is opening.
_streams: "WeakSet[BlockingStream | LoopStream]" = WeakSet()


def forget_streams() -> None:
    """Leaves all connections to the process that this one was forked from."""
    for stream in list(_streams):
        stream.close()


class BlockingStream:
    """A socket that blocks."""

    def __init__(self, connected: socket.socket) -> None:
        self.socket = connected
        _streams.add(self)

    def set_timeout(self, seconds: float) -> None:
        self.socket.settimeout(seconds)

    async def send(self, data: bytes) -> None:
        self.socket.sendall(data)

    async def receive(self) -> bytes:
        return self.socket.recv(_RECEIVE_BYTES)

    async def is_readable(self, seconds: float) -> bool:
        # TLS may have decrypted more than the last call returned.
        is_pending = isinstance(self.socket, ssl.SSLSocket) and self.socket.pending() > 0
        return is_pending or _is_readable(self.socket, seconds)

    def is_open(self) -> bool:
        return _is_open(self.socket)

    def close(self) -> None:
        self.socket.close()

    def shut_down(self) -> None:
        _shut_down(self.socket)
        self.socket.close()


class BlockingIo:
    """For threads, and for the greenlets of gevent and eventlet."""

    async def connect(self, host: str, port: int, timeout: float) -> Stream:
        failure: OSError | None = None
        for family, kind, protocol, _, address in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM):
            try:
                stream = _connect(socket.socket(family, kind, protocol), address, timeout)
                stream.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                return stream
            except OSError as error:
                failure = error
        raise failure or OSError(f"{host} has no address")

    async def connect_unix(self, path: str, timeout: float) -> Stream:
        return _connect(socket.socket(socket.AF_UNIX), path, timeout)

    async def start_tls(self, stream: Stream, tls: ssl.SSLContext, host: str, timeout: float) -> Stream:
        assert isinstance(stream, BlockingStream)
        stream.set_timeout(timeout)
        # The new socket has taken over the old one.
        encrypted = tls.wrap_socket(stream.socket, server_hostname=host, do_handshake_on_connect=False)
        stream = BlockingStream(encrypted)
        try:
            encrypted.do_handshake()
        except BaseException:
            stream.close()
            raise
        return stream

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    async def wait(self, latch: Latch[Any], seconds: float | None = None) -> bool:
        return latch.is_done() or latch.wait(seconds)


def _connect(new: socket.socket, address: Any, timeout: float) -> BlockingStream:
    stream = BlockingStream(new)
    try:
        new.settimeout(timeout)
        new.connect(address)
    except BaseException:
        new.close()
        raise
    return stream


class LoopStream:
    """A socket in an event loop."""

    def __init__(self, connected: socket.socket) -> None:
        self.socket = connected
        _streams.add(self)
        self._timeout = 0.0
        self._is_receiving = False

    def set_timeout(self, seconds: float) -> None:
        self._timeout = seconds

    async def send(self, data: bytes) -> None:
        async with asyncio.timeout(self._timeout):
            await asyncio.get_running_loop().sock_sendall(self.socket, data)

    async def receive(self) -> bytes:
        # `sock_recv` of the loop could lose what it has read when the task is cancelled.
        while True:
            try:
                return self.socket.recv(_RECEIVE_BYTES)
            except (BlockingIOError, InterruptedError):
                if not await self.is_readable(self._timeout):
                    raise TimeoutError from None

    async def is_readable(self, seconds: float) -> bool:
        descriptor, loop = self.socket.fileno(), asyncio.get_running_loop()
        if descriptor < 0:
            # It was closed, as the next call reports.
            return True
        is_readable = asyncio.Event()
        loop.add_reader(descriptor, is_readable.set)
        self._is_receiving = True
        try:
            async with asyncio.timeout(seconds):
                return await is_readable.wait()
        except TimeoutError:
            return False
        finally:
            self._is_receiving = False
            loop.remove_reader(descriptor)

    def is_open(self) -> bool:
        return _is_open(self.socket)

    def close(self) -> None:
        self.socket.close()

    def shut_down(self) -> None:
        _shut_down(self.socket)
        # A loop does not notice that a socket is closed. The task that receives closes it.
        if not self._is_receiving:
            self.socket.close()


class LoopTlsStream:
    """TLS over a socket in an event loop."""

    def __init__(self, stream: LoopStream, tls: ssl.SSLContext, host: str) -> None:
        self._stream = stream
        self._received, self._to_send = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = tls.wrap_bio(self._received, self._to_send, server_hostname=host)

    async def handshake(self) -> None:
        """Must be the first call."""
        await self._complete(self._tls.do_handshake)
        await self._flush()

    def set_timeout(self, seconds: float) -> None:
        self._stream.set_timeout(seconds)

    async def send(self, data: bytes) -> None:
        self._tls.write(data)
        await self._flush()

    async def receive(self) -> bytes:
        try:
            return await self._complete(lambda: self._tls.read(_RECEIVE_BYTES))
        except ssl.SSLZeroReturnError:
            return b""

    async def is_readable(self, seconds: float) -> bool:
        return bool(self._tls.pending() or self._received.pending) or await self._stream.is_readable(seconds)

    def is_open(self) -> bool:
        return self._stream.is_open()

    def close(self) -> None:
        self._stream.close()

    def shut_down(self) -> None:
        self._stream.shut_down()

    async def _complete(self, step: Callable[[], T]) -> T:
        """Repeats a step until it has received what it needs."""
        while True:
            try:
                return step()
            except ssl.SSLWantReadError:
                await self._flush()
                if received := await self._stream.receive():
                    self._received.write(received)
                else:
                    self._received.write_eof()

    async def _flush(self) -> None:
        if data := self._to_send.read():
            await self._stream.send(data)


class LoopIo:
    """For the coroutines of asyncio."""

    async def connect(self, host: str, port: int, timeout: float) -> Stream:
        loop = asyncio.get_running_loop()
        found = await _within(timeout, loop.getaddrinfo(host, port, type=socket.SOCK_STREAM))
        failure: OSError | None = None
        for family, kind, protocol, _, address in found:
            connected = socket.socket(family, kind, protocol)
            try:
                connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                return await _connected(connected, address, timeout)
            except OSError as error:
                failure = error
        raise failure or OSError(f"{host} has no address")

    async def connect_unix(self, path: str, timeout: float) -> Stream:
        return await _connected(socket.socket(socket.AF_UNIX), path, timeout)

    async def start_tls(self, stream: Stream, tls: ssl.SSLContext, host: str, timeout: float) -> Stream:
        assert isinstance(stream, LoopStream)
        stream.set_timeout(timeout)
        encrypted = LoopTlsStream(stream, tls, host)
        await encrypted.handshake()
        return encrypted

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def wait(self, latch: Latch[Any], seconds: float | None = None) -> bool:
        if latch.is_done():
            return True
        loop, is_over = asyncio.get_running_loop(), asyncio.Event()
        notify = partial(call_soon, loop, is_over.set)
        timer = None if seconds is None else loop.call_later(seconds, is_over.set)
        try:
            latch.listen(notify)
            await is_over.wait()
        finally:
            latch.unlisten(notify)
            if timer:
                timer.cancel()
        return latch.is_done()


def call_soon(loop: asyncio.AbstractEventLoop, function: Callable[[], object]) -> None:
    """Calls a function in an event loop, from any thread. Does nothing if the loop is closed."""
    with contextlib.suppress(RuntimeError):
        loop.call_soon_threadsafe(function)


async def _within(timeout: float | None, work: Awaitable[T]) -> T:
    async with asyncio.timeout(timeout):
        return await work


async def _connected(new: socket.socket, address: Any, timeout: float) -> LoopStream:
    new.setblocking(False)
    stream = LoopStream(new)
    try:
        await _within(timeout, asyncio.get_running_loop().sock_connect(new, address))
    except BaseException:
        new.close()
        raise
    return stream


def _shut_down(connected: socket.socket) -> None:
    # It may have ended before.
    with contextlib.suppress(OSError):
        connected.shutdown(socket.SHUT_RDWR)


def _is_open(idle: socket.socket) -> bool:
    """Whether nothing has come on an idle connection: neither its end nor bytes without a request."""
    return not _is_readable(idle, 0)


def _is_readable(connected: socket.socket, seconds: float) -> bool:
    with selectors.DefaultSelector() as selector:
        try:
            selector.register(connected, selectors.EVENT_READ)
        except ValueError:
            # It was closed, as the next call reports.
            return True
        return bool(selector.select(seconds))


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=forget_streams)
