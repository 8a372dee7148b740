"""The routes of the fake server, as far as this package uses them."""

import math
import threading
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime, timezone
from functools import partial
from urllib.parse import unquote

from tenure._clock import now
from tenure.testing._queue import Claim, Fields, Queue, RefusedError, Session

POLL_INTERVAL = 0.02
# How long `lose` and `recall` wait for a holder, whose process may have ended.
NOTICE_MAX = 5.0
RUN_TTL = 600.0


@dataclass
class Period:
    """The time in which a job runs once."""

    end: float
    runs: int = 0
    has_finished: bool = False


class Routes:
    """Any thread can call its methods."""

    def __init__(self) -> None:
        self.jobs: dict[str, Period] = {}
        self._queue, self._changed = Queue(), threading.Condition()
        self._sessions: dict[str, Session] = {}

    def respond(self, method: str, target: str, body: Fields) -> Fields:
        """Raises `RefusedError`."""
        path = target.partition("?")[0]
        with self._changed:
            self._queue.advance()
            self._changed.notify_all()
            answer = self._route([method, *map(unquote, path.split("/")[2:])], body)
        if answer is None:
            detail = f"FakeServer does not support {method} {path}: test this with a server, or with the URL `memory:`"
            raise RefusedError(501, "not_supported", detail=detail)
        return answer

    def lose(self, name: str) -> None:
        """See `FakeServer`."""
        with self._changed:
            for claim in (holders := self._holders(name)):
                self._queue.remove(claim, "broken")
            self._queue.reserved_until.pop(name, None)
            self._notify(holders, "lost", reason="broken")

    def recall(self, name: str, within: float) -> None:
        """See `FakeServer`."""
        with self._changed:
            self._notify(self._holders(name), "recalled", within=within, reason="FakeServer.recall")

    def _holders(self, name: str) -> list[Claim]:
        if not (holders := [claim for claim in self._queue.of(name) if claim.tokens]):
            raise LookupError(f"nobody holds the lock {name}")
        return holders

    def _notify(self, holders: list[Claim], kind: str, **fields: object) -> None:
        def has_noticed(claim: Claim) -> bool:
            session = claim.session
            return claim.is_released or session.id not in self._sessions or session.acknowledged >= counts[session]

        for claim in holders:
            claim.report(kind, **fields)
        counts = {claim.session: len(claim.session.updates) for claim in holders}
        self._changed.notify_all()
        self._changed.wait_for(lambda: all(map(has_noticed, holders)), NOTICE_MAX)

    def _route(self, words: list[str], body: Fields) -> Fields | None:
        match words:
            case ["POST", "sessions"]:
                new = Session(body["ttl"])
                self._sessions[new.id] = new
                return {"id": new.id, "session": new.id, "ttl": new.ttl, "valid_for": new.ttl, "cursor": "0"}
            case ["POST", "sessions", id, verb]:
                return self._in_session(self._session(id), verb, body)
            case ["POST", "release"]:
                return self._release(body)
            case ["POST", "renew"]:
                claim = self._held(body["lease"])
                claim.note = body.get("note", claim.note)
                return claim.as_grant()
            case ["GET", "locks", name]:
                holders = self._queue.holders(name)
                waiters = len(self._queue.of(name)) - len(holders)
                return {"name": name, "holders": holders, "queue_length": waiters, "cursor": "0"}
            case ["POST", "locks", _, "hand_over"]:
                return self._hand_over(body)
            case ["POST", "jobs", _, "plan"]:
                return {"ttl": RUN_TTL, "hold": 0, "needs_time_zone": "schedule" in body and "time_zone" not in body}
            case ["POST", "jobs", name, "start"]:
                return self._start(name, body)
            case ["POST", "jobs", name, "finish"]:
                return self._finish(name, body)
        return None

    def _in_session(self, session: Session, verb: str, body: Fields) -> Fields | None:
        match verb:
            case "keepalive":
                return {"valid_for": session.ttl}
            case "acquire":
                return {"results": [_result("grant", partial(self._acquire, session), it) for it in body["requests"]]}
            case "release":
                entries = [{**it, "session": session.id} for it in body["requests"]]
                return {"results": [_result("release", self._release, it) for it in entries]}
            case "wait":
                return self._wait(session, int(body["after"]), now() + body["hold"])
            case "end":
                for claim in self._sessions.pop(session.id).claims.values():
                    self._queue.remove(claim, "released")
                return {}
        return None

    def _session(self, id: str) -> Session:
        if id not in self._sessions:
            raise RefusedError(410, "session_ended", reason="closed")
        return self._sessions[id]

    def _held(self, lease: str) -> Claim:
        claim = self._queue.leases.get(lease)
        if not claim or claim.end:
            raise RefusedError(410, "lost", reason=claim.end if claim else "unknown")
        return claim

    def _acquire(self, session: Session, request: Fields) -> Fields:
        claim = session.claims.get(request["request_id"])
        if claim and claim.end:
            raise RefusedError(409, "request_finished")
        if not claim or claim not in self._queue.claims:
            self._queue.add(claim := Claim(session, request))
        if not claim.tokens:
            raise self._queue.refusal("waiting", claim)
        return claim.as_grant()

    def _release(self, body: Fields) -> Fields:
        if "lease" in body:
            claim = self._queue.leases.get(body["lease"]) or self._held(body["lease"])
        else:
            # A cancellation can come before its request.
            session = self._session(body["session"])
            claim = session.claims.get(body["request_id"]) or Claim(session, {**body, "locks": []})
        claim.is_released = True
        self._queue.remove(claim, "released")
        if claim.end != "released":
            raise RefusedError(410, "lost", reason=claim.end)
        return {"released": True}

    def _wait(self, session: Session, after: int, until: float) -> Fields:
        session.acknowledged = after
        while len(session.updates) == after and now() < until and session.id in self._sessions:
            self._changed.wait(POLL_INTERVAL)
            self._queue.advance()
        answer: Fields = {"cursor": str(len(session.updates))}
        for kind, update in session.updates[after:]:
            answer.setdefault(kind, []).append(update)
        return answer

    def _hand_over(self, body: Fields) -> Fields:
        old = self._held(body["lease"])
        session = self._session(body["session"]) if "session" in body else Session(body["ttl"])
        new = Claim(session, {**body, "locks": old.locks.values(), "note": old.note, "at_least": old.at_least})
        self._queue.claims.insert(self._queue.claims.index(old), new)
        self._queue.remove(old, "handed_over")
        self._queue.grant(new)
        new.until = now() + body.get("ttl", math.inf)
        return new.as_grant()

    def _start(self, name: str, body: Fields) -> Fields:
        period = self.jobs.get(name)
        if not period or now() >= period.end or body.get("rerun"):
            period = Period(now() + 0.9 * body.get("every", math.inf))
        if self._queue.of(name) or period.has_finished or period.runs > body.get("retries", 0):
            return {"started": False, "message": f"{name} is running or not due"}
        grant = self._acquire(self._session(body["session"]), {**body, "name": name, "wait": 0})
        if not body.get("rerun"):
            self.jobs[name], period.runs = period, period.runs + 1
        scheduled_at = datetime.now(timezone.utc).isoformat(timespec="minutes") if "schedule" in body else None
        return {"started": True, "grant": grant, "scheduled_at": scheduled_at}

    def _finish(self, name: str, body: Fields) -> Fields:
        self._release(body)
        if body["outcome"] == "finished" and (period := self.jobs.get(name)):
            period.has_finished = True
        return {"recorded": True}


def _result(success: str, execute: Callable[[Fields], Fields], entry: Fields) -> Fields:
    try:
        return {success: execute(entry)}
    except RefusedError as error:
        return {"error": error.problem}
