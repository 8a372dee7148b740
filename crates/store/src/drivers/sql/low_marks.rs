//! Detects reads from before a failover.

use std::sync::Arc;

use parking_lot::Mutex;

use super::tables::{NO_REVISION, Write};

/// The low mark of each partition, as read by the newest connection. After a failover, the new primary advances the
/// counters and the marks. Each connection reads the marks before it is used.
#[derive(Clone, Default)]
pub(crate) struct LowMarks(Arc<Mutex<Vec<i64>>>);

impl LowMarks {
    pub(crate) fn update(&self, lows: Vec<i64>) {
        *self.0.lock() = lows;
    }

    /// Lets each write conflict whose floor is below its mark.
    pub(crate) fn check<'a>(&self, writes: &[Write<'a>]) -> Vec<Write<'a>> {
        let check = |write: &Write<'a>| {
            let is_outdated = write.floor < self.of(write.partition);
            Write { expected: if is_outdated { NO_REVISION } else { write.expected }, ..*write }
        };
        writes.iter().map(check).collect()
    }

    /// Writes may have been lost since a read returned a floor below this. Trimming raises the marks, too; then the
    /// caller reads once more without need.
    pub(crate) fn of(&self, partition: usize) -> i64 {
        self.0.lock().get(partition).copied().unwrap_or(0)
    }
}
