"""Reads and writes messages of HTTP/1.1 and WebSocket, as far as the proxy needs them."""

import asyncio
import json
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from typing import Any

# What reading or writing raises when a connection has ended.
DISCONNECTED = (OSError, asyncio.IncompleteReadError)

FINAL, TEXT, FIRST_CONTROL_OPCODE, MASKED = 0x80, 0x1, 0x8, 0x80


@dataclass
class Head:
    """The first line and the headers of a request or response."""

    raw: bytes
    words: list[str]
    headers: dict[str, str]
    """With names in lower case."""

    @property
    def is_chunked(self) -> bool:
        return self.headers.get("transfer-encoding") == "chunked"


async def read_head(reader: asyncio.StreamReader) -> Head:
    raw = await reader.readuntil(b"\r\n\r\n")
    first, *lines = raw.decode("latin-1").rstrip().split("\r\n")
    fields = (line.partition(":") for line in lines)
    return Head(raw, first.split(" "), {name.lower(): value.strip() for name, _, value in fields})


async def read_body(reader: asyncio.StreamReader, head: Head) -> bytes:
    """The body as it was sent, with the sizes of its chunks."""
    if head.is_chunked:
        return b"".join([chunk async for chunk in read_chunks(reader)])
    return await reader.readexactly(int(head.headers.get("content-length", 0)))


async def read_chunks(reader: asyncio.StreamReader) -> AsyncIterator[bytes]:
    size = None
    while size != 0:
        line = await reader.readuntil(b"\r\n")
        size = int(line, 16)
        yield line + await reader.readexactly(size + 2)


def parse_object(head: Head, body: bytes) -> dict[str, Any]:
    """The fields of a result of `read_body`; none if it is not JSON."""
    content = b"" if head.is_chunked else body
    while head.is_chunked and body:
        line, _, rest = body.partition(b"\r\n")
        size = int(line, 16)
        content, body = content + rest[:size], rest[size + 2 :]
    return dict(json.loads(content)) if content.startswith(b"{") else {}


def encode_request(method: str, path: str, headers: Mapping[str, str], body: Any) -> bytes:
    content = b"" if body is None else json.dumps(body).encode()
    return encode_message(f"{method} {path} HTTP/1.1", {**headers, "host": "localhost"}, "application/json", content)


def encode_message(first_line: str, headers: Mapping[str, str], content_type: str, content: bytes) -> bytes:
    fields = {**headers, "content-type": content_type, "content-length": len(content)}
    lines = [first_line, *(f"{name}: {value}" for name, value in fields.items()), "", ""]
    return "\r\n".join(lines).encode() + content


async def send(port: int, request: bytes, limit: float) -> tuple[int, bytes]:
    """Sends a request on a connection of its own. Returns the status and the body of the response."""
    return await asyncio.wait_for(_send(port, request), limit)


async def _send(port: int, request: bytes) -> tuple[int, bytes]:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        writer.write(request)
        head = await read_head(reader)
        if not head.is_chunked:
            return int(head.words[1]), await read_body(reader, head)
        return int(head.words[1]), b"".join([chunk.partition(b"\r\n")[2][:-2] async for chunk in read_chunks(reader)])
    finally:
        writer.close()


async def read_messages(reader: asyncio.StreamReader) -> AsyncIterator[tuple[int, bytes]]:
    """The opcode and the payload of each message of a WebSocket. Fragments are joined."""
    fragments = b""
    while True:
        first, second = await reader.readexactly(2)
        opcode, size = first & 0xF, second & ~MASKED
        if size >= 126:
            size = int.from_bytes(await reader.readexactly(2 if size == 126 else 8), "big")
        mask = await reader.readexactly(4) if second & MASKED else None
        payload = await reader.readexactly(size)
        if mask:
            payload = bytes(byte ^ mask[index % 4] for index, byte in enumerate(payload))
        if opcode >= FIRST_CONTROL_OPCODE:
            yield opcode, payload
        elif first & FINAL:
            yield TEXT, fragments + payload
            fragments = b""
        else:
            fragments += payload


def encode_frame(opcode: int, payload: bytes, *, is_masked: bool) -> bytes:
    """Frames to a server must be masked. A mask of zeros leaves the payload as it is."""
    size = len(payload)
    short, extension_bytes = (size, 0) if size < 126 else (126, 2) if size < 1 << 16 else (127, 8)
    extension = size.to_bytes(extension_bytes, "big") if extension_bytes else b""
    flag, mask = (MASKED, bytes(4)) if is_masked else (0, b"")
    return bytes([FINAL | opcode, flag | short]) + extension + mask + payload
