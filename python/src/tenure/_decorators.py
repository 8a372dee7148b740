"""Runs functions under a lock. A function whose body would run after the release is refused."""

import asyncio
import contextlib
import functools
import inspect
import logging
import re
import string
from collections.abc import AsyncGenerator, Callable, Generator, Mapping
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from dataclasses import replace
from enum import Enum
from typing import Any, Protocol, TypeAlias

from tenure import _wanted
from tenure._wanted import Wanted

log = logging.getLogger("tenure")

Function: TypeAlias = Callable[..., Any]

# As in the default string of an object.
_ADDRESS = re.compile(r" at 0x[0-9a-fA-F]+>")
# The flags of functions whose body runs after their call has returned.
_DEFERRED = inspect.CO_GENERATOR | inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR


class Checked(Protocol):
    """A grant."""

    def check(self) -> None:
        """Raises `LockLostError` if it is lost."""

    def _running(self) -> AbstractContextManager[None]:
        """Around the code of the function, but not that of a generator's caller."""


class Cancelling(Checked, Protocol):
    """A grant that cancels its task when it is lost."""

    def _suspended(self) -> AbstractContextManager[None]:
        """Around the `yield` of a generator, whose caller is not cancelled."""


def for_threads(
    function: Function, wanted: Wanted, lock: Callable[[Wanted], AbstractContextManager[Checked | None]], skips: bool
) -> Function:
    """Wraps a plain function or a generator function. With `skips`, `lock` can give no grant."""
    check_for_threads(function)
    template = _Template(wanted, function)

    def iterate(wanted: Wanted, generator: Generator[Any, Any, Any]) -> Generator[Any, Any, Any]:
        with lock(wanted) as grant:
            return (yield from _while_held(generator, grant)) if grant else None

    def call(*arguments: Any, **named: Any) -> Any:
        filled = template.fill(arguments, named)
        with lock(filled) as grant:
            if not grant:
                return None
            with grant._running():
                result: Any = function(*arguments, **named)
            if _is_generator(result) and not skips:
                # As behind another decorator. Its body takes the lock again.
                return iterate(filled, result)
            if _is_deferred(result) and not _is_own_body(function, result):
                _warn_once(_name_of(function), type(result).__name__)
                return result
            return complete(function, result)

    def generate(*arguments: Any, **named: Any) -> Generator[Any, Any, Any]:
        with lock(template.fill(arguments, named)) as grant:
            return (yield from _while_held(function(*arguments, **named), grant)) if grant else None

    return functools.wraps(function)(generate if _is(function, inspect.isgeneratorfunction) else call)


def check_for_threads(function: Function) -> None:
    """Refuses a function that needs an event loop."""
    if _is(function, inspect.iscoroutinefunction) or _is(function, inspect.isasyncgenfunction):
        raise TypeError(
            f"{_name_of(function)} is `async def`, so the synchronous client cannot run it under a lock:"
            " use a client of tenure.aio for it"
        )


def for_asyncio(
    function: Function, wanted: Wanted, lock: Callable[[Wanted], AbstractAsyncContextManager[Cancelling | None]]
) -> Function:
    """Wraps a function as a coroutine function, or an asynchronous generator function as one. The call is skipped if
    `lock` gives no grant."""
    if _is(function, inspect.isgeneratorfunction):
        raise TypeError(
            f"{_name_of(function)} is a generator without `async`, so a lock of tenure.aio cannot decorate it:"
            " make it `async def`, or use tenure.Tenure, the synchronous client"
        )
    template = _Template(wanted, function)

    async def call(*arguments: Any, **named: Any) -> Any:
        async with lock(template.fill(arguments, named)) as grant:
            if not grant:
                return None
            with grant._running():
                return await complete_async(function, function(*arguments, **named))

    async def generate(*arguments: Any, **named: Any) -> AsyncGenerator[Any, Any]:
        async with lock(template.fill(arguments, named)) as grant:
            if not grant:
                return
            async with contextlib.aclosing(function(*arguments, **named)) as generator:
                resume, value = generator.asend, None
                while True:
                    try:
                        with grant._running():
                            item = await resume(value)
                    except StopAsyncIteration:
                        return
                    grant.check()
                    try:
                        with grant._suspended():
                            resume, value = generator.asend, (yield item)
                        grant.check()
                    except GeneratorExit:
                        with grant._running():
                            await generator.aclose()
                        raise
                    except BaseException as error:
                        resume, value = generator.athrow, error

    return functools.wraps(function)(generate if _is(function, inspect.isasyncgenfunction) else call)


def _while_held(generator: Generator[Any, Any, Any], grant: Checked) -> Generator[Any, Any, Any]:
    """As `yield from`, but after a loss the `yield` in the generator raises `LockLostError`."""
    resume: Function = generator.send
    value: Any = None
    with contextlib.closing(generator):
        while True:
            try:
                with grant._running():
                    item = resume(value)
            except StopIteration as end:
                return end.value
            grant.check()
            try:
                resume, value = generator.send, (yield item)
                grant.check()
            except GeneratorExit:
                with grant._running():
                    generator.close()
                raise
            except BaseException as error:
                resume, value = generator.throw, error


