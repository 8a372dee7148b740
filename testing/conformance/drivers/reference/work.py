"""Rule 24: what the work under a grant is told."""

from collections.abc import Callable

from reference.bugs import has_bug


class Work:
    """The notices of one grant. The client keeps this, and only the caller keeps the grant (rule 28)."""

    def __init__(self, name: str, token: int, request_id: str) -> None:
        self.name, self.token, self.request_id = name, token, request_id
        self.is_lost = False
        self.inner: list[Work] = []
        self._is_stopped = False
        self._unread: list[tuple[str, str]] = []
        self._listener: Callable[[tuple[str, str]], None] = self._unread.append

    def listen(self, listener: Callable[[tuple[str, str]], None]) -> None:
        """It gets `stop` or `lost` with the reason, also for earlier notices."""
        self._listener = listener
        for notice in self._unread:
            listener(notice)

    def nest(self, inner: "Work") -> None:
        """The inner work stops with this one."""
        self.inner.append(inner)
        if self._is_stopped:
            inner.stop("outer")

    def stop(self, reason: str) -> None:
        """The first reason counts."""
        if self._is_stopped and not has_bug("stops_twice"):
            return
        self._is_stopped = True
        self._listener(("stop", reason))
        if not (has_bug("ignores_outer_lock") or (reason == "outer" and has_bug("nests_one_level"))):
            for inner in self.inner:
                inner.stop("outer")

    def lose(self, reason: str, cause: str = "") -> None:
        """Rule 8: this is final."""
        if not self.is_lost:
            self.is_lost = True
            self.stop(reason)
            self._listener(("lost", reason if has_bug("loss_without_cause") else f"{reason} {cause}"))
