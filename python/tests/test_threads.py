"""Locks that many threads or greenlets share."""

import signal
import threading
from collections.abc import Callable
from pathlib import Path

import pytest
from conftest import KEY, SOON, Script, eventually

import tenure

patches = pytest.mark.parametrize(
    "patch",
    ["from gevent import monkey; monkey.patch_all()", "import eventlet; eventlet.monkey_patch()"],
    ids=["gevent", "eventlet"],
)

GREENLETS = """
    {patch}
    import threading, tenure

    locks = tenure.Tenure()
    lock, inside, tokens = locks.lock("a"), [], []

    def work():
        with lock as grant:
            inside.append(1)
            tokens.append(grant.token)
            # Others run meanwhile.
            locks.why("a")
            print(len(inside), flush=True)
            inside.pop()

    threads = [threading.Thread(target=work) for _ in range(30)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    print(tokens == sorted(set(tokens)), flush=True)
"""


def test_hundred_threads_share_a_lock(locks: tenure.Tenure) -> None:
    lock = locks.lock("a")
    inside: list[int] = []
    counts: list[int] = []
    tokens: list[int] = []

    def work() -> None:
        with lock as grant:
            inside.append(1)
            tokens.append(grant.token)
            counts.append(len(inside))
            inside.pop()

    threads = [threading.Thread(target=work) for _ in range(100)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(SOON)
    assert counts == [1] * 100
    assert tokens == sorted(set(tokens))


@patches
def test_greenlets_share_a_lock(run: Callable[..., Script], patch: str) -> None:
    # eventlet warns that its days are numbered.
    script = run(GREENLETS.format(patch=patch), PYTHONWARNINGS="ignore")
    assert [script.line() for _ in range(31)] == ["1"] * 30 + ["True"]
    assert script.end() == (0, "")


def test_lock_can_be_released_by_another_thread(locks: tenure.Tenure) -> None:
    grant = locks.lock("a").acquire()
    thread = threading.Thread(target=grant.release)
    thread.start()
    thread.join(SOON)
    assert locks.why("a")["holders"] == []


@pytest.mark.parametrize("is_closed", [True, False])
def test_threads_end_with_their_client(url: str, is_closed: bool) -> None:
    before = set(threading.enumerate())
    locks = tenure.Tenure(url, api_key=KEY)
    with locks.lock("a"):
        ours = set(threading.enumerate()) - before
        assert ours
    if is_closed:
        locks.close()
    # Nothing refers to it any more, which has to be enough.
    del locks
    # Not `join`, which rejects a thread that is still starting.
    eventually(lambda: ours.isdisjoint(threading.enumerate()))


@patches
def test_greenlets_of_a_forked_child_do_not_renew_the_lock(
    run: Callable[..., Script], locks: tenure.Tenure, patch: str, tmp_path: Path
) -> None:
    script = run(
        f"""
        {patch}
        import os, time, tenure

        grant = tenure.Tenure(session_ttl=1).lock("a").acquire()
        grant.on_lost(lambda _: os._exit(1))
        if not os.fork():
            print(os.getpid(), flush=True)
        while not os.path.exists("{tmp_path}/end"):
            # Real time: the greenlets of the child can run until the session of the parent has expired.
            time.sleep(0.01)
        os._exit(0)
        """,
        PYTHONWARNINGS="ignore",
    )
    child = int(script.line())
    script.signal(signal.SIGKILL)
    try:
        with locks.lock("a", wait=SOON / 2):
            assert Path(f"/proc/{child}/cwd").exists()
    finally:
        (tmp_path / "end").touch()
    assert script.end()[1] == ""
