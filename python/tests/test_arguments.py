"""Arguments work as people write them, or the error names them."""

import enum
import uuid
from collections.abc import Callable
from datetime import timedelta
from decimal import Decimal
from pathlib import PurePosixPath
from typing import Any

import pytest
from conftest import KEY

import tenure
from tenure import _arguments, aio


class Color(str, enum.Enum):
    RED = "red"


@pytest.mark.parametrize(
    "duration", [90, 90.0, Decimal(90), timedelta(seconds=90), "90", " 1.5M", "1m30s", "1\xa0min 30 s"]
)
def test_duration_is_understood(duration: object) -> None:
    assert _arguments.seconds(duration, "wait") == 90


def test_every_duration_can_be_a_timedelta_or_a_string(url: str) -> None:
    minute = timedelta(minutes=1)
    with tenure.Tenure(url, api_key=KEY, session_ttl=minute, retry="10") as locks:
        grant = locks.lock("a", wait="5s", at_least="1ms", at_most=2 * minute).acquire()
        assert 30 < grant.valid_for <= 60
        assert locks.resume(grant.hand_over("1m")).release()
        assert locks.once("b", every=minute)(lambda: 1)() == 1
        with locks.election("e").campaign("me", wait=minute), locks.resources("network").create("n", 1, wait="1s"):
            pass


@pytest.mark.parametrize(
    ("name", "text"),
    [
        (42, "42"),
        (uuid.UUID(int=1), f"00000000-0000-0000-0000-{1:012}"),
        (PurePosixPath("a/b"), "a/b"),
        (Color.RED, "red"),
    ],
)
def test_name_stands_for_its_string(locks: tenure.Tenure, name: Any, text: str) -> None:
    with locks.lock(name) as grant:
        assert grant.name == text
        assert locks.why(name)["holders"]
        assert locks.election(name).leader()
    locks.table("t").create(name, 1)
    assert [row.key for row in locks.table("t").rows(name)] == [text]
    with locks.resources("network").create(name, 1) as operation:
        assert operation.id == text
    with locks.subscribe(name) as messages:
        locks.publish(name, 1)
        assert next(messages).topic == text


@pytest.mark.parametrize("client", [tenure.Tenure, aio.Tenure])
@pytest.mark.parametrize(
    ("wrong", "error", "text"),
    [
        (lambda c: c().lock(), TypeError, "name"),
        (lambda c: c().lock(["a", "b"]), TypeError, "the name of a lock must be a string"),
        (lambda c: c().lock(None), TypeError, "not None"),
        (lambda c: c().lock("a", ""), ValueError, "is empty"),
        (lambda c: c().lock(1, "1"), ValueError, "twice"),
        (lambda c: c().lock("ü" * 257), ValueError, "at most 512 bytes, and has 514"),
        (lambda c: c().lock("a\udc80"), ValueError, "the name of a lock"),
        (lambda c: c().lock(*range(257)), ValueError, "at most 256 names"),
        (lambda c: c().lock("a", wait=-1), ValueError, "wait"),
        (lambda c: c().lock("a", wait=float("nan")), ValueError, "wait"),
        (lambda c: c().lock("a", wait="soon"), ValueError, "wait must be a duration"),
        (lambda c: c().lock("a", at_least=float("inf")), ValueError, "at_least"),
        (lambda c: c().lock("a", at_least=True), TypeError, "at_least"),
        (lambda c: c().lock("a", at_most=0), ValueError, "at_most"),
        (lambda c: c().lock("a", permits="1"), TypeError, "permits"),
        (lambda c: c().lock("a", permits=0), ValueError, "permits"),
        (lambda c: c().lock("a", weight=3), ValueError, "weight=3 needs permits"),
        (lambda c: c().lock("a", shared=True, permits=3), ValueError, "permits"),
        (lambda c: c().lock("a", note=42), TypeError, "note"),
        (lambda c: c().lock("a", note="1\n2"), ValueError, "note must be one line"),
        (lambda c: c().once("a", every=None), TypeError, "every"),
        (lambda c: c().once("a", every=-1), ValueError, "every"),
        (lambda c: c().changes(since="yesterday"), TypeError, "since"),
        (lambda c: c().changes(since=timedelta(hours=-1)), ValueError, "since"),
        (lambda c: c().changes(since=timedelta(hours=1), after="0"), ValueError, "since"),
        (lambda c: c().election("e").campaign(7), TypeError, "value"),
        (lambda c: c().table(None), TypeError, "table"),
        (lambda c: c(session_ttl=0), ValueError, "session_ttl"),
        (lambda c: c(session_ttl=10, grace=6), ValueError, "grace must be at most 5 seconds, not 6"),
        (lambda c: c(lock_delay=61), ValueError, "lock_delay must be at most 60 seconds, not 61"),
        (lambda c: c(retry=[]), TypeError, "retry"),
        (lambda c: c(note=1), TypeError, "note"),
        (lambda c: c(7420), TypeError, "url"),
        (lambda c: c(api_key=b"secret"), TypeError, "api_key must be a string, not bytes$"),
        (lambda c: c(tls=True), TypeError, "tls"),
    ],
)
def test_wrong_argument_is_named(
    client: type, wrong: Callable[[Any], object], error: type[Exception], text: str
) -> None:
    with pytest.raises(error, match=text):
        wrong(client)


@pytest.mark.parametrize(
    ("wrong", "text"),
    [
        (lambda locks, _: locks.call("GET", "/v1/locks/a b"), "path"),
        (lambda locks, _: locks.call("GET", "/v1/locks/a", If_Match="1\r\nA: b"), "If-Match"),
        (lambda locks, _: locks.call("GET", "/v1/locks/a", If_Match=1), "If_Match"),
        (lambda locks, _: locks.call("HEAD", "/v1/locks/a"), "method"),
        (lambda locks, _: locks.lock("x" * 512).acquire(), "prefix of the URL"),
        (lambda locks, _: locks.why(None), "name"),
        (lambda locks, _: locks.table("t").get(1.5), "key"),
        (lambda locks, _: locks.table("t").set("k", 1, revision="x"), "revision"),
        (lambda locks, _: locks.resources("r").create("a", 1, wait="x"), "wait"),
        (lambda locks, _: locks.publish(None, 1), "topic"),
        (lambda locks, _: locks.resume(None), "handle"),
        (lambda _, grant: grant.hand_over(0), "good_for"),
        (lambda _, grant: grant.set_note(None), "note"),
        (lambda _, grant: grant.wait_lost("x"), "timeout"),
        (lambda _, grant: grant.on_lost(None), "on_lost"),
    ],
)
def test_wrong_argument_of_a_request_is_named(locks: tenure.Tenure, wrong: Callable[..., object], text: str) -> None:
    with locks.lock("a") as grant, pytest.raises((TypeError, ValueError, tenure.RequestError), match=text):
        wrong(locks, grant)


def test_value_that_the_server_would_reject_is_a_request_error(locks: tenure.Tenure) -> None:
    with pytest.raises(tenure.RequestError) as caught:
        locks.lock("a\n")
    assert caught.value.code == "bad_request"
