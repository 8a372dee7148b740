"""The recipes for frameworks run as printed, with the real frameworks."""

import contextlib
import os
import re
import signal
import sqlite3
import sys
import sysconfig
import textwrap
from collections import defaultdict
from pathlib import Path

import pytest
from conftest import PROGRAM, SOON, await_waiters, break_lock, eventually, holders
from projects import Project, Site, project_fixture, stop_signals  # noqa: F401

import tenure

PAGE = Path(__file__).parents[2] / "docs/program/python-recipes.md"
# FastAPI runs routes and dependencies with `def` on so many threads.
FASTAPI_THREADS = 40
SCRIPTS = sysconfig.get_path("scripts")
GUNICORN = [sys.executable, "-m", "gunicorn", "--preload", "--workers=2", "--timeout=0", "--bind=fd://{descriptor}"]
UWSGI = [f"{SCRIPTS}/uwsgi", "--ini", "uwsgi.ini", "--http-socket", "fd://{descriptor}", "-H", sys.prefix, "--module"]


def recipes() -> dict[str, str]:
    """The code of each file. The first line of a block names its file."""
    files: dict[str, str] = defaultdict(str)
    for block in re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL):
        files[block.partition("\n")[0].removeprefix("# ")] += block
    return dict(files)


def only_block(language: str) -> str:
    [block] = re.findall(rf"```{language}\n(.*?)```", PAGE.read_text(), re.DOTALL)
    return str(block)


def copy_recipes(project: Project, *names: str) -> None:
    for name in names:
        project.write(name, recipes()[name])


def test_page_has_no_code_without_a_test() -> None:
    assert set(recipes()) == {"views.py", "tasks.py", "main.py", "test_billing.py", "conftest.py"}


def serve_django(project: Project, command: list[str] = GUNICORN) -> Site:
    """Serves `views.py` with `ATOMIC_REQUESTS`. A charge pauses, and so does the end of its commit."""
    models = """
        import steps
        from django.db import models, transaction

        class Invoice(models.Model):
            is_paid = models.BooleanField(default=False)
            token = models.BigIntegerField(default=0)

            def charge(self):
                steps.pause(at="charge")
                transaction.on_commit(lambda: steps.pause(at="commit"))
    """
    site = """
        from django.conf import settings
        from django.core.wsgi import get_wsgi_application
        from django.db import connection
        from django.urls import path

        database = {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db", "ATOMIC_REQUESTS": True}
        settings.configure(
            ALLOWED_HOSTS=["127.0.0.1"], DATABASES={"default": database}, INSTALLED_APPS=["shop"], ROOT_URLCONF=__name__
        )
        settings.LOCK_WAIT = "30s"
        application = get_wsgi_application()

        import views

        urlpatterns = [path("pay/<int:invoice_id>", views.pay)]
        with connection.schema_editor() as editor:
            editor.create_model(views.Invoice)
        views.Invoice.objects.create(id=7)
        views.Invoice.objects.create(id=8, token=2**52)
        connection.close()
    """
    project.write("shop/models.py", models)
    project.write("wsgi.py", site)
    return project.serve(*command, "wsgi")


def test_django_commits_under_the_lock(project: Project, locks: tenure.Tenure) -> None:
    copy_recipes(project, "views.py")
    site = serve_django(project)
    responses = [site.post("/pay/7")]
    charge = project.steps.next()
    responses.append(site.post("/pay/7"))
    await_waiters(locks, "invoice/7", 1)
    charge.resume()
    commit = project.steps.next()
    assert commit.facts == {"pid": charge.facts["pid"], "at": "commit"}
    assert locks.why("invoice/7")["queue_length"] == 1
    commit.resume()
    # A second charge would pause, and its request would not end.
    assert [response.result() for response in responses] == [(200, "paid")] * 2


def test_django_rejects_a_lower_token(project: Project) -> None:
    copy_recipes(project, "views.py")
    assert serve_django(project).post("/pay/8").result()[0] == 409


def is_paid(project: Project) -> bool:
    with contextlib.closing(sqlite3.connect(project.directory / "shop.db")) as database:
        return bool(database.execute("SELECT is_paid FROM shop_invoice WHERE id = 7").fetchone()[0])


@pytest.mark.parametrize(
    ("command", "number"),
    [(GUNICORN, signal.SIGTERM), (UWSGI, signal.SIGTERM), (UWSGI, signal.SIGINT)],
    ids=["gunicorn-SIGTERM", "uwsgi-SIGTERM", "uwsgi-SIGINT"],
)
def test_django_finishes_a_request_at_a_signal(
    project: Project, locks: tenure.Tenure, command: list[str], number: signal.Signals
) -> None:
    copy_recipes(project, "views.py")
    project.write("uwsgi.ini", only_block("ini"))
    project.record_output()
    response = serve_django(project, command).post("/pay/7")
    charge = project.steps.next()
    project.process.send_signal(number)
    project.await_output("Handling signal|Gracefully killing worker")
    charge.resume()
    project.steps.next().resume()
    assert response.result() == (200, "paid")
    project.process.wait(SOON)
    assert is_paid(project)
    assert not locks.lock("invoice/7").locked()


