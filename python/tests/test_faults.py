"""What clients see when servers, connections or operators end their locks."""

import signal
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from queue import Queue

import pytest
from conftest import KEY, SOON, Proxy, Script, Server, await_waiters, break_lock, eventually
from harness.servers import spawn_cluster

import tenure
from tenure._io import run as run_now

HOLD = """
    import sys, tenure

    locks = tenure.Tenure(session_ttl={ttl})
    with locks.lock("a") as grant:
        print("held", flush=True)
        sys.stdin.readline()
        print(grant.valid_for, flush=True)
        grant.check()
"""


def test_paused_program_knows_that_its_lock_is_lost(run: Callable[..., Script], locks: tenure.Tenure) -> None:
    holder = run(HOLD.format(ttl=1))
    assert holder.line() == "held"
    holder.signal(signal.SIGSTOP)
    with locks.lock("a", wait=SOON):
        holder.tell()
        holder.signal(signal.SIGCONT)
        assert holder.line() == "0.0"
        status, errors = holder.end()
    assert status == 1
    assert "LockLostError: the lock a is lost" in errors


def test_lock_ends_before_a_frozen_server_can_grant_it(start: Callable[..., Server]) -> None:
    server = start("--durability", "memory")
    lost: Queue[tenure.LockLostError] = Queue()
    locks = tenure.Tenure(server.url, api_key=KEY, session_ttl=1, retry=0)
    grant = locks.lock("a").acquire()
    began = time.monotonic()
    grant.on_lost(lost.put)
    server.process.send_signal(signal.SIGSTOP)
    assert lost.get(timeout=SOON).reason == "unreachable"
    # Real time: the loss is reported when the TTL ends.
    assert time.monotonic() - began < 1.5
    assert grant.valid_for == 0
    server.process.send_signal(signal.SIGCONT)
    # The server still keeps it for this program.
    assert not grant.release()
    with locks.lock("a", wait=SOON):
        pass
    locks.close()


def test_lock_survives_a_restart_of_the_server(start: Callable[..., Server]) -> None:
    server = start()
    with tenure.Tenure(server.url, api_key=KEY) as locks, locks.lock("a") as grant:
        granted: list[tenure.Grant] = []
        waiter = threading.Thread(target=lambda: granted.append(locks.lock("a", wait=SOON).acquire()))
        waiter.start()
        await_waiters(locks, "a", 1)
        server.stop()
        server.start()
        assert locks.why("a")["holders"][0]["token"] == grant.token
        grant.check()
        await_waiters(locks, "a", 1)
        assert grant.release()
        waiter.join(SOON)
        assert granted[0].token > grant.token
        granted[0].release()


def test_lock_survives_the_loss_of_a_node(cleanup: ExitStack, tmp_path: Path) -> None:
    nodes = [Server(cleanup, tmp_path) for _ in range(3)]
    spawn_cluster(nodes)
    for node in nodes:
        node.wait_for_banner()
    with tenure.Tenure(",".join(node.url for node in nodes), api_key=KEY, retry=SOON) as locks:
        with locks.lock("a") as grant:
            # The node that this client is connected to.
            nodes[0].stop()
            assert locks.lock("a").try_acquire() is None
            grant.check()
        with locks.lock("a") as later:
            assert later.token > grant.token


def test_operator_who_breaks_a_lock_is_named(locks: tenure.Tenure) -> None:
    lost: Queue[tenure.LockLostError] = Queue()

    def work() -> None:
        with locks.lock("a") as grant:
            grant.on_lost(lost.put)
            break_lock(locks, "a", "host died")
            lost.put(lost.get(timeout=SOON))
            assert grant.valid_for == 0

    with pytest.raises(tenure.LockLostError, match="host died") as caught:
        work()
    for loss in (lost.get(), caught.value):
        assert (loss.reason, loss.by, loss.why) == ("broken", "api-key", "host died")
    assert lost.empty()


