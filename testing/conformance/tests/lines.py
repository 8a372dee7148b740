"""Serves clients that read `name=value` lines. Nodes are asked for JSON, so that scenarios can read and change it."""

import json
import re
from collections.abc import Iterator

from exchange import Exchange, Response

_ACCEPT = re.compile(rb"(?i)\r\naccept: text/plain(?=\r\n)")


def request_for_json(exchange: Exchange) -> bytes:
    return _ACCEPT.sub(b"", exchange.request)


def convert(exchange: Exchange, response: bytes) -> bytes:
    """A response in the format that the client has asked for. Those that are no JSON object stay as they are."""
    answer = exchange.replacement or Response(exchange.status or 200, json.dumps(exchange.response))
    if not _ACCEPT.search(exchange.request) or not answer.content.startswith("{"):
        return response
    content = "".join(_lines([], json.loads(answer.content)))
    return Response(answer.status, content, "text/plain", answer.headers, answer.is_cut).encode()


def _lines(path: list[str], value: object) -> Iterator[str]:
    if isinstance(value, dict | list):
        for name, item in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _lines([*path, str(name)], item)
    elif value is not None:
        yield f"{'.'.join(path)}={value if isinstance(value, str) else json.dumps(value)}\n"