def test_gunicorn_fails_a_request_at_sigint(project: Project, locks: tenure.Tenure) -> None:
    copy_recipes(project, "views.py")
    response = serve_django(project).post("/pay/7")
    project.steps.next()
    project.process.send_signal(signal.SIGINT)
    assert response.result()[0] == 500
    project.process.wait(SOON)
    assert not is_paid(project)
    assert not locks.lock("invoice/7").locked()


def test_atomic_requests_commit_after_the_lock(project: Project, locks: tenure.Tenure) -> None:
    views = """
        import tenure
        from django.db import transaction
        from django.http import HttpResponse
        from shop.models import Invoice

        @tenure.Tenure().lock("invoice/{invoice_id}")
        @transaction.atomic
        def pay(request, invoice_id):
            Invoice.objects.get(id=invoice_id).charge()
            return HttpResponse("paid")
    """
    project.write("views.py", views)
    serve_django(project).post("/pay/7")
    charge = project.steps.next()
    assert locks.lock("invoice/7").locked()
    charge.resume()
    assert project.steps.next().facts["at"] == "commit"
    assert not locks.lock("invoice/7").locked()


@pytest.fixture
def worker(project: Project) -> Project:
    """A project with a Celery worker of two processes. The work of each task pauses."""
    shop = """
        import steps

        def pages(account):
            return [account] * (2 if account == "large" else 1)

        def store(account, token):
            steps.pause(account=account, token=token)
            return "done"

        bill = export = store
    """
    project.write("shop.py", shop)
    copy_recipes(project, "tasks.py")
    project.record_output()
    project.start_celery("--concurrency", "2", "-O", "fair")
    return project


def evaluate(project: Project, expression: str) -> str:
    """The value of an expression in a new process that has imported the tasks."""
    return project.run("-c", f"from tasks import *; print({expression})").strip()


def test_celery_skips_a_task_whose_lock_is_held(worker: Project, locks: tenure.Tenure) -> None:
    first = evaluate(worker, "sync.delay(1)")
    step = worker.steps.next()
    assert holders(locks, "sync/1") == [step.facts["token"]]
    assert evaluate(worker, "sync.delay(account=1).get(), sync.delay(2).id").startswith("None ")
    assert worker.steps.next().facts["account"] == 2
    step.resume()
    assert evaluate(worker, f"app.AsyncResult({first!r}).get()") == "done"


def test_celery_repeats_a_task_whose_lock_is_held(worker: Project, locks: tenure.Tenure) -> None:
    evaluate(worker, "bill.delay(1)")
    step = worker.steps.next()
    assert holders(locks, "bill/1") == [step.facts["token"]]
    second = f"app.AsyncResult({evaluate(worker, 'bill.delay(1)')!r})"
    eventually(lambda: evaluate(worker, f"{second}.state") == "RETRY")
    step.resume()
    worker.steps.next().resume()
    assert evaluate(worker, f"{second}.get()") == "done"


def test_celery_task_resumes_the_lock_of_its_sender(worker: Project, locks: tenure.Tenure) -> None:
    task = evaluate(worker, "start_export(1)")
    step = worker.steps.next()
    assert holders(locks, "export/1") == [step.facts["token"]]
    assert evaluate(worker, "start_export(1)") == "None"
    step.resume()
    assert evaluate(worker, f"app.AsyncResult({task!r}).get()") == "done"
    assert not locks.lock("export/1").locked()


@stop_signals
def test_celery_finishes_a_task_at_a_signal(worker: Project, locks: tenure.Tenure, number: signal.Signals) -> None:
    task = evaluate(worker, "sync.delay('large')")
    first_page = worker.steps.next()
    worker.process.send_signal(number)
    worker.await_output("Warm shutdown")
    first_page.resume()
    worker.steps.next().resume()
    worker.process.wait(SOON)
    assert not locks.lock("sync/large").locked()
    assert evaluate(worker, f"app.AsyncResult({task!r}).get()") == "done"


def test_task_that_stops_early_fails(project: Project) -> None:
    test = """
        import pytest, shop, tasks
        from test_billing import fake

        def test_recall(fake):
            shop.pages, shop.store = lambda _: [1, 2], lambda *_, **__: fake.recall("sync/1")
            with pytest.raises(RuntimeError, match="incomplete"):
                tasks.sync(1)
    """
    project.write("shop.py", "")
    project.write("test_recall.py", test)
    copy_recipes(project, "test_billing.py", "tasks.py")
    assert "1 passed" in project.run("-m", "pytest", "test_recall.py")


