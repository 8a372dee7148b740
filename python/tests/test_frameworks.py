"""Locks under the frameworks that fork processes, or move work between threads and tasks."""

import os
import signal
import sys
import sysconfig
from pathlib import Path

import pytest
from conftest import KEY, SOON, Server, await_waiters, eventually
from projects import Project, Site, project_fixture  # noqa: F401

import tenure

UWSGI = [f"{sysconfig.get_path('scripts')}/uwsgi", "--master", "--processes", "2", "--http-socket", "fd://{descriptor}"]
GUNICORN = [sys.executable, "-m", "gunicorn", "--preload", "--workers", "2", "--bind", "fd://{descriptor}"]
# Each has two workers, which serve one request at a time. So two requests are in two processes.
WSGI_SERVERS = {
    "uwsgi": [*UWSGI, "--virtualenv", sys.prefix, "--need-app", "--module", "main"],
    "gunicorn": [*GUNICORN, "--timeout", "0", "main"],
    "gevent": [*GUNICORN, "--timeout", "0", "--worker-class", "gevent", "--worker-connections", "1", "main"],
}
# The signal at which a worker ends in order, with the handlers of `atexit`.
END_SIGNALS = {"uwsgi": signal.SIGHUP, "gunicorn": signal.SIGTERM, "gevent": signal.SIGTERM}
# Longer than a test waits, so a lock that becomes free was released.
LONG_TTL = 5 * SOON
SHORT_TTL = 3.0

wsgi_servers = pytest.mark.parametrize("kind", WSGI_SERVERS)
dependencies = pytest.mark.parametrize("kind", ["def", "async-def"])


def serve_wsgi(project: Project, kind: str, session_ttl: float = LONG_TTL) -> Site:
    """Serves a module whose import takes the lock `master`. A request pauses under the lock that its path names."""
    code = f"""
        import steps, tenure

        locks = tenure.Tenure(session_ttl={session_ttl})
        with locks.lock("migration"):
            pass
        kept = locks.lock("master").acquire()

        def application(request, respond):
            with locks.lock(request["PATH_INFO"][1:]) as grant:
                steps.pause(token=grant.token)
            respond("200 OK", [("Content-Length", "4")])
            return [b"done"]
    """
    project.write("main.py", code)
    return project.serve(*WSGI_SERVERS[kind])


def session_of(locks: tenure.Tenure, name: str) -> str:
    """The session that holds a lock."""
    [holder] = locks.why(name)["holders"]
    return str(holder["session"])


def check_workers_exclude_each_other(project: Project, site: Site, locks: tenure.Tenure) -> set[int]:
    """Sends two requests for one lock. Returns the process IDs of the workers."""
    responses = [site.post("/a")]
    first = project.steps.next()
    first_session = session_of(locks, "a")
    responses.append(site.post("/a"))
    await_waiters(locks, "a", 1)
    first.resume()
    second = project.steps.next()
    assert second.facts["pid"] != first.facts["pid"]
    assert second.facts["token"] > first.facts["token"]
    assert len({session_of(locks, "master"), first_session, session_of(locks, "a")}) == 3
    second.resume()
    assert [response.result() for response in responses] == [(200, "done")] * 2
    return {first.facts["pid"], second.facts["pid"]}


@wsgi_servers
def test_workers_exclude_each_other(project: Project, locks: tenure.Tenure, kind: str) -> None:
    check_workers_exclude_each_other(project, serve_wsgi(project, kind), locks)


@wsgi_servers
def test_request_that_outlasts_the_session_ttl_keeps_its_lock(
    project: Project, locks: tenure.Tenure, kind: str
) -> None:
    response = serve_wsgi(project, kind, SHORT_TTL).post("/a")
    step = project.steps.next()
    # The master renews its session, which must not be what keeps the lock.
    assert session_of(locks, "a") != session_of(locks, "master")
    with pytest.raises(tenure.LockHeldError):
        locks.lock("a", wait=1.5 * SHORT_TTL).acquire()
    step.resume()
    assert response.result() == (200, "done")
    assert locks.lock("master").locked()


@wsgi_servers
def test_workers_are_replaced_and_the_master_keeps_its_lock(project: Project, locks: tenure.Tenure, kind: str) -> None:
    site = serve_wsgi(project, kind)
    workers = check_workers_exclude_each_other(project, site, locks)
    master = session_of(locks, "master")
    for worker, number in zip(workers, [END_SIGNALS[kind], signal.SIGKILL], strict=True):
        os.kill(worker, number)
    eventually(lambda: not any(Path(f"/proc/{worker}").exists() for worker in workers))
    assert check_workers_exclude_each_other(project, site, locks).isdisjoint(workers)
    assert session_of(locks, "master") == master


def test_workers_of_uwsgi_start_while_a_thread_of_the_master_has_the_gil(project: Project) -> None:
    code = """
        import steps, tenure, threading

        kept = tenure.Tenure().lock("master").acquire()

        # The threads of the package have the GIL only for moments, so this one stands in for them.
        def compute():
            while True:
                pass

        threading.Thread(target=compute, daemon=True).start()

        def application(request, respond):
            steps.pause()
    """
    project.write("main.py", code)
    site = project.serve(*WSGI_SERVERS["uwsgi"], "--processes", "4")
    for _ in range(4):
        site.post("/")
    assert len({project.steps.next().facts["pid"] for _ in range(4)}) == 4


