"""The frames of a WebSocket."""

import contextlib
import random
import sys

import pytest

from tenure._http import ProtocolError
from tenure._websocket import CLOSE, PING, PONG, TEXT, Decoder

Messages = list[tuple[int, bytes]]


@pytest.fixture
def chance() -> random.Random:
    seed = random.randrange(2**32)
    sys.stdout.write(f"seed {seed}\n")
    return random.Random(seed)


def frame(first: int, payload: bytes) -> bytes:
    size = len(payload)
    if size < 126:
        return bytes([first, size]) + payload
    marker, width = (126, 2) if size < 65536 else (127, 8)
    return bytes([first, marker]) + size.to_bytes(width, "big") + payload


def random_frames(chance: random.Random) -> tuple[list[bytes], Messages]:
    """Messages in several frames, with control frames between them."""
    frames, messages = [], []
    for _ in range(3):
        parts = [chance.randbytes(size) for size in chance.sample([0, 1, 9, 125, 126, 127, 65535, 65536], 3)]
        del parts[chance.randint(1, 3) :]
        for number, part in enumerate(parts, 1):
            if chance.random() < 0.3:
                opcode, payload = chance.choice([CLOSE, PING, PONG]), chance.randbytes(chance.randrange(126))
                frames.append(frame(0x80 | opcode, payload))
                messages.append((opcode, payload))
            frames.append(frame((TEXT if number == 1 else 0) | (0x80 if number == len(parts) else 0), part))
        messages.append((TEXT, b"".join(parts)))
    return frames, messages


def decode_in_pieces(chance: random.Random, frames: list[bytes]) -> Messages:
    """Most pieces end inside a header."""
    decoder, rest, messages = Decoder(), b"", []
    for data in frames:
        cut = chance.randint(-2, 11)
        messages += decoder.feed(rest + data[:cut])
        rest = data[cut:]
    return messages + decoder.feed(rest)


def test_random_messages_arrive_however_they_are_split(chance: random.Random) -> None:
    for _ in range(300):
        frames, messages = random_frames(chance)
        assert decode_in_pieces(chance, frames) == Decoder().feed(b"".join(frames)) == messages


def test_damaged_frames_cause_known_messages_or_a_protocol_error(chance: random.Random) -> None:
    for _ in range(1000):
        frames, _ = random_frames(chance)
        number, at = chance.randrange(len(frames)), chance.randrange(4)
        frames[number] = frames[number][:at] + chance.randbytes(chance.randrange(3)) + frames[number][at + 1 :]
        with contextlib.suppress(ProtocolError):
            assert {opcode for opcode, _ in decode_in_pieces(chance, frames)} <= {TEXT, CLOSE, PING, PONG}


@pytest.mark.parametrize(
    "data",
    [b"\x81\x82", b"\xc1\x00", b"\x8b\x00", b"HTTP/1.1 400", b"\x81\x7f" + b"\x7f" * 8],
    ids=["masked", "compressed", "unknown", "http", "long"],
)
def test_wrong_header_is_rejected_at_once(data: bytes) -> None:
    with pytest.raises(ProtocolError):
        Decoder().feed(data)


def test_frames_can_arrive_byte_by_byte() -> None:
    data = b"\x01\x03Hel\x89\x00\x80\x02lo\x81\x7e\x01\x00" + bytes(256) + b"\x81\x7f\0\0\0\0\0\1\0\0" + bytes(65536)
    decoder = Decoder()
    messages = [message for byte in data for message in decoder.feed(bytes([byte]))]
    texts = [(TEXT, text) for text in (b"Hello", bytes(256), bytes(65536))]
    assert messages == [(PING, b""), *texts]
