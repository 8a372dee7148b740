"""What a node with a bad disk does and reports."""

import contextlib
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from commands import wait_until
from servers import Servers


@pytest.mark.parametrize("fault", ["error=EIO", "delay_enter=100s"])
@pytest.mark.parametrize("place", ["single", "leader", "follower"])
def test_probes_and_metrics_have_responses_at_once(servers: Servers, place: str, fault: str) -> None:
    server = servers.start_one() if place == "single" else servers.start_cluster()[place == "follower"]
    with ThreadPoolExecutor() as pool, server.disk_fault(fault):
        pool.submit(server.use_lock)

        def is_reported() -> bool:
            began = time.monotonic()
            responses = [server.get(path) for path in ("/healthz", "/readyz", "/metrics")]
            assert time.monotonic() - began < 3, "a request that waits for the disk takes 4 s or more"
            (alive, _), (ready, why), (scraped, metrics) = responses
            assert (alive, scraped) == (200, 200)
            return ready == 503 and "the disk of this node" in why and "\ntenure_ready 0" in metrics

        wait_until("it names its disk", is_reported)
    wait_until("it recovers", lambda: server.get("/readyz")[0] == 200)


def test_leader_with_a_slow_disk_hands_over(servers: Servers) -> None:
    leader, follower = servers.start_cluster()

    def has_handed_over() -> bool:
        with contextlib.suppress(OSError):
            follower.use_lock()
        return follower.call("GET", "/v1/cluster").get("leader") not in (None, leader.number)

    with leader.disk_fault("delay_enter=700ms"):
        wait_until("another node leads", has_handed_over)
    assert "leader_disk_slow" in leader.log.read_text()
