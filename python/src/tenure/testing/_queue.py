"""The holders and waiters of the fake server."""

import itertools
import math
import secrets
from typing import Any

from tenure._clock import now

Fields = dict[str, Any]


class RefusedError(Exception):
    """An error of the HTTP API."""

    def __init__(self, status: int, code: str, **fields: object) -> None:
        self.problem: Fields = {"type": f"urn:tenure:{code}", "status": status, "code": code, "title": code, **fields}


class Session:
    """Its ID is also its secret."""

    def __init__(self, ttl: float) -> None:
        self.id, self.ttl = secrets.token_hex(8), ttl
        self.claims: dict[str, Claim] = {}
        """By the IDs of their requests, also after their end."""
        self.updates: list[tuple[str, Fields]] = []
        self.acknowledged = 0
        """How many of the updates the client has processed."""


class Claim:
    """One request for locks."""

    def __init__(self, session: Session, request: Fields) -> None:
        self.session, self.lease, self.since = session, secrets.token_hex(8), now()
        self.locks: dict[str, Fields] = {lock["name"]: lock for lock in request.get("locks", [request])}
        self.owner, self.note, self.at_least = request.get("owner"), request.get("note"), request.get("at_least", 0)
        self.until: float = self.since + request.get("wait", 0)
        """The end of its wait or its hand-over."""
        self.tokens: dict[str, int] = {}
        self.end: str | None = None
        self.is_released = False
        """Whether its client has sent a release, even after a loss."""
        session.claims[request["request_id"]] = self

    def report(self, kind: str, **fields: object) -> None:
        """Adds an update for each of its locks to the session's wait."""
        for name in self.locks:
            update = {"name": name, "owner": self.owner, "token": self.tokens.get(name), **fields}
            self.session.updates.append((kind, update))

    def as_grant(self) -> Fields:
        """The response to its request."""
        locks = [{"name": name, "token": token} for name, token in self.tokens.items()]
        return {"locks": locks, "lease": self.lease, "valid_for": self.session.ttl, "since_request": 0}


class Queue:
    """The claims of all locks in the order of their arrival."""

    def __init__(self) -> None:
        self.claims: list[Claim] = []
        self.leases: dict[str, Claim] = {}
        self.reserved_until: dict[str, float] = {}
        self._tokens = itertools.count(1)

    def add(self, claim: Claim) -> None:
        """Grants or queues it, or raises the rejection."""
        for name, lock in claim.locks.items():
            for other in self.of(name):
                if (other.session, other.owner) == (claim.session, claim.owner):
                    raise RefusedError(409, "already_held", token=other.tokens.get(name))
                if other.locks[name].get("permits") != lock.get("permits"):
                    raise RefusedError(409, "capacity_mismatch")
        if self._can_grant(claim):
            self.grant(claim)
        elif claim.until == claim.since:
            raise self.refusal("held", claim)
        self.claims.append(claim)

    def grant(self, claim: Claim) -> None:
        """Gives it new tokens."""
        claim.tokens = {name: next(self._tokens) for name in claim.locks}
        claim.since, claim.until, self.leases[claim.lease] = now(), math.inf, claim

    def remove(self, claim: Claim, reason: str) -> None:
        """Ends it in any state. Only the first reason counts."""
        claim.end = claim.end or reason
        if claim in self.claims:
            self.claims.remove(claim)
            if claim.at_least and reason != "handed_over":
                for name in claim.tokens:
                    self.reserved_until[name] = max(self.reserved_until.get(name, 0), claim.since + claim.at_least)

    def advance(self) -> None:
        """Ends what has expired, and grants what is free."""
        for claim in list(self.claims):
            if now() >= claim.until:
                self.remove(claim, "expired")
                claim.report("changed")
            elif not claim.tokens and self._can_grant(claim):
                self.grant(claim)
                claim.report("changed")

    def of(self, name: str) -> list[Claim]:
        """The holders and waiters of a lock."""
        return [claim for claim in self.claims if name in claim.locks]

    def holders(self, name: str) -> list[Fields]:
        """As views and errors show them."""
        return [
            {"token": it.tokens[name], "note": it.note, "session": it.session.id, "held_for": now() - it.since}
            for it in self.of(name)
            if it.tokens
        ]

    def refusal(self, code: str, claim: Claim) -> RefusedError:
        """An error with the holders that are in its way."""
        return RefusedError(409, code, holders=[holder for name in claim.locks for holder in self.holders(name)])

    def _can_grant(self, claim: Claim) -> bool:
        for name, lock in claim.locks.items():
            ahead = list(itertools.takewhile(lambda other: other is not claim, self.of(name)))
            if now() < self.reserved_until.get(name, 0) or not all(other.tokens for other in ahead):
                return False
            together = [lock, *(other.locks[name] for other in ahead)]
            is_shared = all(one.get("mode") == "shared" for one in together)
            if not is_shared and sum(one.get("weight", 1) for one in together) > lock.get("permits", 1):
                return False
        return True
