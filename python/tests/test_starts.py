"""How the start of a job waits, what it warns of, and which time its run gets."""

import asyncio
import contextlib
import shutil
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timezone
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest
from conftest import KEY, SOON, AsyncTest, Proxy, Script, Server, await_waiters, eventually

import tenure
from tenure import aio
from tenure.testing import FakeServer

# Its periods do not end during a test.
LEAP_DAYS = "0 0 29 2 *"


@pytest.fixture
def proxied(proxy: Proxy, url: str) -> Iterator[tenure.Tenure]:
    with tenure.Tenure(f"{proxy.url}?{url.partition('?')[2]}", api_key=KEY) as client:
        yield client


def shown(moment: datetime | None) -> str:
    return f"{moment:%m-%d %H:%M %z}"


def test_run_gets_its_time_in_the_zone_of_the_job(locks: tenure.Tenure) -> None:
    @locks.once("job", schedule=LEAP_DAYS, time_zone="Asia/Tokyo")
    def job() -> str:
        assert locks.once("interval", every="1h")(lambda: [tenure.scheduled_at()])() == [None]
        inner = locks.once("utc", schedule=LEAP_DAYS, time_zone="UTC")(tenure.scheduled_at)
        assert shown(inner()) == "02-29 00:00 +0000"
        return shown(locks.lock("inner")(tenure.scheduled_at)())

    assert job() == "02-29 00:00 +0900"
    assert tenure.scheduled_at() is None


def test_time_is_in_utc_without_zone_files(run: Callable[..., Script]) -> None:
    code = f"""
        import sys, tenure
        sys.modules["tzdata"] = None
        print(tenure.Tenure().once("job", schedule="{LEAP_DAYS}", time_zone="Asia/Tokyo")(tenure.scheduled_at)())
    """
    _, output = run(code, PYTHONTZPATH="").end()
    assert "02-28 15:00:00+00:00" in output
    assert "install tzdata" in output


def test_generator_has_the_time_and_its_caller_has_none(locks: tenure.Tenure) -> None:
    @locks.once("job", schedule=LEAP_DAYS, time_zone="UTC")
    def job() -> Iterator[str]:
        for _ in range(2):
            yield shown(tenure.scheduled_at())

    assert [(item, tenure.scheduled_at()) for item in job()] == [("02-29 00:00 +0000", None)] * 2


def test_time_reaches_tasks_and_their_threads(work: Callable[[AsyncTest], None]) -> None:
    async def read() -> str:
        return shown(await asyncio.create_task(asyncio.to_thread(tenure.scheduled_at)))

    async def test(locks: aio.Tenure) -> None:
        @locks.once("generator", schedule=LEAP_DAYS)
        async def job() -> AsyncIterator[str]:
            yield await read()

        assert await locks.once("job", schedule=LEAP_DAYS)(read)() == "02-29 00:00 +0000"
        assert [(item, tenure.scheduled_at()) async for item in job()] == [("02-29 00:00 +0000", None)]

    work(test)


@pytest.mark.parametrize("loses_response", [False, True])
def test_start_keeps_its_place_in_the_queue(
    locks: tenure.Tenure, proxied: tenure.Tenure, proxy: Proxy, loses_response: bool
) -> None:
    order: list[str] = []
    with ThreadPoolExecutor() as pool, locks.lock("job"):
        pool.submit(proxied.once("job", schedule=LEAP_DAYS)(order.append), "run")
        await_waiters(locks, "job", 1)
        pool.submit(locks.lock("job")(order.append), "lock")
        await_waiters(locks, "job", 2)
        assert pool.submit(locks.once("job", schedule=LEAP_DAYS)(int)).result(SOON) is None
        if loses_response:
            proxy.lose_answer(r"POST \S+/start")
        eventually(lambda: proxy.received.count(b'"continuation"') >= (4 if loses_response else 2))
    assert order == ["run", "lock"]


