"""Faults for the proxy.

A fault is a coroutine function that gets an exchange before the proxy forwards its request or its response. It can
wait, set `replacement`, or raise `ConnectionAbortedError`, which closes the connection.
"""

import asyncio
import json
from collections.abc import Awaitable, Callable, Iterable

from exchange import Exchange, Response
from harness.waiting import wait_until

Fault = Callable[[Exchange], Awaitable[None]]


def problem(status: int, code: str, **fields: object) -> Response:
    """An error of Tenure."""
    body = {"type": f"urn:tenure:{code}", "title": code, "status": status, "code": code, **fields}
    headers = {"retry-after": str(fields["retry_after"])} if "retry_after" in fields else {}
    return Response(status, json.dumps(body), "application/problem+json", headers)


def page(status: int, **headers: str) -> Response:
    """A response of another program, such as an ingress."""
    return Response(status, "<html><body>Another program</body></html>", "text/html", headers)


NOT_EXECUTED = problem(503, "unavailable", reason="no_quorum")
OVERLOADED = problem(503, "unavailable", reason="overloaded", limit="waiters", max=1)
OUTCOME_UNKNOWN = problem(504, "unknown")
SESSION_UNKNOWN = problem(410, "session_ended", reason="unknown")


class Gate:
    """Holds messages back until it is opened."""

    def __init__(self) -> None:
        self._held: list[Exchange] = []
        self._is_open = asyncio.Event()

    async def __call__(self, exchange: Exchange) -> None:
        self._held.append(exchange)
        await self._is_open.wait()

    async def first(self) -> Exchange:
        return (await wait_until("the client sends the request", lambda: self._held))[0]

    def open(self) -> None:
        self._is_open.set()


class Series:
    """Answers each message with the next of these responses, and lets later ones pass."""

    def __init__(self, responses: Iterable[Response]) -> None:
        self._left = list(responses)
        self._has_passed = False

    async def __call__(self, exchange: Exchange) -> None:
        if self._left:
            exchange.replacement = self._left.pop(0)
        else:
            self._has_passed = True

    async def wait_until_passed(self) -> None:
        await wait_until("the client repeats the request after each response", lambda: self._has_passed)


async def disconnect(_: Exchange) -> None:
    """Drops the message, and closes its connection."""
    raise ConnectionAbortedError


def respond(response: Response) -> Fault:
    async def inject(exchange: Exchange) -> None:
        exchange.replacement = response

    return inject


def fail_entries(error: Response) -> Fault:
    """Gives each entry this error: on the session's routes, inside a response with status 200."""

    async def inject(exchange: Exchange) -> None:
        if exchange.is_session_route:
            exchange.change_response(results=[{"error": json.loads(error.content)} for _ in exchange.entries])
        else:
            exchange.replacement = error

    return inject


def delay(seconds: float) -> Fault:
    async def inject(_: Exchange) -> None:
        # Real time: the delay is the fault.
        await asyncio.sleep(seconds)

    return inject


def once(fault: Fault) -> Fault:
    """A fault for the first message only."""
    left = [fault]

    async def inject(exchange: Exchange) -> None:
        if left:
            await left.pop()(exchange)

    return inject


def when(condition: Callable[[Exchange], bool], fault: Fault) -> Fault:
    async def inject(exchange: Exchange) -> None:
        if condition(exchange):
            await fault(exchange)

    return inject