@stop_signals
def test_celery_beat_resigns_at_a_signal(project: Project, locks: tenure.Tenure, number: signal.Signals) -> None:
    # Celery can hang if the signal arrives while it opens its schedule, which it has done at `beat_init`.
    shop = """
        from celery.signals import beat_init

        @beat_init.connect
        def report_start(**_):
            open("started", "w").close()
    """
    project.write("shop.py", shop)
    copy_recipes(project, "tasks.py")
    path = os.pathsep.join([str(Path(PROGRAM).parent), SCRIPTS, os.environ["PATH"]])
    project.variables.update(PATH=path, CELERY_BROKER_URL="memory://")
    project.start("sh", "-c", f"exec {only_block('sh')}")
    eventually((project.directory / "started").exists)
    assert locks.election("beat").leader()
    project.process.send_signal(number)
    project.process.wait(SOON)
    assert locks.election("beat").leader() is None


def serve_fastapi(project: Project, wait: str, more_code: str = "") -> Site:
    """Serves `main.py`. The work pauses."""
    shop = """
        import steps

        def bill(account, token):
            steps.pause(account=account, token=token)
            return "done"
    """
    project.write("shop.py", shop)
    project.write("main.py", recipes()["main.py"] + textwrap.dedent(more_code))
    project.variables["LOCK_WAIT"] = wait
    return project.serve_by_uvicorn()


def test_fastapi_serves_more_waiting_requests_than_it_has_threads(project: Project, locks: tenure.Tenure) -> None:
    site, count = serve_fastapi(project, wait="1h"), FASTAPI_THREADS + 10
    with locks.lock("account/1"):
        responses = [site.post("/accounts/1/bill") for _ in range(count)]
        await_waiters(locks, "account/1", count)
    for waiting in reversed(range(count)):
        step = project.steps.next()
        assert locks.why("account/1")["queue_length"] == waiting
        step.resume()
    assert [response.result() for response in responses] == [(200, '"done"')] * count
    assert not locks.lock("account/1").locked()


def test_fastapi_reports_a_held_lock_and_a_lost_one(project: Project, locks: tenure.Tenure) -> None:
    site = serve_fastapi(project, wait="0s")
    response = site.post("/accounts/1/bill")
    step = project.steps.next()
    assert site.post("/accounts/1/bill").result()[0] == 409
    break_lock(locks, "account/1")
    step.resume()
    assert response.result()[0] == 500


@stop_signals
def test_fastapi_finishes_a_request_and_resigns_at_a_signal(
    project: Project, locks: tenure.Tenure, number: signal.Signals
) -> None:
    leader = """
        import asyncio

        @app.post("/lead")
        async def lead(request: Request):
            election = request.state.locks.election("scheduler")
            app.state.leader = asyncio.create_task(election.lead("a", lambda _: asyncio.Event().wait()))
    """
    project.record_output()
    site = serve_fastapi(project, wait="1h", more_code=leader)
    site.post("/lead")
    eventually(locks.election("scheduler").leader)
    response = site.post("/accounts/1/bill")
    step = project.steps.next()
    project.process.send_signal(number)
    project.await_output("Waiting for connections to close")
    assert locks.lock("account/1").locked()
    step.resume()
    assert response.result() == (200, '"done"')
    project.process.wait(SOON)
    assert not locks.lock("account/1", "scheduler").locked()


def test_unit_tests_need_no_program(project: Project) -> None:
    project.write("shop.py", "bill = None")
    project.variables.update(TENURE_URL="memory:", TENURE_BIN=str(project.directory / "missing"))
    copy_recipes(project, "test_billing.py", "tasks.py")
    assert "2 passed" in project.run("-m", "pytest")


def test_fixture_of_pytest_asyncio_works(project: Project, locks: tenure.Tenure) -> None:
    test = """
        import pytest, pytest_asyncio, tenure.aio

        locks = tenure.aio.Tenure()

        @pytest_asyncio.fixture
        async def database():
            async with locks.lock("db") as grant:
                yield grant

        @pytest.mark.asyncio
        @pytest.mark.parametrize("attempt", [1, 2])
        async def test_database_is_ours(database, attempt):
            database.check()
    """
    project.write("test_database.py", test)
    assert "2 passed" in project.run("-m", "pytest")
    assert not locks.lock("db").locked()


def test_parallel_workers_take_turns_with_the_databases(project: Project, locks: tenure.Tenure) -> None:
    copy_recipes(project, "conftest.py")
    project.write("test_shop.py", "import steps\ndef test_shop(database_name): steps.pause(name=database_name)")
    project.start(sys.executable, "-m", "pytest", "--numprocesses=4", "--dist=each")
    steps = {step.facts["name"]: step for step in [project.steps.next() for _ in range(3)]}
    assert set(steps) == {"test_1", "test_2", "test_3"}
    await_waiters(locks, "databases", 1)
    steps["test_2"].resume()
    assert project.steps.next().facts["name"] == "test_2"