def test_grant_is_valid_after_a_poll_longer_than_the_ttl(
    locks: tenure.Tenure, proxied: tenure.Tenure, proxy: Proxy, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tenure._jobs.HOLD_MAX", SOON)
    with ThreadPoolExecutor() as pool, locks.lock("job"):
        call = pool.submit(proxied.once("job", schedule=LEAP_DAYS, ttl=4)(lambda: "done"))
        # Also longer than the time limit of other requests.
        eventually(lambda: proxy.received.count(b"/keepalive") >= 6)
    assert call.result() == "done"
    assert proxy.received.count(b'"continuation"') == 1


def test_start_waits_through_a_restart(start: Callable[..., Server]) -> None:
    server = start()
    with tenure.Tenure(server.url, api_key=KEY, retry=SOON) as locks, ThreadPoolExecutor() as pool, locks.lock("job"):
        call = pool.submit(locks.once("job", schedule=LEAP_DAYS)(lambda: "done"))
        await_waiters(locks, "job", 1)
        server.stop()
        server.start()
    assert call.result() == "done"


@pytest.mark.parametrize("closes", [False, True], ids=["cancel", "close"])
def test_interrupted_start_frees_its_place(locks: tenure.Tenure, url: str, proxy: Proxy, closes: bool) -> None:
    async def test() -> None:
        async with aio.Tenure(f"{proxy.url}?{url.partition('?')[2]}", api_key=KEY) as client:
            call = asyncio.create_task(client.once("job", schedule=LEAP_DAYS)(asyncio.Event().wait)())
            await asyncio.to_thread(eventually, lambda: b'"continuation"' in proxy.received)
            await_waiters(locks, "job", 1)
            if closes:
                await client.close()
            else:
                call.cancel()
            with pytest.raises(tenure.UnavailableError if closes else asyncio.CancelledError):
                await call
            await_waiters(locks, "job", 0)

    with locks.lock("job"):
        asyncio.run(test())
    assert locks.once("job", schedule=LEAP_DAYS)(int)() == 0


@pytest.mark.parametrize("wait", [0, "200ms"])
def test_wait_ends_with_a_warning(locks: tenure.Tenure, caplog: pytest.LogCaptureFixture, wait: Any) -> None:
    job = locks.once("job", schedule=LEAP_DAYS, time_zone="UTC", wait=wait)(int)
    with ThreadPoolExecutor() as pool, locks.lock("job"):
        assert pool.submit(job).result(SOON) is None
        eventually(lambda: "skipped" in caplog.text)
    assert job() == 0


def test_allowed_lateness_is_sent(proxied: tenure.Tenure, proxy: Proxy) -> None:
    assert proxied.once("job", every="1d", overdue_after="12h", wait="400d")(int)() == 0
    assert b'"overdue_after":43200' in proxy.received
    with pytest.raises(ValueError, match="overdue_after"):
        proxied.once("job", every="1d", overdue_after=0)


def start_in(run: Callable[..., Script], local: str, options: str = "", **variables: str) -> str:
    """The output of a program on a machine with this `TZ`. It prints the zone of its run."""
    code = f"""
        import tenure
        job = tenure.Tenure().once("job", schedule="{LEAP_DAYS}", {options})
        job(lambda: print("runs in", tenure.scheduled_at().tzinfo))()
    """
    return run(code, TZ=local, **variables).end()[1].strip()


@pytest.mark.parametrize(
    ("local", "zone"),
    [
        ("America/New_York", "America/New_York"),
        (":/usr/share/zoneinfo/Asia/Tokyo", "Asia/Tokyo"),
        ("Etc/UTC", "UTC"),
        ("UTC0", "UTC"),
        ("", "UTC"),
    ],
)
def test_new_job_takes_the_zone_of_the_host(run: Callable[..., Script], local: str, zone: str) -> None:
    assert start_in(run, local) == f"runs in {zone}"


def test_fake_takes_the_zone_of_the_host(run: Callable[..., Script]) -> None:
    with FakeServer() as fake:
        assert start_in(run, "Asia/Tokyo", TENURE_URL=fake.url) == "runs in Asia/Tokyo"


def test_existing_job_keeps_its_zone(run: Callable[..., Script]) -> None:
    assert start_in(run, "Europe/London", "time_zone='Asia/Tokyo'") == "runs in Asia/Tokyo"
    skipped = start_in(run, "Europe/London")
    assert "runs in" not in skipped
    assert "Asia/Tokyo" in skipped
    assert start_in(run, "XYZ-1", "rerun=True").startswith("runs in Asia/Tokyo")


def test_zone_without_a_name_is_refused(run: Callable[..., Script], tmp_path: Path) -> None:
    (tmp_path / "zoneinfo").mkdir()
    copies = [shutil.copy("/usr/share/zoneinfo/Asia/Tokyo", tmp_path / name) for name in ("localtime", "zoneinfo/UTC")]
    for local in ("JST-9", *map(str, copies)):
        assert start_in(run, local).endswith('give one, as in time_zone="Europe/Berlin"')


def test_summer_of_the_azores_is_not_utc(run: Callable[..., Script]) -> None:
    april = datetime(2026, 4, 10, tzinfo=timezone.utc).timestamp()
    code = f"from tenure import _schedules; print(_schedules.host_zone({april}))"
    assert run(code, TZ="Atlantic/Azores").end()[1].strip() == "Atlantic/Azores"


def test_ambiguous_expression_is_reported_once(run: Callable[..., Script]) -> None:
    code = "import tenure; tenure.Tenure().once('job', schedule='0 0 9 ? * 2-6', time_zone='UTC')(int)()"
    status, output = run(code).end()
    assert (status, len(output.splitlines()), "Quartz" in output) == (0, 1, True), output


def test_skip_after_a_failure_is_reported(locks: tenure.Tenure, caplog: pytest.LogCaptureFixture) -> None:
    job = locks.once("job", schedule=LEAP_DAYS)(int)
    with contextlib.suppress(ValueError):
        job("text")
    assert job("1") is None
    eventually(lambda: "failed" in caplog.text)


@pytest.mark.parametrize(
    ("weekdays", "count"), [("0-4", 1), ("*/2", 1), ("MON,3", 1), ("MON-FRI", 0), ("*", 0), ("0-6", 0)]
)
def test_weekday_numbers_with_apscheduler(
    locks: tenure.Tenure, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, weekdays: str, count: int
) -> None:
    job = locks.once("job", schedule=f"0 6 * * {weekdays}")(int)
    job()
    assert "APScheduler 3" not in caplog.text
    monkeypatch.setitem(sys.modules, "apscheduler", ModuleType("apscheduler"))
    job()
    job()
    assert caplog.text.count("APScheduler 3") == count
