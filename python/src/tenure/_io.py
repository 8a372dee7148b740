"""What threads and asyncio do differently: connect, sleep, and wait for another thread.

Everything else in this package is written once, as `async def`. With `BlockingIo` such a coroutine never suspends, and
`run` carries it out like a plain function, with or without an event loop in the thread.

A connection belongs to the process that has opened it. A forked child only closes its copy of the descriptor.
"""

import asyncio
import contextlib
import errno
import os
import select
import socket
import ssl
import time
import weakref
from collections.abc import Callable, Coroutine
from functools import partial
from types import BuiltinFunctionType
from typing import Any, Protocol, TypeVar

from tenure import _process
from tenure._clock import now
from tenure._http import Stream
from tenure._signals import raise_if_from_handler
from tenure._sync import Latch, start_thread

T = TypeVar("T")
# The family of a socket, and the argument of its `connect`.
Address = tuple[int, Any]

# What one call reads at most.
_RECEIVE_BYTES = 64 * 1024
# How long a thread goes on waiting for a socket after the task that has started it was cancelled.
_SELECT_MAX = 1.0
# How sockets of all kinds report that nothing has come.
_NOTHING_YET = (BlockingIOError, TimeoutError, ssl.SSLWantReadError, ssl.SSLWantWriteError)


