"""Functions that run under a lock."""

import asyncio
import contextlib
import functools
import http
import logging
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Generator, Iterator
from types import SimpleNamespace
from typing import Any, cast

import pytest
from conftest import SOON, AsyncTest, break_lock, eventually, holders

import tenure
from tenure import aio


def test_function_runs_under_the_lock(locks: tenure.Tenure) -> None:
    @locks.lock("a")
    def count(factor: int) -> int:
        return len(holders(locks, "a")) * factor

    assert count(5) == 5
    assert count.__name__ == "count"


def test_job_runs_once_per_interval(locks: tenure.Tenure, caplog: pytest.LogCaptureFixture) -> None:
    @locks.once("report", every="1h")
    def report() -> str:
        return "done"

    with caplog.at_level(logging.INFO, "tenure"):
        assert [report(), report()] == ["done", None]
    assert "the call is skipped: report ran " in caplog.text
    # An operator permits another run.
    break_lock(locks, "report")
    assert report() == "done"


def test_job_without_an_interval_is_skipped_only_while_it_runs(locks: tenure.Tenure) -> None:
    @locks.once("report", every=0)
    def report() -> list[object]:
        return [report()]

    assert [report(), report()] == [[None], [None]]


def test_call_is_skipped_while_the_lock_is_held(locks: tenure.Tenure, caplog: pytest.LogCaptureFixture) -> None:
    @locks.lock("sync/{account}").skip_if_held
    def sync(account: int, then: Callable[[], object] = lambda: "done") -> object:  # noqa: ARG001
        return then()

    grant = locks.lock("sync/1", note="other run").acquire()
    with caplog.at_level(logging.INFO, "tenure"):
        assert (sync(1), sync(2)) == (None, "done")
        with pytest.raises(tenure.LockHeldError):
            sync(2, locks.lock("sync/1", wait=0).acquire)
    grant.release()
    assert "sync/1 is held by this process (other run)" in caplog.text
    assert sync(1, lambda: sync(1)) is None


def test_names_come_from_the_arguments(locks: tenure.Tenure) -> None:
    @locks.lock("account/{source.id}", "account/{target:03}")
    def transfer(source: Any, target: int = 7) -> list[str]:  # noqa: ARG001
        prefix = locks.why("account/")["name"]
        found = locks.call("GET", f"/v1/locks?prefix={prefix}&state=held")["locks"]
        return [lock["name"].removeprefix(prefix) for lock in found]

    assert transfer(SimpleNamespace(id="{target}")) == ["007", "{target}"]
    assert transfer(target=100, source=SimpleNamespace(id=100)) == ["100"]
    assert transfer(SimpleNamespace(id=http.HTTPStatus.OK)) == ["007", "200"]
    for unstable in (object(), (1, object()), {"a", "b"}, generator):
        with pytest.raises(TypeError, match="cannot be part of the name"):
            transfer(SimpleNamespace(id=unstable))


def test_braces_without_a_parameter_stay(locks: tenure.Tenure, caplog: pytest.LogCaptureFixture) -> None:
    assert locks.lock("{user}:a", "{")(lambda: holders(locks, "{user}:a"))()
    assert "has no parameter {user}" in caplog.text


def test_braces_can_be_literal(work: Callable[[AsyncTest], None], locks: tenure.Tenure) -> None:
    def is_held(user: str) -> bool:
        return bool(holders(locks, "{user}:a")) and not holders(locks, f"{user}:a")

    async def is_held_async(user: str) -> bool:
        return is_held(user)

    async def test(client: aio.Tenure) -> None:
        assert await client.lock("{user}:a", template=False)(is_held_async)("ann")
        assert await client.once("{user}:a", every=0, template=False)(is_held_async)("ann")

    assert locks.lock("{user}:a", template=False)(is_held)("ann")
    assert locks.once("{user}:a", every=0, template=False)(is_held)("ann")
    work(test)


def test_generator_runs_under_the_lock(locks: tenure.Tenure) -> None:
    @locks.lock("a")
    def generate() -> Generator[object, str, str]:
        try:
            yield (yield len(holders(locks, "a")))
        except KeyError:
            yield "caught"
        return "result"

    generator = generate()
    assert holders(locks, "a") == []
    assert [next(generator), generator.send("sent"), generator.throw(KeyError())] == [1, "sent", "caught"]
    with pytest.raises(StopIteration, match="result"):
        next(generator)
    next(generate())
    assert holders(locks, "a") == []


def test_generator_is_not_resumed_after_a_loss(locks: tenure.Tenure, caplog: pytest.LogCaptureFixture) -> None:
    @locks.lock("a")
    def generate() -> Iterator[int]:
        yield 1
        pytest.fail("it runs without the lock")

    generator = generate()
    next(generator)
    break_lock(locks, "a")
    eventually(lambda: "is lost" in caplog.text)
    with pytest.raises(tenure.LockLostError):
        next(generator)


async def coroutine() -> None:
    pytest.fail("it runs without the lock")


async def async_generator() -> AsyncIterator[None]:
    yield pytest.fail("it runs without the lock")


def generator() -> Iterator[None]:
    yield pytest.fail("it runs without the lock")


class AsyncCallable:
    async def __call__(self) -> None:
        await coroutine()