def complete(function: Function, result: Any) -> Any:
    """The result of a call. Raises `TypeError` if it is a body that has not run, as behind another decorator."""
    if not _is_deferred(result):
        return result
    if _is_generator(result) or inspect.iscoroutine(result):
        result.close()
    elif asyncio.isfuture(result):
        result.cancel()
    raise TypeError(
        f"{_name_of(function)} returns a {type(result).__name__}, whose body would run without the lock: "
        "put the decorator of the lock directly above the `def` of that body, or use `with` inside it"
    )


async def complete_async(function: Function, result: Any) -> Any:
    """The result of a call, which is awaited if it can be."""
    return await result if inspect.isawaitable(result) else complete(function, result)


def _is_deferred(result: object) -> bool:
    """Whether it has code that runs later."""
    return (
        _is_generator(result)
        or inspect.isawaitable(result)
        or inspect.isasyncgen(result)
        or isinstance(result, contextlib._GeneratorContextManagerBase)
    )


def _is_own_body(function: Function, result: object) -> bool:
    """Whether a deferred result is the work that needs the lock, because the function only wraps another one."""
    inner = inspect.unwrap(function)
    while isinstance(inner, functools.partial):
        inner = inspect.unwrap(inner.func)
    code = getattr(inner, "__code__", None)
    if code and code.co_flags & _DEFERRED:
        return True
    # A wrapper without `functools.wraps`. A task, however, is started in order to outlast the call.
    is_wrapper = not code or code.co_name == "<lambda>" or bool(code.co_flags & inspect.CO_VARARGS)
    return is_wrapper and not asyncio.isfuture(result)


@functools.lru_cache
def _warn_once(function: str, kind: str) -> None:
    log.warning(
        "%s returns a %s, which runs without the lock: if it needs the lock, use `with` inside it", function, kind
    )


def _is_generator(result: object) -> bool:
    """A generator expression is a value, not the body of a function."""
    return inspect.isgenerator(result) and result.gi_code.co_name != "<genexpr>"


def _is(function: Function, is_kind: Callable[[object], bool]) -> bool:
    if not callable(function):
        raise TypeError(
            f"a lock must decorate a function, not {type(function).__name__}: put it below other decorators"
        )
    return is_kind(function) or is_kind(type(function).__call__)


def _name_of(function: Function) -> str:
    return str(getattr(function, "__qualname__", function))


class _Template:
    """Names such as `invoice/{invoice_id}`, whose fields are parameters of a function."""

    def __init__(self, wanted: Wanted, function: Function) -> None:
        self._wanted, self._signature = wanted, inspect.Signature()
        self._templates: set[str] = set()
        for name in wanted.names:
            if not wanted.is_template or not (fields := _fields(name)):
                continue
            # Functions in C have no signature.
            with contextlib.suppress(ValueError):
                self._signature = inspect.signature(function)
            if unknown := [field for field in fields if field not in self._signature.parameters]:
                text = (
                    "%s has no parameter {%s}, so each call takes the lock with the literal name %s:"
                    " correct the name, or pass template=False"
                )
                log.warning(text, _name_of(function), unknown[0], name)
            else:
                self._templates.add(name)

    def fill(self, arguments: tuple[Any, ...], named: Mapping[str, Any]) -> Wanted:
        """The request for one call."""
        if not self._templates:
            return self._wanted
        bound = self._signature.bind(*arguments, **named)
        bound.apply_defaults()
        names = [
            _Formatter().vformat(name, (), bound.arguments) if name in self._templates else name
            for name in self._wanted.names
        ]
        # Two arguments can be equal.
        return replace(self._wanted, names=_wanted.checked_names(tuple(dict.fromkeys(names))))


def _fields(name: str) -> list[str]:
    """The parameters that a name refers to: `invoice` for `{invoice.id}`."""
    try:
        parts = list(string.Formatter().parse(name))
    except ValueError:
        return []
    return [re.split(r"[.\[]", field)[0] for _, field, _, _ in parts if field is not None]


class _Formatter(string.Formatter):
    def convert_field(self, value: Any, conversion: str | None) -> Any:
        # How a member is formatted depends on the version of Python.
        value = value.value if isinstance(value, Enum) else value
        if not isinstance(value, str) and (isinstance(value, set | frozenset) or _ADDRESS.search(str(value))):
            # Each process would take another lock.
            kind = type(value).__name__
            raise TypeError(
                f"this {kind} cannot be part of the name of a lock, because its text differs between processes:"
                " use an attribute, such as its ID"
            )
        return super().convert_field(value, conversion)
