"""The client's side of a WebSocket (RFC 6455), without input and output."""

import base64
import itertools
import os

from tenure._http import BODY_BYTES_MAX, ProtocolError

TEXT, CLOSE, PING, PONG = 1, 8, 9, 10
_CONTINUATION = 0
_FINAL = _MASKED = 0x80


def handshake_headers() -> dict[str, str]:
    """The header fields of a request that opens one."""
    key = base64.b64encode(os.urandom(16)).decode()
    return {"Connection": "Upgrade", "Upgrade": "websocket", "Sec-WebSocket-Version": "13", "Sec-WebSocket-Key": key}


def encode(opcode: int, payload: bytes, mask: bytes) -> bytes:
    """A message in one frame. `mask` is four random bytes."""
    size = len(payload)
    if size < 126:
        length = bytes([_MASKED | size])
    elif size < 1 << 16:
        length = bytes([_MASKED | 126]) + size.to_bytes(2, "big")
    else:
        length = bytes([_MASKED | 127]) + size.to_bytes(8, "big")
    masked = bytes(byte ^ key for byte, key in zip(payload, itertools.cycle(mask)))
    return bytes([_FINAL | opcode]) + length + mask + masked


class Decoder:
    """Finds the messages in a server's bytes. A proxy may split a message into several frames."""

    def __init__(self) -> None:
        self._received, self._text = bytearray(), bytearray()

    def feed(self, data: bytes) -> list[tuple[int, bytes]]:
        """The opcode and payload of each message that is now complete. Raises `ProtocolError`."""
        self._received += data
        messages = []
        while frame := self._take_frame():
            first, payload = frame
            if (opcode := first & 0x0F) >= CLOSE:
                messages.append((opcode, payload))
                continue
            self._text += payload
            if first & _FINAL:
                messages.append((TEXT, bytes(self._text)))
                self._text.clear()
        return messages

    def _take_frame(self) -> tuple[int, bytes] | None:
        """The first byte and the payload."""
        data = self._received
        if len(data) < 2:
            return None
        if data[0] & ~_FINAL not in (_CONTINUATION, TEXT, CLOSE, PING, PONG) or data[1] & _MASKED:
            raise ProtocolError("a frame of the WebSocket is invalid: check any proxy in front of the server")
        begin = {126: 4, 127: 10}.get(data[1], 2)
        end = begin + (data[1] if begin == 2 else int.from_bytes(data[2:begin], "big"))
        if len(self._text) + end > BODY_BYTES_MAX:
            raise ProtocolError("a message of the WebSocket is too long")
        if len(data) < end:
            return None
        frame = data[0], bytes(data[begin:end])
        del data[:end]
        return frame