def run(coroutine: Coroutine[Any, Any, T]) -> T:
    """Carries out a coroutine over `BlockingIo`, and returns its result."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        value: T = end.value
        return value
    coroutine.close()
    raise RuntimeError("a blocking call has suspended: this is a bug in the package tenure, please report it")


class Io(Protocol):
    """How a call connects and waits."""

    async def connect(self, address: Address, timeout: float) -> Stream:
        """A connection by TCP or to a Unix socket."""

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


async def connect_to_any(io: Io, addresses: list[Address], timeout: float) -> Stream:
    """A connection to the first of the addresses that accepts one."""
    failure = OSError("the host has no address")
    for address in addresses:
        try:
            return await io.connect(address, timeout)
        except OSError as error:
            raise_if_from_handler(error)
            failure = error
    raise failure


class _Socket:
    """What the streams of threads and of asyncio have in common."""

    def __init__(self, opened: socket.socket) -> None:
        self.socket = opened
        self._process = _process.current()
        self._is_waiting = self._is_shut_down = False
        _sockets[weakref.ref(self, _sockets.pop)] = None

    def is_inherited(self) -> bool:
        return self._process is not _process.current()

    def close(self) -> None:
        try:
            self.socket.close()
        except OSError as error:
            raise_if_from_handler(error)

    def shut_down(self) -> None:
        if self.is_inherited():
            self.close()
            return
        self._is_shut_down = True
        try:
            self.socket.shutdown(socket.SHUT_RDWR)
        except OSError as error:
            # It has ended before.
            raise_if_from_handler(error)
        # Event loops, also that of eventlet, do not notice that a socket is closed. So the call that waits closes it.
        if not self._is_waiting:
            self.close()

    def _check_process(self) -> None:
        if self._process is not _process.current():
            self.close()
            raise OSError("the connection belongs to the process that this one was forked from")

    def _end_wait(self) -> None:
        self._is_waiting = False
        if self._is_shut_down:
            self.close()


# All of this process, also those that another thread is opening. A `WeakSet` cannot be read while it changes.
_sockets: dict[weakref.ref[_Socket], None] = {}
_has_closed_inherited = _process.PerProcess(list[bool])


def _close_inherited() -> None:
    """A server notices the end of a process only if no child keeps its connections open."""
    for reference in list(_sockets):
        if (one := reference()) and one.is_inherited():
            one.close()


if hasattr(os, "register_at_fork"):
    # It runs after the hook of `_process`, which was registered first.
    os.register_at_fork(after_in_child=_close_inherited)


def _new_socket(family: int) -> socket.socket:
    # For forks that call no hook.
    if not (has_closed := _has_closed_inherited.get()):
        _close_inherited()
        has_closed.append(True)
    return socket.socket(family, socket.SOCK_STREAM)


def _disable_delay(new: socket.socket) -> None:
    if new.family in (socket.AF_INET, socket.AF_INET6):
        new.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)


class BlockingStream(_Socket):
    """A socket that blocks."""

    def __init__(self, opened: socket.socket) -> None:
        super().__init__(opened)
        # What `is_readable` has received.
        self._early: bytes | None = None
        # Windows and eventlet have no `poll`, and that of gevent takes a millisecond.
        self._poll = select.poll() if isinstance(getattr(select, "poll", None), BuiltinFunctionType) else None
        if self._poll:
            self._poll.register(opened, select.POLLIN)

    def set_timeout(self, seconds: float) -> None:
        # Setting it is a system call.
        if self.socket.gettimeout() != seconds:
            self.socket.settimeout(seconds)

    async def send(self, data: bytes) -> None:
        self._check_process()
        self.socket.sendall(data)

    async def receive(self) -> bytes:
        self._check_process()
        if self._early is None:
            return self._receive()
        early, self._early = self._early, None
        return early

    async def is_readable(self, seconds: float) -> bool:
        self._check_process()
        return self._has_received(seconds)

    def is_open(self) -> bool:
        if self.is_inherited():
            return False
        try:
            if self._poll and not self._poll.poll(0):
                return True
            # With TLS, what has come may be a session ticket.
            return not self._has_received(0.0)
        except OSError as error:
            raise_if_from_handler(error)
            return False

    def _receive(self) -> bytes:
        try:
            self._is_waiting = True
            return self.socket.recv(_RECEIVE_BYTES)
        finally:
            self._end_wait()

    def _has_received(self, seconds: float) -> bool:
        if self._early is None:
            timeout = self.socket.gettimeout()
            self.socket.settimeout(seconds)
            try:
                self._early = self._receive()
            except _NOTHING_YET as error:
                raise_if_from_handler(error)
            self.socket.settimeout(timeout)
        return self._early is not None


class BlockingIo:
    """For threads, and for the greenlets of gevent and eventlet."""

    async def connect(self, address: Address, timeout: float) -> Stream:
        new = _new_socket(address[0])
        try:
            stream = BlockingStream(new)
            _disable_delay(new)
            new.settimeout(timeout)
            new.connect(address[1])
            return stream
        except BaseException:
            new.close()
            raise

    async def start_tls(self, stream: Stream, tls: ssl.SSLContext, host: str, timeout: float) -> Stream:
        assert isinstance(stream, BlockingStream)
        stream.set_timeout(timeout)
        # The new socket has taken over the old one.
        encrypted = tls.wrap_socket(stream.socket, server_hostname=host, do_handshake_on_connect=False)
        try:
            stream = BlockingStream(encrypted)
            encrypted.do_handshake()
            return stream
        except BaseException:
            encrypted.close()
            raise

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    async def wait(self, latch: Latch[Any], seconds: float | None = None) -> bool:
        return latch.is_done() or latch.wait(seconds)


class LoopStream(_Socket):
    """A socket in an event loop. The loop's own calls for sockets can lose what they have read when the task is
    cancelled, and look addresses up on the default executor."""

    def __init__(self, opened: socket.socket) -> None:
        super().__init__(opened)
        self._timeout = 0.0

    async def connect(self, address: Any) -> None:
        """Must be the first call."""
        code = self.socket.connect_ex(address)
        is_tcp = self.socket.family in (socket.AF_INET, socket.AF_INET6)
        # Windows has the second code. A Unix socket has it if its queue is full, and does not go on connecting.
        if code == errno.EINPROGRESS or (code == errno.EWOULDBLOCK and is_tcp):
            if not await self._is_ready(self._timeout, to_send=True):
                raise TimeoutError("timed out")
            code = self.socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if code:
            raise OSError(code, os.strerror(code))

    def set_timeout(self, seconds: float) -> None:
        self._timeout = seconds

    async def send(self, data: bytes) -> None:
        rest, until = memoryview(data), now() + self._timeout
        while rest:
            self._check_process()
            try:
                rest = rest[self.socket.send(rest) :]
                continue
            except BlockingIOError as error:
                raise_if_from_handler(error)
            if not await self._is_ready(until - now(), to_send=True):
                raise TimeoutError("timed out")

    async def receive(self) -> bytes:
        while (received := self.receive_now()) is None:
            if not await self._is_ready(self._timeout, to_send=False):
                raise TimeoutError("timed out")
        return received

    def receive_now(self) -> bytes | None:
        """`None`: nothing has come."""
        self._check_process()
        try:
            return self.socket.recv(_RECEIVE_BYTES)
        except BlockingIOError:
            # This is the usual case, and no handler raises it. A look at the traceback would cost more than the call.
            return None

    async def is_readable(self, seconds: float) -> bool:
        self._check_process()
        return await self._is_ready(seconds, to_send=False)

    def is_open(self) -> bool:
        try:
            return self.receive_now() is None
        except OSError as error:
            raise_if_from_handler(error)
            return False

    async def _is_ready(self, seconds: float, to_send: bool) -> bool:
        descriptor, loop = self.socket.fileno(), running_loop()
        if descriptor < 0:
            # It was closed, as the next call reports.
            return True
        is_ready: asyncio.Future[bool] = loop.create_future()
        add, remove = (loop.add_writer, loop.remove_writer) if to_send else (loop.add_reader, loop.remove_reader)
        timer = loop.call_later(seconds, _settle, is_ready, False)
        try:
            self._is_waiting = True
            add(descriptor, _settle, is_ready, True)
            return await is_ready
        except NotImplementedError:
            # The default loop of Windows cannot watch a socket.
            return await self._is_ready_on_thread(seconds, to_send)
        finally:
            timer.cancel()
            # A child shares the loop's epoll instance with its parent, and gets here when it collects the task.
            if not self.is_inherited():
                with contextlib.suppress(NotImplementedError):
                    remove(descriptor)
            self._end_wait()

    async def _is_ready_on_thread(self, seconds: float, to_send: bool) -> bool:
        until, watched = now() + seconds, [self.socket]
        while True:
            left = min(max(until - now(), 0.0), _SELECT_MAX)
            wait = partial(select.select, [] if to_send else watched, watched if to_send else [], watched, left)
            found = start_thread("tenure-select", wait)
            await LoopIo().wait(found)
            # The next call reports what has failed.
            if found.has_failed() or any(found.result()):
                return True
            if now() >= until:
                return False


def _settle(future: asyncio.Future[bool], value: bool) -> None:
    if not future.done():
        future.set_result(value)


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
        except (ssl.SSLZeroReturnError, ssl.SSLEOFError):
            # As for a socket that blocks, the end needs no notice by TLS.
            return b""

    async def is_readable(self, seconds: float) -> bool:
        return bool(self._tls.pending() or self._received.pending) or await self._stream.is_readable(seconds)

    def is_open(self) -> bool:
        try:
            # What has come may be a session ticket.
            if received := self._stream.receive_now():
                self._received.write(received)
                received = self._stream.receive_now()
            if received is not None:
                return False
            self._tls.read(1)
        except ssl.SSLWantReadError:
            return True
        except OSError as error:
            raise_if_from_handler(error)
        return False

    def is_inherited(self) -> bool:
        return self._stream.is_inherited()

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

    async def connect(self, address: Address, timeout: float) -> Stream:
        new = _new_socket(address[0])
        try:
            stream = LoopStream(new)
            _disable_delay(new)
            new.setblocking(False)
            stream.set_timeout(timeout)
            await stream.connect(address[1])
            return stream
        except BaseException:
            new.close()
            raise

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
        loop, is_over = running_loop(), asyncio.Event()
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


def running_loop() -> asyncio.AbstractEventLoop:
    """The event loop of this thread. Raises `RuntimeError` if there is none, as under trio."""
    if (loop := asyncio._get_running_loop()) is None:
        raise RuntimeError(
            "tenure.aio needs a running event loop of asyncio: with trio or without a loop, use tenure.Tenure"
        )
    return loop


def call_soon(loop: asyncio.AbstractEventLoop, function: Callable[[], object]) -> None:
    """Calls a function in an event loop, from any thread. Does nothing if the loop is closed."""
    with contextlib.suppress(RuntimeError):
        loop.call_soon_threadsafe(function)