def test_workers_of_uwsgi_exclude_each_other_by_tooz(project: Project, server: Server) -> None:
    code = """
        import os, steps
        from tooz import coordination

        coordinator = coordination.get_coordinator(os.environ["TOOZ_URL"], b"api")
        coordinator.start(start_heart=True)

        def application(request, respond):
            lock = coordinator.get_lock(b"volume")
            is_acquired = lock.acquire(blocking=request["PATH_INFO"] == "/wait")
            if is_acquired:
                steps.pause()
                assert lock.release()
            respond("200 OK", [])
            return [b"done" if is_acquired else b"held"]
    """
    project.write("main.py", code)
    project.variables["TOOZ_URL"] = f"tenure://:{KEY}@{server.url.removeprefix('http://')}?prefix=uwsgi-tooz."
    site = project.serve(*WSGI_SERVERS["uwsgi"])
    responses = [site.post("/wait")]
    first = project.steps.next()
    assert site.post("/try").result() == (200, "held")
    responses.append(site.post("/wait"))
    with tenure.Tenure(f"{server.url}?prefix=uwsgi-tooz.", api_key=KEY) as locks:
        await_waiters(locks, "tooz/lock/volume", 1)
    first.resume()
    second = project.steps.next()
    assert second.facts["pid"] != first.facts["pid"]
    second.resume()
    assert [response.result() for response in responses] == [(200, "done")] * 2


def serve_fastapi(project: Project) -> Site:
    """Serves routes that pause under the lock of a dependency."""
    code = """
        import steps, tenure, tenure.aio
        from fastapi import Depends, FastAPI

        app, locks, alocks = FastAPI(), tenure.Tenure(), tenure.aio.Tenure()

        def locked(name: str):
            with locks.lock(name) as grant:
                yield grant

        async def alocked(name: str):
            async with alocks.lock(name) as grant:
                yield grant

        for kind, dependency in [("def", locked), ("async-def", alocked)]:
            @app.post(f"/{kind}/{{name}}")
            def work(grant=Depends(dependency)):
                steps.pause(token=grant.token)
                grant.check()
    """
    project.write("main.py", code)
    return project.serve_by_uvicorn()


@dependencies
def test_dependency_of_fastapi_leaves_no_lock_held(project: Project, locks: tenure.Tenure, kind: str) -> None:
    site, names = serve_fastapi(project), [f"name-{number}" for number in range(16)]
    responses = [site.post(f"/{kind}/{name}") for name in names]
    paused = [project.steps.next() for _ in names]
    assert all(locks.lock(name).locked() for name in names)
    for step in paused:
        step.resume()
    assert [response.result() for response in responses] == [(200, "null")] * 16
    # FastAPI ends a dependency after it has sent the response.
    eventually(lambda: not locks.lock(*names).locked())


@dependencies
def test_dependency_of_fastapi_serves_one_request_at_a_time(project: Project, locks: tenure.Tenure, kind: str) -> None:
    site = serve_fastapi(project)
    responses = [site.post(f"/{kind}/a")]
    step = project.steps.next()
    responses += [site.post(f"/{kind}/a") for _ in range(23)]
    for waiting in range(23, 0, -1):
        await_waiters(locks, "a", waiting)
        step.resume()
        last, step = step, project.steps.next()
        assert step.facts["token"] > last.facts["token"]
    step.resume()
    assert [response.result() for response in responses] == [(200, "null")] * 24
    eventually(lambda: not locks.lock("a").locked())


def test_grant_that_a_celery_task_keeps_is_free_when_its_child_ends(project: Project, locks: tenure.Tenure) -> None:
    code = f"""
        import celery, steps, tenure

        app, locks, kept = celery.Celery("tasks"), tenure.Tenure(session_ttl={LONG_TTL}), []
        kept.append(locks.lock("master").acquire())

        @app.task
        def keep():
            kept.append(locks.lock("a").acquire())
            steps.pause()
    """
    project.write("tasks.py", code)
    project.start_celery("--concurrency", "1", "--max-tasks-per-child", "1")
    project.run("-c", "import celery; [celery.Celery().send_task('tasks.keep') for _ in range(2)]")
    first = project.steps.next()
    assert locks.lock("a").locked()
    first.resume()
    assert project.steps.next().facts["pid"] != first.facts["pid"]
    assert locks.lock("master").locked()


def test_joblib_runs_a_decorated_function_of_the_main_module(project: Project) -> None:
    code = """
        import os, joblib, tenure

        locks = tenure.Tenure()

        @locks.lock("a")
        def work(number):
            return number, os.getpid() != parent, locks.lock("a").locked()

        parent = os.getpid()
        work(0)
        print(joblib.Parallel(2)(joblib.delayed(work)(number) for number in range(4)))
    """
    project.write("main.py", code)
    assert project.run("main.py") == f"{[(number, True, True) for number in range(4)]}\n"


def test_mypy_accepts_decorated_functions_as_coroutines(project: Project) -> None:
    code = """
        import asyncio
        from tenure.aio import Tenure

        locks = Tenure()

        @locks.lock("a")
        async def locked(number: int) -> int:
            return number

        @locks.lock("a").skip_if_held
        async def skipped() -> int:
            return 1

        @locks.once("a", every=60)
        async def once() -> int:
            return 1

        async def main() -> int:
            return await asyncio.create_task(locked(1))

        reveal_type((asyncio.run(locked(1)), asyncio.run(skipped()), asyncio.run(once())))
        # With --strict, this comment is an error unless the types of the parameters are kept.
        asyncio.run(locked("1"))  # type: ignore[arg-type]
    """
    project.write("main.py", code)
    report = project.run("-m", "mypy", "--strict", "--cache-dir", os.devnull, "main.py")
    assert '"tuple[int, int | None, int | None]"' in report.replace("builtins.", "")
