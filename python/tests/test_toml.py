"""The reader of `client.toml` for Python 3.10."""

import importlib
import random
import sys
from collections.abc import Callable
from typing import Any

import pytest

from tenure import _toml

KEYS = ["url", "headers", "a", "X-b_1", '"a"', "'a.b'", '""', '"\\u00e9"', "headers.a", "headers . 'b'", "a.b.c", "a.b"]
NUMBERS = ["0", "-1", "+1_000", "0x_f", "0xfF", "0o17", "0b1_0", "01", "1.5", "1.", "1e3", "-0.1E-0_2", "inf", "nan"]
IN_STRINGS = [
    *"ab é#=\t\n\"'",
    '""',
    "''",
    "\\n",
    "\\\\",
    '\\"',
    "\\u00e9",
    "\\U0001F600",
    "\\ud800",
    "\\ \n  ",
    "\r\n",
]
NOISE = [*"\"'\\#=.,{}[] \t\n\r\x00\x7f_-+e0é", ""]


def value(rng: random.Random, depth: int = 0) -> str:
    kind = rng.randrange(8 if depth < 2 else 6)
    if kind < 4:
        quote = ['"', "'", '"""', "'''"][kind]
        return quote + "".join(rng.choices(IN_STRINGS, k=rng.randrange(4))) + quote
    if kind < 6:
        return rng.choice([*NUMBERS, "true", "false"])
    return "{" + ", ".join(f"{rng.choice(KEYS)} = {value(rng, depth + 1)}" for _ in range(rng.randrange(3))) + " }"


def document(rng: random.Random) -> str:
    text = ""
    for _ in range(rng.randint(1, 4)):
        key = rng.choice(KEYS)
        text += rng.choice([f"[{key}]", f" [ {key} ]", f"{key} = {value(rng)}", f"\t{key}={value(rng)}", ""])
        text += rng.choice(["\n", "\r\n", " # é 'a\n"])
    if rng.random() < 0.4:
        place = rng.randrange(len(text))
        text = text[:place] + rng.choice(NOISE) + text[place + rng.randrange(2) :]
    return text


def outcome(parse: Callable[[str], Any], text: str) -> str | None:
    try:
        # As a text, because `nan` is not equal to itself and `1` is equal to `True`.
        return repr(parse(text))
    except ValueError:
        return None


def has_array(found: object) -> bool:
    return isinstance(found, list) or (isinstance(found, dict) and any(map(has_array, found.values())))


def test_settings_are_read() -> None:
    text = "url = 'a' # b\nconnect_timeout = 1.5\nca = '''\nC:\\a'''\n[headers]\n\"X-A\" = \"\"\"\\u00e9\\\n  b\"\"\""
    assert _toml.parse(text) == {"url": "a", "connect_timeout": 1.5, "ca": "C:\\a", "headers": {"X-A": "éb"}}
    with pytest.raises(ValueError, match=r"\(at line 2, column 5\)"):
        _toml.parse("a = 1\nb = c")


if sys.version_info >= (3, 11):

    def test_reader_agrees_with_tomllib() -> None:
        loads = importlib.import_module("tomllib").loads
        seed = random.randrange(2**32)
        print("seed", seed)  # noqa: T201
        rng, valid = random.Random(seed), 0
        for _ in range(20_000):
            text = document(rng)
            expected = outcome(loads, text)
            if expected is None or not has_array(loads(text)):
                assert outcome(_toml.parse, text) == expected, text
                valid += expected is not None
        assert valid > 5000
