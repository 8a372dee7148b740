"""What callers get from a server that is too old."""

import asyncio
import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from typing import Any

import pytest
from conftest import KEY, SOON, Proxy, await_waiters, eventually, holders

import tenure
from tenure import aio

TOO_OLD = r"^the server is too old for this client \(upgrade the servers first\)$"


@pytest.fixture
def proxied_url(proxy: Proxy, url: str) -> str:
    return f"{proxy.url}?{url.partition('?')[2]}"


@pytest.fixture
def client(proxied_url: str) -> Iterator[tenure.Tenure]:
    with tenure.Tenure(proxied_url, api_key=KEY) as client:
        yield client


def is_not_supported(error: tenure.RequestError) -> bool:
    return error.code == "not_supported"


def too_old() -> AbstractContextManager[object]:
    return pytest.raises(tenure.RequestError, match=TOO_OLD, check=is_not_supported)


def test_session_without_a_cursor_is_an_error_until_the_upgrade(client: tenure.Tenure, proxy: Proxy) -> None:
    proxy.missing_fields = [b"cursor"]
    with too_old():
        client.lock("a").acquire()
    proxy.missing_fields = []
    assert client.lock("a").acquire().release()


def test_missing_acquire_is_an_error(client: tenure.Tenure, proxy: Proxy) -> None:
    proxy.missing_route = rb"POST /v1/sessions/\S+/acquire"
    with too_old():
        client.lock("a").acquire()


def test_missing_wait_ends_each_waiter_and_its_request(
    client: tenure.Tenure, locks: tenure.Tenure, proxy: Proxy
) -> None:
    with ThreadPoolExecutor() as threads, locks.lock("a"):
        calls = [threads.submit(client.lock("a", wait=SOON).acquire) for _ in range(3)]
        await_waiters(locks, "a", len(calls))
        proxy.missing_route = rb"POST /v1/sessions/\S+/(wait|release)"
        for call in calls:
            with too_old():
                call.result()
        await_waiters(locks, "a", 0)


def test_missing_release_leaves_no_lock_held(proxied_url: str, locks: tenure.Tenure, proxy: Proxy) -> None:
    names = [f"lock{number}" for number in range(20)]

    async def test() -> None:
        async with aio.Tenure(proxied_url, api_key=KEY) as client:
            grants = [await client.lock(name).acquire() for name in names]
            results = await asyncio.gather(*[grant.release() for grant in grants], return_exceptions=True)
            with too_old():
                raise next(result for result in results if isinstance(result, Exception))
            await asyncio.to_thread(eventually, lambda: not any(holders(locks, name) for name in names))

    proxy.missing_route = rb"POST /v1/sessions/\S+/release"
    asyncio.run(test())


@pytest.mark.parametrize("verb", ["plan", "start"])
def test_missing_route_of_a_job_is_an_error(client: tenure.Tenure, proxy: Proxy, verb: str) -> None:
    proxy.missing_route = rf"POST /v1/jobs/\S+/{verb}".encode()
    with too_old():
        client.once("job", every="1h")(pytest.fail)()


def test_plan_without_a_hold_is_an_error(client: tenure.Tenure, proxy: Proxy) -> None:
    proxy.missing_fields = [b"hold"]
    with too_old():
        client.once("job", every="1h")(pytest.fail)()


def test_unknown_field_shows_an_old_server_unless_it_is_the_callers(
    locks: tenure.Tenure, monkeypatch: pytest.MonkeyPatch
) -> None:
    def encode_with_new_field(body: Any) -> bytes:
        return json.dumps({**body, "new": 1}).encode()

    with pytest.raises(tenure.RequestError, match="new") as caught:
        locks.call("POST", "/v1/sessions", {"new": 1})
    assert caught.value.code == "bad_request"
    monkeypatch.setattr("tenure._keeper.encode", encode_with_new_field)
    with too_old():
        locks.lock("a").acquire()