@pytest.mark.parametrize("function", [coroutine, async_generator, functools.partial(coroutine), AsyncCallable()])
def test_async_function_needs_the_client_for_asyncio(locks: tenure.Tenure, function: Callable[[], object]) -> None:
    for decorate in (locks.lock("a"), locks.lock("a").skip_if_held, locks.once("a", every=60)):
        with pytest.raises(TypeError, match=r"tenure\.aio"):
            decorate(function)


@pytest.mark.parametrize("function", [coroutine, async_generator, contextlib.contextmanager(generator)])
def test_body_behind_another_decorator_is_refused(locks: tenure.Tenure, function: Callable[[], object]) -> None:
    with pytest.raises(TypeError, match="would run without the lock"):
        locks.lock("a")(lambda: function())()  # noqa: PLW0108


@pytest.mark.parametrize("function", [coroutine, async_generator, contextlib.contextmanager(generator)])
def test_wrapper_is_recognized_with_and_without_wraps(locks: tenure.Tenure, function: Callable[..., object]) -> None:
    def forward(*arguments: object) -> object:
        return function(*arguments)

    @functools.wraps(function)
    def wrap() -> object:
        return function()

    with pytest.raises(TypeError, match="would run without the lock"):
        locks.lock("a")(forward)()
    with pytest.raises(TypeError, match="would run without the lock"):
        locks.lock("a")(functools.partial(wrap))()


def test_function_can_return_work_for_later(locks: tenure.Tenure, caplog: pytest.LogCaptureFixture) -> None:
    async def count() -> int:
        return len(holders(locks, "a"))

    @locks.lock("a")
    def prepare(make: Callable[[], Any]) -> Any:
        assert holders(locks, "a")
        return make()

    async def test() -> None:
        assert await locks.lock("a")(lambda: asyncio.create_task(count()))() == 0
        assert await prepare(lambda: asyncio.create_task(count())) == 0
        assert [await prepare(count), await prepare(count)] == [0, 0]

    asyncio.run(test())
    assert prepare(async_generator)
    assert prepare(contextlib.contextmanager(generator))
    assert caplog.text.count("prepare returns a coroutine, which runs without the lock") == 1


def test_returned_generator_runs_under_the_lock(locks: tenure.Tenure) -> None:
    def count() -> Iterator[int]:
        yield len(holders(locks, "a"))

    assert list(locks.lock("a")(lambda: count())()) == [1]  # noqa: PLW0108
    with pytest.raises(TypeError, match="would run without the lock"):
        locks.once("b", every=60)(lambda: generator())()  # noqa: PLW0108


def test_error_of_the_caller_reaches_a_generator_after_a_loss(locks: tenure.Tenure) -> None:
    caught = []

    @contextlib.contextmanager
    @locks.lock("a", at_most=0.1)
    def transaction() -> Iterator[None]:
        try:
            yield
        except KeyError as error:
            caught.append(error)
            raise

    def work() -> None:
        with transaction():
            eventually(lambda: not holders(locks, "a"))
            raise KeyError

    with pytest.raises(KeyError):
        work()
    assert caught


def test_caller_of_an_async_generator_gets_the_loss(work: Callable[[AsyncTest], None], locks: tenure.Tenure) -> None:
    async def test(client: aio.Tenure) -> None:
        @client.lock("a", at_most=0.5)
        async def generate() -> AsyncIterator[int]:
            yield 1
            pytest.fail("it runs without the lock")

        async def read() -> None:
            async for _ in generate():
                await asyncio.to_thread(eventually, lambda: not holders(locks, "a"))

        async def enter() -> None:
            async with contextlib.asynccontextmanager(generate)():
                await asyncio.Event().wait()

        for use in (read, enter):
            with pytest.raises(tenure.LockLostError):
                await use()

    work(test)


def test_generator_expression_is_a_result(locks: tenure.Tenure) -> None:
    assert list(locks.lock("a")(lambda: (number for number in [1]))()) == [1]


def test_all_kinds_of_functions_run_under_the_lock_of_a_task(
    work: Callable[[AsyncTest], None], locks: tenure.Tenure
) -> None:
    async def test(client: aio.Tenure) -> None:
        @client.lock("a/{number}")
        async def count(number: int) -> int:
            return len(holders(locks, f"a/{number}"))

        @client.once("report", every=60)
        async def generate() -> AsyncGenerator[object, str]:
            yield (yield len(holders(locks, "report")))

        assert await asyncio.create_task(count(1)) == 1
        assert await client.lock("a")(cast("Callable[..., Awaitable[object]]", holders))(locks, "a")
        assert await client.lock("a")(functools.partial(count, 2))() == 1
        async with contextlib.aclosing(generate()) as items:
            assert [await anext(items), await items.asend("sent")] == [1, "sent"]
        assert [item async for item in generate()] == []
        with pytest.raises(TypeError, match=r"tenure\.Tenure"):
            client.lock("a")(generator)  # type: ignore[arg-type]

    work(test)


def test_async_generator_is_not_resumed_after_a_loss(
    work: Callable[[AsyncTest], None], locks: tenure.Tenure, caplog: pytest.LogCaptureFixture
) -> None:
    async def test(client: aio.Tenure) -> None:
        @client.lock("a")
        async def generate() -> AsyncIterator[int]:
            yield 1
            pytest.fail("it runs without the lock")

        items = generate()
        await asyncio.wait_for(asyncio.ensure_future(anext(items)), SOON)
        break_lock(locks, "a")
        eventually(lambda: "is lost" in caplog.text)
        with pytest.raises(tenure.LockLostError):
            await anext(items)

    work(test)
