"""The grant of a decorated function."""

import asyncio
from collections.abc import AsyncIterator, Callable, Generator

import pytest
from conftest import SOON, AsyncTest, break_lock, holders

import tenure
from tenure import aio


def test_each_decorator_gives_the_token(locks: tenure.Tenure) -> None:
    def has_token() -> bool:
        return [tenure.current_grant().token] == holders(locks, "a")

    assert locks.lock("a")(has_token)()
    assert locks.lock("a").skip_if_held(has_token)()
    assert locks.once("a", every="1h")(has_token)()
    with pytest.raises(RuntimeError, match="in no function with the decorator"):
        has_token()


def test_function_gets_the_stop_notice(locks: tenure.Tenure) -> None:
    @locks.lock("a")
    def work() -> None:
        break_lock(locks, "a")
        assert tenure.current_grant().wait_stop(SOON)

    with pytest.raises(tenure.LockLostError):
        work()


def test_outer_grant_is_found_by_its_name(locks: tenure.Tenure) -> None:
    @locks.lock("outer")
    def work() -> None:
        inner = locks.lock("inner")(tenure.current_grant)
        assert [inner().name, inner("outer").name, tenure.current_grant().name] == ["inner", "outer", "outer"]
        with pytest.raises(RuntimeError, match="decorator of other"):
            inner("other")
        with pytest.raises(RuntimeError, match=r"call tenure\.current_grant"):
            aio.current_grant()

    work()


def test_generator_has_its_grant_and_its_caller_has_none(locks: tenure.Tenure) -> None:
    @locks.lock("a")
    def generate() -> Generator[str, None, None]:
        try:
            yield tenure.current_grant().name
        finally:
            tenure.current_grant().check()

    items = generate()
    assert next(items) == "a"
    with pytest.raises(RuntimeError):
        tenure.current_grant()
    items.close()


def test_each_task_has_its_own_grant(work: Callable[[AsyncTest], None]) -> None:
    async def test(client: aio.Tenure) -> None:
        @client.lock("{name}")
        async def is_own(name: str) -> bool:
            return (await asyncio.to_thread(aio.current_grant)).name == aio.current_grant().name == name

        @client.lock("a")
        async def generate() -> AsyncIterator[str]:
            try:
                yield aio.current_grant().name
            finally:
                aio.current_grant().check()

        assert all(await asyncio.gather(*map(is_own, "abcd")))
        items = generate()
        assert await anext(items) == "a"
        await items.aclose()

    work(test)
