//! Decides when a reached limit gets a line in the log, so that an overload does not fill it.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Time between two lines about one limit.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct LimitLog(Mutex<HashMap<&'static str, NextLine>>);

struct NextLine {
    due: Instant,
    times: u64,
}

impl LimitLog {
    /// If a line is due, returns how often the limit was reached since the last one.
    pub(super) fn add(&self, limit: &'static str, times: u64, now: Instant) -> Option<u64> {
        let mut lines = self.0.lock();
        let next = lines.entry(limit).or_insert(NextLine { due: now, times: 0 });
        next.times += times;
        let after = NextLine { due: now + LINE_INTERVAL, times: 0 };
        (next.due <= now).then(|| std::mem::replace(next, after).times)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_is_logged_at_once_and_its_repeats_are_merged() {
        let (log, now) = (LimitLog::default(), Instant::now());
        assert_eq!(
            ["a", "a", "a", "b"].map(|limit| log.add(limit, 1, now)),
            [Some(1), None, None, Some(1)]
        );
        assert_eq!(log.add("a", 5, now + LINE_INTERVAL), Some(7));
    }
}
