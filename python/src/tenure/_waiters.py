"""The requests of a session that wait for locks, and the updates that the session's wait has for them."""

import copy
from collections.abc import Mapping, Sequence
from typing import Any

from tenure._http import Request
from tenure._sync import Latch
from tenure.errors import RequestError


class Mailbox:
    """The updates for one request. They can come twice, and before the response to that request."""

    def __init__(self, request_id: str, names: Sequence[str], owner: str) -> None:
        self.keys: list[object] = [request_id, *[(name, owner) for name in names]]
        self.grant: Mapping[str, Any] | None = None
        self.error: RequestError | None = None
        """Why no grant can come from the session's wait."""
        self.is_due = True
        """Whether the request has to be sent."""
        self.is_queued = False
        """Whether the answer to its last attempt was `waiting`."""
        self.signal: Latch[None] = Latch()
        """The caller replaces it before it looks for updates."""
        self.request: Request | None = None
        """What the caller is sending."""

    def wake(self) -> None:
        """Lets the caller look for updates."""
        self.signal.set(None)

    def repeat(self) -> None:
        """Lets the caller send its request again."""
        self.is_due = True
        self.wake()


class Waiters:
    """The mailboxes of one session."""

    def __init__(self, cursor: str) -> None:
        self.cursor = cursor
        self.answered_at = 0.0
        """When a server has last responded to the wait or to an acquire."""
        self._mailboxes: dict[object, Mailbox] = {}
        self._distinct: dict[Mailbox, None] = {}

    def __contains__(self, request_id: str) -> bool:
        return request_id in self._mailboxes

    def is_queued(self, request_id: str) -> bool:
        """Whether the server has queued a request, and has reported nothing about it since."""
        mailbox = self._mailboxes.get(request_id)
        return bool(mailbox and not mailbox.is_due and mailbox.is_queued and not mailbox.grant)

    def add(self, mailbox: Mailbox) -> None:
        """Must be called before the request is sent."""
        self._distinct[mailbox] = None
        for key in mailbox.keys:
            self._mailboxes[key] = mailbox

    def remove(self, mailbox: Mailbox) -> None:
        """Can be repeated."""
        self._distinct.pop(mailbox, None)
        for key in mailbox.keys:
            if self._mailboxes.get(key) is mailbox:
                self._mailboxes.pop(key, None)

    def deliver(self, updates: Mapping[str, Any], now: float) -> None:
        """Records a response of the session's wait."""
        self.answered_at = now
        for grant in updates.get("granted") or ():
            if mailbox := self._mailboxes.get(grant["request_id"]):
                mailbox.grant = grant
                mailbox.wake()
        for change in updates.get("changed") or ():
            if mailbox := self._mailboxes.get((change["name"], change["owner"])):
                mailbox.repeat()
        if updates.get("resync"):
            self.repeat_all()
        self.cursor = updates["cursor"]

    def repeat(self, request_id: str) -> None:
        """Lets one caller send its request again, if it still waits."""
        if mailbox := self._mailboxes.get(request_id):
            mailbox.repeat()

    def repeat_all(self) -> None:
        """Lets each caller send its request again."""
        for mailbox in self._all():
            mailbox.repeat()

    def interrupt_all(self) -> None:
        """Wakes each caller, also one that waits for a response."""
        for mailbox in self._all():
            if request := mailbox.request:
                request.abort()
            mailbox.wake()

    def fail_all(self, error: RequestError) -> None:
        """Gives each caller that has to wait the final error of the session's wait."""
        for mailbox in self._all():
            mailbox.error = copy.copy(error)
            mailbox.wake()

    def _all(self) -> dict[Mailbox, None]:
        return self._distinct.copy()