def test_loss_is_reported_by_the_release_if_it_comes_first(
    locks: tenure.Tenure, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tenure._session.Session.record", lambda *_: None)
    with pytest.raises(tenure.LockLostError) as caught, locks.lock("a"):
        break_lock(locks, "a", "host died")
    assert (caught.value.reason, caught.value.why) == ("broken", "host died")


def test_operator_asks_for_a_lock(locks: tenure.Tenure) -> None:
    recalls: Queue[tenure.Recall] = Queue()
    with locks.lock("a") as grant:
        assert grant.recalled is None
        grant.on_recalled(recalls.put)
        name = locks.why("a")["name"]
        locks.call("POST", f"/v1/locks/{name}/recall", {"within": 600, "reason": "maintenance"})
        recall = recalls.get(timeout=SOON)
        assert grant.recalled == recall
        assert (recall.reason, recall.by) == ("maintenance", "api-key")
        assert 600 - SOON < recall.within <= 600
        # Keep-alives repeat the recall, until another one comes.
        run_now(locks._client.confirm(grant._entry.ticket.session))
        locks.call("POST", f"/v1/locks/{name}/recall", {"within": 30, "reason": "maintenance"})
        assert recalls.get(timeout=SOON).within <= 30
        grant.check()


def test_lost_answers_are_asked_for_again(url: str, proxy: Proxy) -> None:
    through_proxy = proxy.url + "?" + url.partition("?")[2]
    with tenure.Tenure(through_proxy, api_key=KEY) as locks:
        for request in ("POST /v1/sessions", r"POST \S+/acquire", "POST /v1/release"):
            proxy.lose_answer(request)
        proxy.lose_answer(r"POST \S+/acquire")
        with locks.lock("a") as grant:
            assert [holder["token"] for holder in locks.why("a")["holders"]] == [grant.token]
            proxy.lose_answer("POST /v1/release")
        assert locks.why("a")["holders"] == []
        assert len(locks.why("a")["history"]) == 1
        table = locks.table("t")
        proxy.lose_answer("PUT /v1/tables")
        revision = table.create("key", 1)
        row = table.get("key")
        assert row
        assert row.revision == revision
        first = table.next_id()
        proxy.lose_answer("POST /v1/tables")
        assert table.next_id() == first + 1
        proxy.lose_answer("DELETE /v1/tables")
        table.delete("key")
        assert table.get("key") is None
        with pytest.raises(tenure.ConflictError):
            table.delete("key")
    assert proxy.losses == 5


def test_lock_can_be_acquired_again_after_a_lost_release(url: str, proxy: Proxy) -> None:
    with tenure.Tenure(proxy.url + "?" + url.partition("?")[2], api_key=KEY) as locks:
        lock = locks.lock("a")
        with lock:
            proxy.lose_requests("POST /v1/release", 2)
        with lock:
            pass


def test_message_without_an_answer_is_not_sent_again(url: str, locks: tenure.Tenure, proxy: Proxy) -> None:
    through_proxy = proxy.url + "?" + url.partition("?")[2]
    with locks.subscribe("t") as messages, tenure.Tenure(through_proxy, api_key=KEY) as other:
        proxy.lose_answer("POST /v1/topics")
        with pytest.raises(tenure.OutcomeUnknownError):
            other.publish("t", 1)
        other.publish("t", 2)
        assert [next(messages).value, next(messages).value] == [1, 2]


def test_interrupted_wait_leaves_the_queue(run: Callable[..., Script], locks: tenure.Tenure) -> None:
    with locks.lock("a"):
        waiter = run(
            """
            import signal, sys, tenure

            # A shell starts background jobs with SIGINT ignored, and Python keeps that.
            signal.signal(signal.SIGINT, signal.default_int_handler)
            locks = tenure.Tenure()
            try:
                locks.lock("a").acquire()
            except KeyboardInterrupt:
                print("interrupted", flush=True)
                sys.stdin.readline()
            """
        )
        await_waiters(locks, "a", 1)
        # Python notices a signal that arrives just before a system call only after that call.
        eventually(waiter.is_sleeping)
        waiter.signal(signal.SIGINT)
        assert waiter.line() == "interrupted"
        await_waiters(locks, "a", 0)
        waiter.tell()
        assert waiter.end() == (0, "")


def test_ended_program_frees_its_lock(run: Callable[..., Script], locks: tenure.Tenure) -> None:
    holder = run(
        """
        import os, tenure

        grant = tenure.Tenure().lock("a").acquire()
        # The program has not lost its lock if it ends.
        grant.on_lost(lambda loss: os._exit(75))
        print(grant.token, flush=True)
        """
    )
    token = int(holder.line())
    assert holder.end() == (0, "")
    with locks.lock("a", wait=0) as grant:
        assert grant.token > token


def test_closed_client_loses_its_locks(url: str) -> None:
    lost: list[str] = []
    locks = tenure.Tenure(url, api_key=KEY)
    grant = locks.lock("a").acquire()
    grant.on_lost(lambda loss: lost.append(loss.reason))
    locks.close()
    assert lost == ["closed"]
    with pytest.raises(tenure.LockLostError, match="the client was closed"):
        grant.check()
    with pytest.raises(tenure.UnavailableError, match="the client was closed"):
        locks.lock("a").acquire()


def test_unreachable_server_is_reported(start: Callable[..., Server]) -> None:
    server = start("--durability", "memory")
    server.stop()
    locks = tenure.Tenure(server.url, api_key=KEY, retry=0)
    with pytest.raises(tenure.UnavailableError, match="cannot connect to http://127"):
        locks.lock("a").acquire()
    with pytest.raises(tenure.UnavailableError, match="cannot connect to http://127"):
        locks.changes()


def test_one_attempt_is_enough_if_the_server_is_there(url: str) -> None:
    with tenure.Tenure(url, api_key=KEY, retry=0) as locks, locks.lock("a"):
        pass


def test_wrong_key_is_reported(server: Server) -> None:
    locks = tenure.Tenure(server.url, api_key="wrong")
    with pytest.raises(tenure.RequestError) as caught:
        locks.lock("a").acquire()
    assert caught.value.code == "unauthenticated"


def test_new_key_in_the_file_is_used(server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / "key"
    file.write_text(KEY)
    monkeypatch.setenv("TENURE_API_KEY_FILE", str(file))
    with tenure.Tenure(server.url) as operator:
        made = operator.call("POST", "/v1/keys", {"name": "rotated", "roles": ["lock", "read"]})
        file.write_text(made["key"])
        with tenure.Tenure(server.url) as locks:
            locks.why("a")
            file.write_text(KEY)
            operator.call("DELETE", "/v1/keys/rotated")
            assert locks.why("a")["holders"] == []


def test_grant_that_expired_during_a_pause_is_not_returned(run: Callable[..., Script], locks: tenure.Tenure) -> None:
    first = locks.lock("a").acquire()
    waiter = run(
        """
        import tenure

        with tenure.Tenure(session_ttl=2).lock("a") as grant:
            print(grant.token, grant.valid_for > 0, flush=True)
        """
    )
    await_waiters(locks, "a", 1)
    waiter.signal(signal.SIGSTOP)
    first.release()
    with locks.lock("a", wait=SOON) as third:
        waiter.signal(signal.SIGCONT)
        await_waiters(locks, "a", 1)
    token, is_valid = waiter.line().split()
    assert int(token) > third.token
    assert is_valid == "True"


@pytest.mark.parametrize(
    "call",
    [
        "locks.table('t').create('k', 1, ephemeral=True)",
        "locks.resources('r').create('a', 1).check()",
        "list(locks.resources('r').claim())",
        "locks.resume(handle).release()",
    ],
)
def test_call_after_a_pause_gets_a_new_session(run: Callable[..., Script], locks: tenure.Tenure, call: str) -> None:
    script = run(
        f"""
        import sys, tenure

        locks = tenure.Tenure(session_ttl=1)
        handle, grant = locks.lock("b").acquire().hand_over(), locks.lock("a").acquire()
        print("held", flush=True)
        sys.stdin.readline()
        {call}
        print("done", flush=True)
        """
    )
    assert script.line() == "held"
    script.signal(signal.SIGSTOP)
    with locks.lock("a", wait=SOON):
        script.tell()
        script.signal(signal.SIGCONT)
        assert script.line() == "done"


@pytest.mark.parametrize("durability", [(), ("--durability", "memory")], ids=["same session", "new session"])
def test_wait_without_limit_survives_outages(start: Callable[..., Server], durability: tuple[str, ...]) -> None:
    server = start(*durability)
    with (
        tenure.Tenure(server.url, api_key=KEY) as locks,
        tenure.Tenure(server.url, api_key=KEY, retry=0) as impatient,
        ThreadPoolExecutor(1) as pool,
    ):
        grant = locks.lock("a").acquire()
        waiting = pool.submit(impatient.lock("a").acquire)
        await_waiters(locks, "a", 1)
        for _ in range(2):
            server.stop()
            server.start()
        grant.release()
        # Without durability, the second outage can end a grant that came after the first.
        granted = waiting.result(SOON)
        assert granted.name == "a"
        assert granted.release() or durability


def test_request_without_an_answer_is_cancelled_and_unavailable(url: str, proxy: Proxy, locks: tenure.Tenure) -> None:
    with tenure.Tenure(proxy.url + "?" + url.partition("?")[2], api_key=KEY, retry=0) as client:
        proxy.lose_answer(r"POST \S+/acquire")
        with pytest.raises(tenure.UnavailableError):
            client.lock("a").try_acquire()
        eventually(lambda: locks.why("a")["history"])
        assert not locks.lock("a").locked()


def test_wait_ends_while_releases_fail(url: str, proxy: Proxy) -> None:
    with tenure.Tenure(proxy.url + "?" + url.partition("?")[2], api_key=KEY, retry=0.2) as locks:
        outer = locks.lock("outer").__enter__()
        with locks.lock("a"):
            proxy.lose_requests("POST /v1/release", 10_000)
        with pytest.raises(tenure.RequestError, match="holds a already"), locks.lock("a", wait=0.1):
            pytest.fail("the server still has the first grant")
        with pytest.raises(tenure.LockHeldError):
            locks.lock("a", wait=0.1).acquire()
        assert len(outer._entry.ticket.session.releases) == 1
        proxy.lose_requests("", 0)
        with outer, locks.lock("a", wait=SOON).acquire():
            pass
