"""What a caller holds."""

import asyncio
import weakref

from reference.bugs import has_bug
from reference.runtime import spawn
from reference.session import LOGGER, Session
from reference.work import Work

# After this time, a release continues in the background.
RELEASE_MAX = 10.0


class Grant:
    """A lock that was acquired."""

    def __init__(self, session: Session, work: Work, lease: str, at_most: float | None) -> None:
        self.work, self._session, self._lease = work, session, lease
        self._finalizer = weakref.finalize(self, _report_leak, session, work)
        self._finalizer.atexit = False
        self._timer = spawn(_end_after(at_most, session, work)) if at_most and not has_bug("ignores_at_most") else None

    def is_valid(self) -> bool:
        """Whether no other client can have the lock."""
        return self._session.is_valid() and (not self.work.is_lost or has_bug("revives_lost_grant"))

    async def release(self) -> bool:
        """False: it was lost before. Rule 8: the server may still have it."""
        session, work, was_valid = self._session, self.work, self.is_valid()
        self._finalizer.detach()
        if self._timer:
            self._timer.cancel()
        session.running.discard(work)
        if has_bug("release_stops_inner_work"):
            work.stop("released")
        if (has_bug("keeps_lost_lock") and not was_valid) or (
            has_bug("no_release_after_limit") and not session.is_renewed
        ):
            return False
        done, _ = await asyncio.wait([spawn(session.release(work, self._lease))], timeout=RELEASE_MAX)
        return was_valid and all(release.result() for release in done)


def _report_leak(session: Session, work: Work) -> None:
    """Rule 28: the work can still be running."""
    if has_bug("releases_leaked_grant"):
        spawn(session.cancel(work.name, work.request_id))
    if not has_bug("silent_leak"):
        LOGGER.warning("nobody can release %s", work.name)


async def _end_after(seconds: float, session: Session, work: Work) -> None:
    """Rule 28."""
    await asyncio.sleep(seconds)
    work.lose("at_most")
    await asyncio.sleep(session.grace)
    if not has_bug("keeps_lock_after_at_most"):
        await session.cancel(work.name, work.request_id)
