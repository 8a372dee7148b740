"""The recipes for frameworks run as printed, with the real frameworks."""

import re
import sys
from collections import defaultdict
from pathlib import Path

import pytest
from conftest import await_waiters, break_lock, eventually, holders
from projects import Project, Site, project_fixture  # noqa: F401

import tenure

PAGE = Path(__file__).parents[2] / "docs/program/python-recipes.md"
# FastAPI runs routes and dependencies with `def` on so many threads.
FASTAPI_THREADS = 40


def recipes() -> dict[str, str]:
    """The code of each file. The first line of a block names its file."""
    files: dict[str, str] = defaultdict(str)
    for block in re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL):
        files[block.partition("\n")[0].removeprefix("# ")] += block
    return dict(files)


def copy_recipes(project: Project, *names: str) -> None:
    for name in names:
        project.write(name, recipes()[name])


def test_page_has_no_code_without_a_test() -> None:
    assert set(recipes()) == {"views.py", "tasks.py", "main.py", "test_billing.py", "test_database.py", "conftest.py"}


def serve_django(project: Project) -> Site:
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
    options = ["--preload", "--workers", "2", "--timeout", "0", "--bind", "fd://{descriptor}"]
    return project.serve(sys.executable, "-m", "gunicorn", *options, "wsgi")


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
            return [account]

        def store(account, token):
            steps.pause(account=account, token=token)
            return "done"

        bill = export = store
    """
    project.write("shop.py", shop)
    copy_recipes(project, "tasks.py")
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


def serve_fastapi(project: Project, wait: str) -> Site:
    """Serves `main.py` with another `wait`, so that the speed of the machine does not matter. The work pauses."""
    shop = """
        import steps

        def bill(account, token):
            steps.pause(account=account, token=token)
            return "done"
    """
    project.write("shop.py", shop)
    project.write("main.py", re.sub(r'wait="\w+"', f"wait={wait}", recipes()["main.py"]))
    return project.serve_by_uvicorn()


def test_fastapi_serves_more_waiting_requests_than_it_has_threads(project: Project, locks: tenure.Tenure) -> None:
    site, count = serve_fastapi(project, wait="None"), FASTAPI_THREADS + 10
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
    site = serve_fastapi(project, wait="0")
    response = site.post("/accounts/1/bill")
    step = project.steps.next()
    assert site.post("/accounts/1/bill").result()[0] == 409
    break_lock(locks, "account/1")
    step.resume()
    assert response.result()[0] == 500


def test_unit_tests_need_no_program(project: Project) -> None:
    project.write("shop.py", "bill = None")
    project.variables.update(TENURE_URL="memory:", TENURE_BIN=str(project.directory / "missing"))
    copy_recipes(project, "test_billing.py", "tasks.py")
    assert "2 passed" in project.run("-m", "pytest")


def test_fixture_of_pytest_asyncio_works(project: Project, locks: tenure.Tenure) -> None:
    copy_recipes(project, "test_database.py")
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
