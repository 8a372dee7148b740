"""No request is repeated without a pause, even if each response comes at once."""

import contextlib
import json
import socket
import time
from collections import defaultdict
from collections.abc import Callable
from typing import Any

import pytest
from conftest import eventually
from peers import EVENTS, Peer

import tenure
from tenure._retry import DELAY_MIN

UNKNOWN = {"type": "urn:tenure:session_ended", "code": "session_ended", "status": 410, "reason": "unknown"}
FINAL = {"type": "urn:tenure:bad_request", "code": "bad_request", "status": 400}
REPETITIONS = 4


class Scripted:
    """A server that opens sessions, and knows none of them unless a test adds responses."""

    def __init__(self, cleanup: contextlib.ExitStack) -> None:
        self.responses: dict[str, Any] = {
            "sessions": {"id": "s", "session": "secret", "ttl": 600, "valid_for": 600, "cursor": "0"},
            "plan": {"ttl": 600, "hold": 1},
            "wait": {"cursor": "0", "resync": True},
        }
        self.times: dict[str, list[float]] = defaultdict(list)
        url = cleanup.enter_context(contextlib.closing(Peer(self._serve))).url
        self.client = cleanup.enter_context(tenure.Tenure(url, api_key="any"))

    def assert_pauses(self, verb: str) -> None:
        """The first repetition may come at once, and the next two after half of the shortest pause each."""
        assert self.times[verb][REPETITIONS - 1] - self.times[verb][0] >= DELAY_MIN

    def _serve(self, peer: Peer, connection: socket.socket) -> None:
        while head := peer.read(connection):
            verb = head.decode().split()[1].partition("?")[0].rpartition("/")[2]
            self.times[verb].append(time.monotonic())
            response = self.responses.get(verb, UNKNOWN)
            if verb in ("changes", "messages", "start") and len(self.times[verb]) > REPETITIONS:
                response = FINAL
            if response == EVENTS:
                return connection.sendall(EVENTS)
            body, status = json.dumps(response).encode(), response.get("status", 200)
            connection.sendall(b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body))
        return None


@pytest.fixture
def scripted(cleanup: contextlib.ExitStack) -> Scripted:
    return Scripted(cleanup)


CALLS: dict[str, Callable[[tenure.Tenure], object]] = {
    "lock": lambda locks: locks.lock("a").acquire(),
    "job": lambda locks: locks.once("a", every="1h")(list)(),
    "row": lambda locks: locks.table("t").create("k", 1, ephemeral=True),
}


@pytest.mark.parametrize("call", CALLS)
def test_unknown_sessions_are_explained(scripted: Scripted, call: str, caplog: pytest.LogCaptureFixture) -> None:
    with pytest.raises(tenure.TenureError):
        CALLS[call](scripted.client)
    scripted.assert_pauses("sessions")
    assert caplog.text.count("do not share their data") == 1


@pytest.mark.parametrize("verb", ["changes", "messages"])
def test_stream_that_ends_before_its_first_event_pauses(scripted: Scripted, verb: str) -> None:
    scripted.responses[verb] = EVENTS
    with pytest.raises(tenure.RequestError):
        scripted.client.changes() if verb == "changes" else scripted.client.subscribe("t")
    scripted.assert_pauses(verb)


def test_start_that_is_not_held_back_pauses(scripted: Scripted) -> None:
    scripted.responses["start"] = {"started": False, "retry_after": 0, "continuation": "c"}
    with pytest.raises(tenure.RequestError):
        CALLS["job"](scripted.client)
    scripted.assert_pauses("start")


def test_wait_that_is_not_held_back_pauses(scripted: Scripted) -> None:
    grant = {"name": "a", "token": 1, "lease": "l", "valid_for": 600, "since_request": 0}
    scripted.responses.update(acquire={"results": [{"grant": grant}]}, release={"released": True})
    with scripted.client.lock("a"):
        eventually(lambda: len(scripted.times["wait"]) >= REPETITIONS)
    scripted.assert_pauses("wait")
