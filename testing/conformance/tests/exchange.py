"""A request and its response, as the proxy shows them to a scenario."""

import asyncio
import json
import time
from dataclasses import dataclass, field

from harness import wire
from harness.cluster import Fields, Node
from harness.waiting import LIMIT, log


@dataclass(frozen=True)
class Response:
    """What the proxy sends in place of a node."""

    status: int
    content: str
    content_type: str = "application/json"
    headers: dict[str, str] = field(default_factory=dict)
    is_cut: bool = False
    """The connection ends before the last byte."""

    def encode(self) -> bytes:
        first_line = f"HTTP/1.1 {self.status} Replaced"
        message = wire.encode_message(first_line, self.headers, self.content_type, self.content.encode())
        return message[:-1] if self.is_cut else message


@dataclass
class Exchange:
    path: str
    body: Fields
    request: bytes
    """As HTTP/1.1."""
    node: Node
    connection: int
    """The number of the client's connection, from 1."""
    arrived: float = field(default_factory=time.monotonic)
    status: int | None = None
    """That of the node's response."""
    response: Fields = field(default_factory=dict)
    """The body of the node's response."""
    replacement: Response | None = None
    is_answered: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when the response was written to the client."""

    @property
    def verb(self) -> str:
        """The last segment of the path, such as `keepalive`. All routes that acquire have the verb `acquire`."""
        return self.path.partition("?")[0].rpartition("/")[2]

    @property
    def is_session_route(self) -> bool:
        return self.path.startswith("/v1/sessions/")

    @property
    def entries(self) -> list[Fields]:
        """The requests of an acquire or a release, on any route."""
        return list(self.body.get("requests", [self.body]))

    @property
    def is_shared(self) -> bool:
        return len(self.entries) > 1

    @property
    def queued_ids(self) -> set[str]:
        """The requests of an acquire that the node has answered with `waiting`."""
        results = self.response.get("results", [{"error": self.response}])
        pairs = zip(self.entries, results, strict=False)
        return {entry["request_id"] for entry, result in pairs if result.get("error", {}).get("code") == "waiting"}

    @property
    def has_news_for_waiters(self) -> bool:
        return any(self.response.get(kind) for kind in ("granted", "changed"))

    def is_about(self, name: str) -> bool:
        return f"/locks/{name}/" in self.path or f'"{name}"' in json.dumps(self.body)

    def change_response(self, **fields: object) -> None:
        """Replaces fields of the node's response, and removes those that are `None`."""
        changed = {name: value for name, value in (self.response | fields).items() if value is not None}
        self.replacement = Response(self.status or 200, json.dumps(changed))

    async def replay(self) -> None:
        """Sends the request to its node on another connection, and waits for the response."""
        status, body = await wire.send(self.node.port, self.request, LIMIT)
        log("proxy", f"{self.verb}, replayed: {status} {body.decode()}")
