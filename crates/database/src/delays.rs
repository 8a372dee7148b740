//! The rules by which a command waits before its write is decided, so that it can share a write or a batch. They read no clock.

use std::time::Duration;

use tenure_core::{Command, Life};
use tenure_runtime::Moment;

/// Periodic keep-alives of many sessions wait for the end of a round, so that they share a batch.
#[derive(Default)]
pub(crate) struct Round {
    ends_at: Moment,
    members: usize,
    /// Rounds in a row with one member, including this one.
    single_rounds: usize,
}

impl Round {
    const TIME: Duration = Duration::from_millis(250);
    /// From this TTL on, clients wait about a second for the response before they try another server.
    const TTL_MIN: Duration = Duration::from_secs(10);
    /// Fewer sessions would rarely meet in a round.
    const SESSIONS_MIN: usize = 100;
    /// After this many rounds in a row with one member, rounds pause: a client may wait for each response before it sends the next.
    const SINGLE_MAX: usize = 2;
    const PAUSE: Duration = Duration::from_secs(10);

    /// Whether a keep-alive may wait, `idle_for` after the previous one, which may have waited, too.
    pub(crate) fn admits(ttl: Duration, idle_for: Duration, sessions: usize) -> bool {
        let is_on_time = idle_for.abs_diff(ttl / 3) <= 2 * Self::TIME;
        sessions >= Self::SESSIONS_MIN && ttl >= Self::TTL_MIN && is_on_time
    }

    /// Returns the end of the round, which is now if it is full. `None`: rounds pause.
    pub(crate) fn join(&mut self, now: Moment, members_max: usize) -> Option<Moment> {
        if now < self.ends_at {
            (self.members, self.single_rounds) = (self.members + 1, 0);
        } else if self.single_rounds < Self::SINGLE_MAX || now >= self.ends_at + Self::PAUSE {
            (self.ends_at, self.members) = (now + Self::TIME, 1);
            self.single_rounds += 1;
        } else {
            return None;
        }
        if self.members >= members_max {
            self.ends_at = now;
        }
        Some(self.ends_at)
    }
}

/// At a lock that passes quickly between coordinators, a new waiter is written with the next release here. A write of its
/// own would conflict with those of the others.
#[derive(Debug, Default)]
pub(crate) struct Contention {
    changed_at: Moment,
    /// The changes in a row that were observed soon after the one before.
    quick_changes: u8,
}

impl Contention {
    /// A lock is busy while its changes have shorter pauses than this. Also the longest deferral.
    pub(crate) const PAUSE_MAX: Duration = Duration::from_millis(100);
    const CHANGES_MIN: u8 = 8;
    const WAIT_MIN: Duration = Duration::from_secs(1);

    pub(crate) fn count_change(&mut self, at: Moment) {
        let is_quick = at.since(self.changed_at) < Self::PAUSE_MAX;
        self.quick_changes = if is_quick { self.quick_changes.saturating_add(1) } else { 0 };
        self.changed_at = at;
    }

    /// The time since the last change, if the lock is busy.
    pub(crate) fn busy_pause(&self, now: Moment) -> Option<Duration> {
        let pause = now.since(self.changed_at);
        (self.quick_changes >= Self::CHANGES_MIN && pause < Self::PAUSE_MAX).then_some(pause)
    }

    /// Whether a command only joins the queue. At a server, an acquire in a session may collect a grant instead.
    pub(crate) fn admits(command: &Command, is_server: bool) -> bool {
        let Command::Acquire(acquire) = command else { return false };
        let may_collect = is_server && matches!(acquire.life, Life::Session(_));
        !acquire.reentrant && !may_collect && acquire.wait >= Self::WAIT_MIN
    }
}
