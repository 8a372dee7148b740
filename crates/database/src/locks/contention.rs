//! Speeds up a lock that passes quickly between the clients of several coordinators.

use std::time::Duration;

use tenure_core::Command;
use tenure_runtime::Moment;

use crate::locks::cache::entry::{EntryState, PendingCommand};

/// A lock is busy after [`BUSY_AFTER_CHANGES`] changes with shorter pauses than this. Also the longest deferral.
const BUSY_PAUSE_MAX: Duration = Duration::from_millis(100);
const BUSY_AFTER_CHANGES: u8 = 8;
/// Requests with a shorter wait are never deferred.
const DEFERRED_WAIT_MIN: Duration = Duration::from_secs(1);
/// A coordinator polls if one of its waiters is among this many first holders and waiters.
const POLLED_PLACES: usize = 6;
const POLL_DELAY_MIN: Duration = Duration::from_millis(1);
/// How long it polls after a change. Then the driver's own polling is fast enough.
const POLL_TIME_MAX: Duration = Duration::from_millis(20);

impl EntryState {
    /// Notes a change of the record, before it replaces the last snapshot.
    pub(super) fn count_change(&mut self, seen_at: Moment) {
        let is_quick = self.pause(seen_at).is_some_and(|pause| pause < BUSY_PAUSE_MAX);
        self.quick_changes = if is_quick { self.quick_changes.saturating_add(1) } else { 0 };
    }

    /// Whether the pending commands only join the queue of a contended lock. They can be written with the next release here:
    /// a write of their own would conflict with the hand-overs of other coordinators.
    pub(super) fn may_defer(&self, now: Moment) -> bool {
        let will_wait = |pending: &PendingCommand| match &pending.command {
            // Others could be waiting for a client that has this lock, or an earlier one of several.
            Command::Acquire(acquire) if acquire.reentrant || pending.step.is_some() => false,
            Command::Acquire(acquire) => acquire.wait >= DEFERRED_WAIT_MIN,
            _ => false,
        };
        self.deferred_until().is_some_and(|until| now < until)
            && self.pending.iter().all(will_wait)
            && self.is_contended(now)
    }

    /// When the pending commands are written at the latest.
    pub(super) fn deferred_until(&self) -> Option<Moment> {
        self.pending.first().map(|first| first.received_at + BUSY_PAUSE_MAX)
    }

    /// When to read the record again, if it is soon the turn of a waiter here.
    pub(super) fn poll_delay(&self, now: Moment) -> Option<Duration> {
        let mut first = self.summary.state.ids().take(POLLED_PLACES);
        let is_soon = first.any(|ticket| self.waiters.contains_key(&ticket));
        let pause = self
            .pause(now)
            .filter(|pause| *pause < POLL_TIME_MAX && is_soon && self.is_contended(now))?;
        Some(POLL_DELAY_MIN.max(pause / 8))
    }

    pub(super) fn is_busy(&self) -> bool {
        self.quick_changes >= BUSY_AFTER_CHANGES
    }

    fn is_contended(&self, now: Moment) -> bool {
        self.is_busy()
            && self.pause(now).is_some_and(|pause| pause < BUSY_PAUSE_MAX)
            && !self.waiters.is_empty()
            && self.summary.state.ids().count() > self.waiters.len() + self.delivered.len()
    }

    /// The time since the last change was observed.
    fn pause(&self, now: Moment) -> Option<Duration> {
        self.last_snapshot().map(|last| now.since(last.seen_at))
    }
}
