"""Runs functions under a lock. A function whose body would run after the release is refused."""

import contextlib
import functools
import inspect
import logging
import re
import string
from collections.abc import AsyncGenerator, Callable, Generator, Mapping
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from dataclasses import replace
from typing import Any, Protocol, TypeAlias

from tenure import _wanted
from tenure._wanted import Wanted

log = logging.getLogger("tenure")

Function: TypeAlias = Callable[..., Any]


class Checked(Protocol):
    """A grant."""

    def check(self) -> None:
        """Raises `LockLostError` if it is lost."""


def for_threads(
    function: Function, wanted: Wanted, lock: Callable[[Wanted], AbstractContextManager[Checked | None]]
) -> Function:
    """Wraps a plain function or a generator function. The call is skipped if `lock` gives no grant."""
    check_for_threads(function)
    template = _Template(wanted, function)

    def call(*arguments: Any, **named: Any) -> Any:
        with lock(template.fill(arguments, named)) as grant:
            return complete(function, function(*arguments, **named)) if grant else None

    def generate(*arguments: Any, **named: Any) -> Generator[Any, Any, Any]:
        with lock(template.fill(arguments, named)) as grant:
            return (yield from _while_held(function(*arguments, **named), grant)) if grant else None

    return functools.wraps(function)(generate if _is(function, inspect.isgeneratorfunction) else call)


def check_for_threads(function: Function) -> None:
    """Refuses a function that needs an event loop."""
    if _is(function, inspect.iscoroutinefunction) or _is(function, inspect.isasyncgenfunction):
        raise TypeError(f"{_name_of(function)} is `async def`: use a client of tenure.aio for it")


def for_asyncio(
    function: Function, wanted: Wanted, lock: Callable[[Wanted], AbstractAsyncContextManager[Checked | None]]
) -> Function:
    """Wraps a function as a coroutine function, or an asynchronous generator function as one."""
    if _is(function, inspect.isgeneratorfunction):
        raise TypeError(f"{_name_of(function)} is a generator without `async`: use tenure.Tenure for it")
    template = _Template(wanted, function)

    async def call(*arguments: Any, **named: Any) -> Any:
        async with lock(template.fill(arguments, named)) as grant:
            return await complete_async(function, function(*arguments, **named)) if grant else None

    async def generate(*arguments: Any, **named: Any) -> AsyncGenerator[Any, Any]:
        async with lock(template.fill(arguments, named)) as grant:
            if not grant:
                return
            async with contextlib.aclosing(function(*arguments, **named)) as generator:
                resume, value = generator.asend, None
                while True:
                    grant.check()
                    try:
                        item = await resume(value)
                    except StopAsyncIteration:
                        return
                    try:
                        resume, value = generator.asend, (yield item)
                    except GeneratorExit:
                        raise
                    except BaseException as error:
                        resume, value = generator.athrow, error

    return functools.wraps(function)(generate if _is(function, inspect.isasyncgenfunction) else call)


def _while_held(generator: Generator[Any, Any, Any], grant: Checked) -> Generator[Any, Any, Any]:
    """As `yield from`, but does not resume the generator after a loss."""
    resume: Function = generator.send
    value: Any = None
    with contextlib.closing(generator):
        while True:
            grant.check()
            try:
                item = resume(value)
            except StopIteration as end:
                return end.value
            try:
                resume, value = generator.send, (yield item)
            except GeneratorExit:
                raise
            except BaseException as error:
                resume, value = generator.throw, error


def complete(function: Function, result: Any) -> Any:
    """The result of a call. Raises `TypeError` if it is a body that has not run, as behind another decorator."""
    is_generator = inspect.isgenerator(result) and result.gi_code.co_name != "<genexpr>"
    if is_generator or inspect.iscoroutine(result):
        result.close()
    elif not (inspect.isasyncgen(result) or isinstance(result, contextlib._GeneratorContextManagerBase)):
        return result
    raise TypeError(
        f"{_name_of(function)} returns a {type(result).__name__}, whose body would run without the lock: "
        "put the decorator of the lock directly above the `def` of that body, or use `with` inside it"
    )


async def complete_async(function: Function, result: Any) -> Any:
    """The result of a call, which is awaited if it can be."""
    while inspect.isawaitable(result):
        result = await result
        # A future that a coroutine returns is its result.
        if not inspect.iscoroutine(result):
            break
    return complete(function, result)


def _is(function: Function, is_kind: Callable[[object], bool]) -> bool:
    if not callable(function):
        raise TypeError(f"a lock decorates functions, not {type(function).__name__}: put it below other decorators")
    return is_kind(function) or is_kind(type(function).__call__)


def _name_of(function: Function) -> str:
    return str(getattr(function, "__qualname__", function))


class _Template:
    """Names such as `invoice/{invoice_id}`, whose fields are parameters of a function."""

    def __init__(self, wanted: Wanted, function: Function) -> None:
        self._wanted, self._signature = wanted, inspect.Signature()
        self._templates: set[str] = set()
        for name in wanted.names:
            if not (fields := _fields(name)):
                continue
            # Functions in C have no signature.
            with contextlib.suppress(ValueError):
                self._signature = inspect.signature(function)
            if unknown := [field for field in fields if field not in self._signature.parameters]:
                text = "%s has no parameter {%s}, so each call takes the lock %s, with its braces"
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
        kind = type(value)
        if all(getattr(kind, name) is getattr(object, name) for name in ("__format__", "__str__", "__repr__")):
            # Its string has its address, so each process would take another lock.
            raise TypeError(f"a {kind.__name__} cannot be part of the name of a lock: use an attribute, such as its ID")
        return super().convert_field(value, conversion)
