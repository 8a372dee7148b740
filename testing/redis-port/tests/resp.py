"""A client of the Redis protocol that hides nothing: it does not retry, and returns errors as values."""

import asyncio
import ssl
from dataclasses import dataclass
from typing import Any

from harness.processes import HOST
from harness.waiting import LIMIT, wait_until
from servers import PASSWORD, Servers

Argument = str | bytes | int
Command = str | tuple[Argument, ...]
"""Words with spaces between them. In a tuple, only the first item is split into words."""


@dataclass(frozen=True)
class Status:
    text: str


@dataclass(frozen=True)
class Error:
    text: str

    @property
    def code(self) -> str:
        return self.text.partition(" ")[0]


@dataclass(frozen=True)
class Push:
    items: list[Any]


@dataclass(frozen=True)
class Closed:
    """The connection has ended in place of a reply."""


OK, PONG, CLOSED = Status("OK"), Status("PONG"), Closed()


@dataclass(frozen=True, eq=False)
class AnyError:
    """Equals each error that has this code and contains this text."""

    code: str
    part: str = ""

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Error) and other.code == self.code and self.part in other.text

    def __hash__(self) -> int:
        return hash(self.code)


# Errors that Redis would not return must name Tenure.
REJECTED, FORBIDDEN = AnyError("ERR", "Tenure"), AnyError("NOPERM", "Tenure")
LIMITED, NOT_EXECUTED = AnyError("LIMIT", "Tenure"), AnyError("LOADING", "Tenure")


class Client:
    """One connection. Bulk strings are returned as text, with one character for each byte."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer

    @classmethod
    async def open(cls, port: int, tls: ssl.SSLContext | None = None) -> "Client":
        return cls(*await asyncio.open_connection(HOST, port, ssl=tls))

    async def call(self, words: str, *arguments: Argument) -> Any:
        self.send((words, *arguments))
        return await self.receive()

    async def run(self, script: str, keys: str = "", *arguments: Argument) -> Any:
        """`keys` has spaces between them."""
        self.send(evaluation(script, keys, *arguments))
        return await self.receive()

    async def pipeline(self, *commands: Command) -> list[Any]:
        self.send(*commands)
        return [await self.receive() for _ in commands]

    def send(self, *commands: Command) -> None:
        self.writer.write(b"".join(map(encode, commands)))

    async def receive(self) -> Any:
        try:
            async with asyncio.timeout(LIMIT):
                return await self._read()
        except (ConnectionError, ssl.SSLError, asyncio.IncompleteReadError):
            return CLOSED

    def close(self) -> None:
        self.writer.transport.abort()

    async def _read(self) -> Any:
        line = (await self.reader.readuntil(b"\r\n"))[:-2].decode("latin-1")
        kind, rest = line[0], line[1:]
        if line in {"_", "$-1", "*-1"}:
            return None
        if kind in "+-":
            return Status(rest) if kind == "+" else Error(rest)
        if kind == ":":
            return int(rest)
        if kind in "$=":
            content = (await self.reader.readexactly(int(rest) + 2)).decode("latin-1")
            assert content.endswith("\r\n")
            return content[:-2] if kind == "$" else content[:-2].removeprefix("txt:")
        if kind == "%":
            return {await self._read(): await self._read() for _ in range(int(rest))}
        assert kind in "*>", f"not a reply: {line!r}"
        items = [await self._read() for _ in range(int(rest))]
        return items if kind == "*" else Push(items)


async def connect(servers: Servers, port: int, password: str = PASSWORD, tls: ssl.SSLContext | None = None) -> Client:
    client = await connect_anonymously(servers, port, tls)
    assert await client.call("AUTH", password) == OK
    return client


async def connect_anonymously(servers: Servers, port: int, tls: ssl.SSLContext | None = None) -> Client:
    client = await Client.open(port, tls)
    servers.cleanup.callback(client.close)
    return client


async def repeat_until_answered(
    servers: Servers, port: int, command: Command, tls: ssl.SSLContext | None = None
) -> Any:
    """For a node that is starting, or in a cluster. On a busy machine an election can end any command."""

    async def attempt() -> list[object] | None:
        client = await connect_anonymously(servers, port, tls)
        *_, reply = await client.pipeline(("AUTH", PASSWORD), command)
        return None if reply in (CLOSED, NOT_EXECUTED) else [reply]

    [reply] = await wait_until(f"a node answers {command}", attempt)
    return reply


def evaluation(script: str, keys: str = "", *arguments: Argument) -> Command:
    return ("EVAL", script, len(keys.split()), *keys.split(), *arguments)


def encode(command: Command) -> bytes:
    words, *rest = (command,) if isinstance(command, str) else command
    arguments = [item if isinstance(item, bytes) else str(item).encode() for item in [*str(words).split(), *rest]]
    return b"*%d\r\n" % len(arguments) + b"".join(b"$%d\r\n%s\r\n" % (len(item), item) for item in arguments)
