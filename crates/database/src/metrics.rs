//! Measurements since the start.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_runtime::Moment;
use tenure_store::Written;

use crate::error::CallError;

/// The minimum is kept for this long at least.
const WINDOW: Duration = Duration::from_secs(60);

/// Counts of requests to the database.
#[derive(Debug, Default)]
pub struct Metrics {
    reads: AtomicU64,
    writes: AtomicU64,
    conflicts: AtomicU64,
    reads_failed: AtomicU64,
    writes_failed: AtomicU64,
    verdicts: AtomicU64,
    unknown: AtomicU64,
    commands: AtomicU64,
    margin: RollingMinimum,
    is_compaction_refused: AtomicBool,
    restored: Mutex<RestoredCounts>,
}

/// Records that were written back after the database had lost writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RestoredCounts {
    /// Of locks and jobs.
    pub locks: u64,
    /// Of sessions.
    pub sessions: u64,
    /// Of API keys.
    pub keys: u64,
}

pub(crate) enum RestoredKind {
    Lock,
    Session,
    Key,
}

impl Metrics {
    /// Reads of one key.
    pub fn reads(&self) -> u64 {
        self.reads.load(Ordering::Relaxed)
    }

    /// Conditional writes that were executed.
    pub fn writes(&self) -> u64 {
        self.writes.load(Ordering::Relaxed)
    }

    /// Conditional writes that conflicted with another write.
    pub fn conflicts(&self) -> u64 {
        self.conflicts.load(Ordering::Relaxed)
    }

    /// Failed reads.
    pub fn reads_failed(&self) -> u64 {
        self.reads_failed.load(Ordering::Relaxed)
    }

    /// Writes that were certainly not executed.
    pub fn writes_failed(&self) -> u64 {
        self.writes_failed.load(Ordering::Relaxed)
    }

    /// Sessions and grants that were ended because their TTL expired.
    pub fn verdicts(&self) -> u64 {
        self.verdicts.load(Ordering::Relaxed)
    }

    pub(crate) fn count_expired(&self, ended: usize) {
        self.verdicts.fetch_add(ended as u64, Ordering::Relaxed);
    }

    /// Writes with an unknown outcome.
    pub fn unknown(&self) -> u64 {
        self.unknown.load(Ordering::Relaxed)
    }

    /// Commands executed by the writes of locks. Divided by those writes: how many commands shared one.
    pub fn commands(&self) -> u64 {
        self.commands.load(Ordering::Relaxed)
    }

    /// What was written back after losses.
    pub fn restored(&self) -> RestoredCounts {
        *self.restored.lock()
    }

    pub(crate) fn count_restored(&self, kind: RestoredKind) {
        let mut restored = self.restored.lock();
        match kind {
            RestoredKind::Lock => restored.locks += 1,
            RestoredKind::Session => restored.sessions += 1,
            RestoredKind::Key => restored.keys += 1,
        }
    }

    /// Whether old versions of rows are about to fill the database, and its user may not drop them.
    pub fn is_compaction_refused(&self) -> bool {
        self.is_compaction_refused.load(Ordering::Relaxed)
    }

    pub(crate) fn set_compaction_refused(&self, is_refused: bool) {
        self.is_compaction_refused.store(is_refused, Ordering::Relaxed);
    }

    /// The shortest time that a session had left when its next keep-alive was written, in the last one to two minutes.
    pub(crate) fn margin(&self, now: Moment) -> Option<Duration> {
        self.margin.read(now)
    }

    pub(crate) fn keep_alive(&self, now: Moment, left: Duration) {
        self.margin.note(now, left);
    }

    pub(crate) fn read(&self, answered: bool) {
        let count = if answered { &self.reads } else { &self.reads_failed };
        count.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn wrote(&self, written: &Result<Written, CallError>) {
        let count = match written {
            Ok(Written::At(_)) => &self.writes,
            Ok(Written::Conflict) => &self.conflicts,
            Err(error) if error.is_unknown() => &self.unknown,
            Err(_) => &self.writes_failed,
        };
        count.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn combined(&self, commands: usize) {
        self.commands.fetch_add(commands as u64, Ordering::Relaxed);
    }
}

/// The minimum of the current window and the one before.
#[derive(Debug, Default)]
struct RollingMinimum(Mutex<Windows>);

#[derive(Debug, Default)]
struct Windows {
    number: u64,
    lowest: Option<Duration>,
    before: Option<Duration>,
}

impl RollingMinimum {
    fn note(&self, now: Moment, value: Duration) {
        let mut windows = self.0.lock();
        windows.move_to(now);
        windows.lowest = Some(windows.lowest.map_or(value, |lowest| lowest.min(value)));
    }

    fn read(&self, now: Moment) -> Option<Duration> {
        let mut windows = self.0.lock();
        windows.move_to(now);
        windows.lowest.into_iter().chain(windows.before).min()
    }
}

impl Windows {
    fn move_to(&mut self, now: Moment) {
        let number = now.since(Moment::default()).as_secs() / WINDOW.as_secs();
        if number == self.number {
            return;
        }
        self.before = if number == self.number + 1 { self.lowest } else { None };
        (self.number, self.lowest) = (number, None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn minimum_is_kept_for_one_to_two_minutes() {
        let (lowest, start) = (RollingMinimum::default(), Moment::from_micros(600_000_000));
        let second = Duration::from_secs(1);
        assert_eq!(lowest.read(start), None);
        lowest.note(start, second * 7);
        lowest.note(start + second, second * 5);
        lowest.note(start + second * 61, second * 9);
        assert_eq!(lowest.read(start + second * 119), Some(second * 5));
        assert_eq!(lowest.read(start + second * 121), Some(second * 9));
        assert_eq!(lowest.read(start + second * 999), None);
    }
}
