//! Detects reads from before a failover.

use std::sync::Arc;

use parking_lot::Mutex;

/// The low mark of each partition, as read by the newest connection. After a failover, the new primary advances the
/// counters and the marks. Each connection reads the marks before it is used.
#[derive(Clone, Default)]
pub(crate) struct LowMarks(Arc<Mutex<Vec<i64>>>);

impl LowMarks {
    pub(crate) fn update(&self, lows: Vec<i64>) {
        *self.0.lock() = lows;
    }

    /// Writes may have been lost since a read returned a floor below this. Trimming raises the marks, too; then the
    /// caller reads once more without need.
    pub(crate) fn of(&self, partition: usize) -> i64 {
        self.0.lock().get(partition).copied().unwrap_or(0)
    }
}
