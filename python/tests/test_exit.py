"""What happens to locks at the end of a program."""

from collections.abc import Callable

import pytest
from conftest import SOON, Script, holders

import tenure


@pytest.mark.parametrize("before", ["", "kept = locks.lock('b').acquire()"], ids=["unused", "used"])
def test_handler_of_atexit_can_take_a_lock(run: Callable[..., Script], locks: tenure.Tenure, before: str) -> None:
    script = run(
        f"""
        import atexit

        @atexit.register
        def flush():
            global last
            last = locks.lock("a").acquire()
            print(last.valid_for > 0, flush=True)

        import tenure

        locks = tenure.Tenure()
        {before}
        """
    )
    assert script.end() == (0, "True\n")
    assert not locks.lock("a", "b").locked()


def test_daemon_thread_keeps_its_lock_until_the_process_is_gone(
    run: Callable[..., Script], locks: tenure.Tenure
) -> None:
    script = run(
        """
        import atexit, os, sys, threading

        class Last:
            def __del__(self, read=os.read, write=os.write):
                write(1, b"finalizing\\n")
                read(0, 1)

        @atexit.register
        def slow():
            print("handler", flush=True)
            os.read(0, 1)

        import tenure

        locks, is_held = tenure.Tenure(session_ttl="1h"), threading.Event()
        kept = locks.lock("b").acquire()

        def work():
            with locks.lock("a") as grant:
                grant.on_lost(lambda _: os._exit(75))
                is_held.set()
                threading.Event().wait()

        threading.Thread(target=work, daemon=True).start()
        is_held.wait()
        sys.last_value = Last()
        """
    )
    assert script.line() == "handler"
    assert holders(locks, "a")
    script.tell()
    assert script.line() == "finalizing"
    assert holders(locks, "b") == []
    assert [grant["ended"] for grant in locks.why("a")["history"]][-1] == "handed_over"
    script.tell()
    assert script.end() == (0, "")
    with locks.lock("a", wait=SOON):
        pass
