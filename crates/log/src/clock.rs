//! The logical clock, which gives each log entry the timestamp by which the lock rules expire grants.
//!
//! The date cannot serve for this: it can jump, it differs between nodes, and it runs on during an outage, in which no
//! holder can renew. So the leader continues from the last timestamp in the log, and adds the monotonic time that has
//! passed in its own Raft term. Logical time never goes back, and never runs faster than that monotonic clock. So, if
//! clocks run at the same rate, a grant can expire later than its holder expects, but not earlier.
//!
//! The clock advances to at most [`STEP_MAX`] beyond the last committed timestamp, and drops the rest of a pause for
//! good. For example, a grant has 10 s left at logical time 100 s, and the server is suspended for ten minutes. The
//! next entry gets 101 s, and the clock counts on from there, so the holder still has 9 s to renew.
//!
//! Time passes for the rules only when an entry is applied. So while anything has a deadline, the leader writes
//! *ticks*, entries that only advance the time: at the earliest deadline, and at least once in each [`TICK`].

use std::time::Duration;

use tenure_core::Time;

use crate::runtime::Instant;

/// How far a timestamp may be ahead of the last committed one.
pub(crate) const STEP_MAX: Duration = Duration::from_secs(1);
/// The longest time between two entries while anything has a deadline, so that a restart loses no more time than this.
pub(crate) const TICK: Duration = Duration::from_secs(1);
/// Time from the start to the first tick, so that time also passes on a node that always crashes within a [`TICK`].
pub(crate) const FIRST_TICK_DELAY: Duration = Duration::from_millis(100);

/// Assigns the timestamps of one term.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogClock {
    base: Time,
    base_clock: Duration,
    last: Time,
}

impl LogClock {
    /// Starts a term. `last` is the timestamp of the last log entry, committed or not, and `clock` the current
    /// monotonic time.
    pub(crate) fn new(last: Time, clock: Duration) -> Self {
        LogClock { base: last, base_clock: clock, last }
    }

    /// The timestamp of a batch (the commands of one entry) that was closed at `clock`, while `committed` is the last
    /// applied timestamp. It never decreases, and never runs ahead of the monotonic clock.
    pub(crate) fn stamp(&mut self, clock: Duration, committed: Time) -> Time {
        let now = self.base + clock.saturating_sub(self.base_clock);
        let latest = (committed + STEP_MAX).max(self.last);
        let stamp = now.max(self.last).min(latest);
        if now > stamp {
            (self.base, self.base_clock) = (stamp, clock);
        }
        self.last = stamp;
        stamp
    }
}

/// An upper bound of the leader's logical time at this node's instant `at`, from which the time between entries is
/// estimated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockReading {
    pub(crate) time: Time,
    pub(crate) at: Instant,
}

impl ClockReading {
    /// The logical time at a later instant. Like a timestamp, it advances by at most [`STEP_MAX`].
    pub(crate) fn time_at(self, now: Instant) -> Time {
        self.time + now.since(self.at).min(STEP_MAX)
    }
}

/// When the next tick is due if nothing else is written before. `last` is the last timestamp, assigned at `stamped`.
pub(crate) fn next_tick_at(
    last: Time,
    stamped: Instant,
    deadline: Option<Time>,
) -> Option<Instant> {
    deadline.map(|deadline| stamped + deadline.since(last).min(TICK))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    fn seconds(seconds: f64) -> Duration {
        Duration::from_secs_f64(seconds)
    }

    #[test]
    fn timestamps_continue_from_the_last_entry() {
        let mut log_clock = LogClock::new(Time::from_micros(5 * SECOND), seconds(100.0));
        let committed = Time::from_micros(5 * SECOND);
        let stamp = log_clock.stamp(seconds(100.25), committed);
        assert_eq!(stamp.as_micros(), 5 * SECOND + 250_000);
    }

    #[test]
    fn consecutive_batches_lose_no_time() {
        let mut log_clock = LogClock::new(Time::ZERO, Duration::ZERO);
        let mut committed = Time::ZERO;
        for millisecond in 1..=5_000u64 {
            committed = log_clock.stamp(Duration::from_millis(millisecond), committed);
        }
        assert_eq!(committed.as_micros(), 5 * SECOND);
    }

    #[test]
    fn only_one_step_of_a_long_pause_counts() {
        let mut log_clock = LogClock::new(Time::ZERO, Duration::ZERO);
        let stamp = log_clock.stamp(seconds(600.0), Time::ZERO);
        assert_eq!(stamp.as_micros(), SECOND);
        let next = log_clock.stamp(seconds(600.5), stamp);
        assert_eq!(next.as_micros(), SECOND + SECOND / 2, "the rest is not made up for");
    }

    #[test]
    fn timestamps_stay_within_one_step_of_the_committed_ones() {
        let mut log_clock = LogClock::new(Time::ZERO, Duration::ZERO);
        let committed = Time::from_micros(10);
        let stamps = [1.0, 2.0, 60.0].map(|clock| log_clock.stamp(seconds(clock), committed));
        assert!(stamps.iter().all(|stamp| stamp.since(committed) <= STEP_MAX), "{stamps:?}");
    }

    #[test]
    fn timestamps_never_decrease() {
        let last = Time::from_micros(9 * SECOND);
        let mut log_clock = LogClock::new(last, seconds(3.0));
        // The last log entry is not committed yet, and is more than a step ahead of the committed ones.
        assert_eq!(log_clock.stamp(seconds(3.0), Time::from_micros(SECOND)), last);
        assert_eq!(log_clock.stamp(seconds(2.0), Time::from_micros(SECOND)), last);
    }

    #[test]
    fn tick_is_due_at_the_deadline_or_after_a_second() {
        let (last, stamped) = (Time::from_micros(SECOND), Instant::now());
        let at = |micros| next_tick_at(last, stamped, Some(Time::from_micros(micros)));
        assert_eq!(at(SECOND + 300_000), Some(stamped + Duration::from_millis(300)));
        assert_eq!(at(50 * SECOND), Some(stamped + TICK));
        assert_eq!(at(0), Some(stamped), "an overdue tick is due now");
        assert_eq!(next_tick_at(last, stamped, None), None);
    }
}
