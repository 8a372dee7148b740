"""Callers of different locks that share their requests."""

import asyncio
import json
import math
import signal
import sys
import threading
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any

import pytest
from conftest import KEY, SOON, AsyncTest, await_waiters, break_lock

import tenure
from tenure import aio
from tenure._http import Request, Response
from tenure._outbox import next_send
from tenure._sync import Turns
from tenure._transport import Transport

Work = Callable[[AsyncTest], None]
Fault = Callable[[Request, Response], Awaitable[None]]


class Requests:
    """Records the names in each request, and lets a test delay or change the responses to shared ones."""

    def __init__(self) -> None:
        self.names: dict[str, list[list[str]]] = {"acquire": [], "release": []}
        self.faults: dict[str, Fault] = {}

    async def record(self, request: Request, response: Response) -> None:
        verb = request.path.rpartition("/")[2]
        if verb in self.names and request.data:
            body = json.loads(request.data)
            names = [entry["name"].rpartition(".")[2] for entry in body.get("requests", [body])]
            self.names[verb].append(names)
            assert bool(request.headers) == (verb == "acquire" and len(set(names)) > 1)
            if len(set(names)) > 1 and verb in self.faults:
                await self.faults[verb](request, response)


@pytest.fixture
def requests(monkeypatch: pytest.MonkeyPatch) -> Requests:
    """Of the tasks that begin together, two send at once, and the others share the third request."""
    recorded, send = Requests(), Transport.send

    async def send_and_record(transport: Transport, request: Request, limits: Sequence[Turns] = ()) -> Response:
        await transport.io.sleep(0)
        response = await send(transport, request, limits)
        await recorded.record(request, response)
        return response

    monkeypatch.setattr(Transport, "send", send_and_record)
    monkeypatch.setattr("tenure._outbox.SEND_DELAY_MAX", 2 * SOON)
    monkeypatch.setattr("tenure._outbox.UNDELAYED_MAX", 2)
    return recorded


async def begin(client: aio.Tenure, names: Sequence[str], wait: float | None = None) -> list[asyncio.Task[aio.Grant]]:
    await client._client.session()
    return [asyncio.create_task(client.lock(name, wait=wait).acquire()) for name in names]


async def release(calls: list[asyncio.Task[aio.Grant]]) -> list[bool]:
    return await asyncio.gather(*[grant.release() for grant in await asyncio.gather(*calls)])


def fail_entries(**problem: Any) -> Fault:
    async def fail(_: Request, response: Response) -> None:
        response.json()["results"] = [{"error": problem} for _ in response.json()["results"]]

    return fail


async def refuse_as_too_large(*_: object) -> None:
    raise tenure.RequestError("", code="too_large")


@pytest.mark.parametrize(("in_flight", "due"), [([], 0), ([7] * 3, 0), ([7, 7, 7, 8], 8.005), ([7] * 12, math.inf)])
def test_fifth_request_is_delayed(in_flight: list[float], due: float) -> None:
    assert next_send(in_flight) == due


