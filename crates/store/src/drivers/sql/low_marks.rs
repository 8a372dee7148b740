//! Detects reads from before a loss of writes.
//!
//! The first connection to a server that may have lost writes raises all counters and their low marks to one number, the *loss
//! mark*, and stores it. Each connection reads the marks before it is used.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;

use super::pool::ConnectError;
use super::tables::{NO_REVISION, Write};

/// A mark follows the date: this many for each second since [`DATE_ZERO`], which is more than a partition has writes on average.
/// So two servers that each lack the other's writes do not raise their counters to the same number.
const PER_SECOND: i64 = 1 << 13;
const DATE_ZERO: i64 = 1_780_000_000;
/// A date beyond the year 2042 gives no mark, so that tokens stay within their epoch.
const DATE_MARK_MAX: i64 = 1 << 42;
/// More writes than a replica can lag behind in one partition.
const JUMP: i64 = 1 << 28;

/// The marks that the newest connection has read. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct LowMarks(Arc<Mutex<Marks>>);

#[derive(Default)]
struct Marks {
    /// For each partition. Empty before the first connection.
    lows: Vec<i64>,
    /// 0: there was no loss.
    loss: i64,
    /// How often `loss` has changed since the first connection.
    changes: u64,
}

impl LowMarks {
    /// Fails if another connection has found a later loss meanwhile.
    pub(crate) fn update(&self, lows: Vec<i64>, loss: i64) -> Result<(), ConnectError> {
        let mut marks = self.0.lock();
        if loss < marks.loss {
            return Err(ConnectError::Unsuitable("another server has become the primary".into()));
        }
        let is_change = loss > marks.loss && !marks.lows.is_empty();
        *marks = Marks { lows, loss, changes: marks.changes + u64::from(is_change) };
        Ok(())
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
        self.0.lock().lows.get(partition).copied().unwrap_or(0)
    }

    /// The highest loss mark. A server with a lower one lacks writes: it is a former primary.
    pub(crate) fn loss(&self) -> i64 {
        self.0.lock().loss
    }

    /// A [`target`](super::Connect::target) that retires the connections from before a loss.
    pub(crate) fn target(&self) -> (u64, u64) {
        (self.0.lock().changes, 0)
    }

    /// The mark for a loss that is noticed now, on a server whose counters are at most `highest`.
    pub(crate) fn next_loss(&self, highest: i64) -> i64 {
        mark_after(highest.max(self.loss()), SystemTime::now())
    }
}

fn mark_after(highest: i64, date: SystemTime) -> i64 {
    let millis = date.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis().cast_signed();
    let by_date = (millis - i128::from(DATE_ZERO) * 1_000) * i128::from(PER_SECOND) / 1_000;
    let by_date = i64::try_from(by_date).ok();
    let is_plausible = |mark: &i64| (highest + PER_SECOND..DATE_MARK_MAX).contains(mark);
    by_date.filter(is_plausible).unwrap_or(highest + JUMP)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn date(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(seconds)
    }

    #[test]
    fn two_servers_with_the_same_counters_get_different_marks() {
        let first = mark_after(1_000, date(1_800_000_000));
        assert_eq!(mark_after(1_000, date(1_800_000_001)), first + PER_SECOND);
    }

    #[test]
    fn counters_jump_whatever_the_date_is() {
        let mark = mark_after(1_000, date(1_800_000_000));
        for seconds in [0, 1_799_000_000, 1_800_000_000, 4_000_000_000, 1 << 50] {
            assert_eq!(mark_after(mark, date(seconds)), mark + JUMP, "{seconds}");
        }
    }
}