def test_many_names_need_few_requests(work: Work, requests: Requests, size_divisor: int) -> None:
    names = [str(number) for number in range(10_000 // size_divisor)]

    async def test(client: aio.Tenure) -> None:
        calls = await begin(client, names)
        assert [name for grant in await asyncio.gather(*calls) for name in grant.tokens] == names
        assert all(await release(calls))

    work(test)
    for sent in requests.names.values():
        assert max(map(len, sent)) == 256
        assert len(sent) <= len(names) // 256 + 3


def test_each_caller_gets_its_own_result(
    work: Work, requests: Requests, locks: tenure.Tenure, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tenure._session.Session.record", lambda *_: None)

    async def test(client: aio.Tenure) -> None:
        *calls, refused = await begin(client, "abcdef", wait=0)
        with pytest.raises(tenure.LockHeldError):
            await refused
        break_lock(locks, "d")
        assert await release(calls) == [True, True, True, False, True]

    with locks.lock("f"):
        work(test)
    assert list("cdef") in requests.names["acquire"]
    assert list("cde") in requests.names["release"]


@pytest.mark.parametrize(
    "fault", [fail_entries(code="unknown", reason="slow"), refuse_as_too_large], ids=["slow", "too large"]
)
def test_sharing_is_no_outage_for_a_client_without_retries(url: str, requests: Requests, fault: Fault) -> None:
    requests.faults = {"acquire": fault, "release": fault}

    async def test() -> None:
        async with aio.Tenure(url, api_key=KEY, retry=0) as client:
            assert all(await release(await begin(client, "abcd", wait=0)))

    asyncio.run(asyncio.wait_for(test(), SOON))
    for sent in requests.names.values():
        assert sorted(map("".join, sent)) == ["a", "b", "c", "cd", "d"]


@pytest.mark.parametrize(
    "fault",
    [fail_entries(code="unavailable"), fail_entries(code="limit", limit="requests_per_second", retry_after=0.01)],
    ids=["failure", "rate limit"],
)
def test_callers_of_a_name_are_repeated_together_and_in_order(work: Work, requests: Requests, fault: Fault) -> None:
    requests.faults["acquire"] = fault

    async def test(client: aio.Tenure) -> None:
        for call in await begin(client, "abcdcdc"):
            assert await (await call).release()

    work(test)
    assert {"cccdd", "ccc", "dd"} <= set(map("".join, requests.names["acquire"]))


@pytest.mark.parametrize("cancelled", [2, 3], ids=["sender", "other"])
def test_cancellation_affects_one_caller(work: Work, requests: Requests, cancelled: int) -> None:
    async def test(client: aio.Tenure) -> None:
        async def cancel(*_: object) -> None:
            call.cancel()
            await asyncio.sleep(0)

        requests.faults["acquire"] = cancel
        calls = await begin(client, "abcde")
        call = calls.pop(cancelled)
        assert all(await release(calls))
        async with client.lock("abcde"[cancelled]):
            await asyncio.wait([call])
        assert call.cancelled()

    work(test)


def test_deadline_of_the_sender_affects_no_other_caller(url: str, requests: Requests) -> None:
    async def time_out(request: Request, _: Response) -> None:
        request.abort()
        raise tenure.OutcomeUnknownError("timed out")

    async def test() -> None:
        async with aio.Tenure(url, api_key=KEY, retry=0) as client:
            calls = await begin(client, "abcde", wait=0)
            with pytest.raises(tenure.UnavailableError):
                await calls.pop(2)
            assert all(await release(calls))

    requests.faults["acquire"] = time_out
    asyncio.run(asyncio.wait_for(test(), SOON))


def test_threads_that_switch_often_leave_the_outboxes_empty(
    locks: tenure.Tenure, requests: Requests, cleanup: ExitStack, size_divisor: int
) -> None:
    def cycle(number: int) -> None:
        with locks.lock(number % 20, wait=SOON):
            pass

    cleanup.callback(sys.setswitchinterval, sys.getswitchinterval())
    sys.setswitchinterval(1e-6)
    count = 10_000 // size_divisor
    with ThreadPoolExecutor(32) as threads:
        list(threads.map(cycle, range(count)))
    assert len(requests.names["release"]) < sum(map(len, requests.names["release"])) == count
    [session] = locks._client.state().live_sessions()
    for outbox in session.outboxes(locks._client.transport()):
        assert not any([outbox.lines, outbox.ready, outbox.in_flight, outbox.threads])


def test_signal_handler_can_wait_for_other_threads(
    locks: tenure.Tenure, monkeypatch: pytest.MonkeyPatch, cleanup: ExitStack
) -> None:
    results: list[bool] = []

    def handle(*_: object) -> None:
        with ThreadPoolExecutor(1) as threads:
            results.append(threads.submit(lambda: locks.lock("b", wait=SOON).acquire().release()).result())

    def interrupt_main_thread(*_: object) -> float:
        if threading.current_thread() is threading.main_thread():
            signal.raise_signal(signal.SIGUSR1)
        return 0.0

    cleanup.callback(signal.signal, signal.SIGUSR1, signal.signal(signal.SIGUSR1, handle))
    monkeypatch.setattr("tenure._retry.Waiting.for_server", interrupt_main_thread)
    with locks.lock("a"):
        assert results == [True]


@pytest.mark.parametrize("is_accepted", [True, False])
def test_cancellations_share_requests_unless_these_are_too_large(
    work: Work, locks: tenure.Tenure, monkeypatch: pytest.MonkeyPatch, is_accepted: bool
) -> None:
    send_now, are_cancelled, paths = Transport.send_now, threading.Event(), list[str]()

    async def send(transport: Transport, request: Request, timeout: float = SOON) -> Response:
        if request.path.endswith("/release"):
            are_cancelled.wait(SOON)
            paths.append(request.path)
            if request.path != "/v1/release" and not is_accepted:
                raise tenure.RequestError("", code="too_large")
        return await send_now(transport, request, timeout)

    async def test(client: aio.Tenure) -> None:
        calls = await begin(client, "a" * 20)
        await asyncio.to_thread(await_waiters, locks, "a", len(calls))
        for call in calls:
            call.cancel()
        await asyncio.wait(calls)
        are_cancelled.set()
        await asyncio.to_thread(await_waiters, locks, "a", 0)
        assert len(paths) <= (2 if is_accepted else len(calls) + 1)

    monkeypatch.setattr(Transport, "send_now", send)
    with locks.lock("a"):
        work(test)
