//! The periods of a job, as dates.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::time::{Time, WallTime};

/// How much the dates of servers may differ without an effect on the number of runs.
pub(crate) const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);
/// Longest time for which a run may be late by default, before its job is overdue.
const LATENESS_MAX: Duration = Duration::from_secs(3600);

/// The part of an interval after which the next run is due, because a start may be early.
pub fn due_after(every: Duration) -> Duration {
    every / 10 * 9
}

/// The time in which a job has one scheduled run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Period {
    /// Its first moment.
    pub begins: WallTime,
    /// When its run is expected.
    pub scheduled_at: WallTime,
    /// The first moment of the next period.
    pub ends: WallTime,
    /// When the run of the next period is expected.
    pub next_at: WallTime,
    /// The end of the next period.
    pub next_ends: WallTime,
}

impl Period {
    /// The time from its run to the next.
    pub fn length(&self) -> Duration {
        self.next_at.since(self.scheduled_at)
    }

    /// The period of a run that begins at `begins`, in a job with an interval.
    pub(crate) fn of_interval(begins: WallTime, every: Duration) -> Self {
        let ends = begins.after(due_after(every));
        Period {
            begins,
            scheduled_at: begins,
            ends,
            next_at: begins.after(every),
            next_ends: ends.after(every),
        }
    }

    /// Only the period of a calendar begins before its scheduled time.
    pub(super) fn is_interval(&self) -> bool {
        self.begins == self.scheduled_at
    }

    /// A period before this one, for a new job whose first run is expected at `now`.
    pub(super) fn preceding(&self, now: WallTime) -> Self {
        let begins = self.begins.before(self.length());
        Period {
            begins,
            scheduled_at: begins,
            ends: self.begins,
            next_at: now,
            next_ends: self.ends,
        }
    }

    pub(super) fn overdue_at(&self) -> WallTime {
        self.next_at.after((self.next_ends.since(self.ends) / 2).min(LATENESS_MAX))
    }
}

/// A period that has had its scheduled run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UsedPeriod {
    pub(crate) period: Period,
    /// When the run began.
    pub(crate) date: WallTime,
    /// The same in machine time, which can lose time but never steps.
    pub(crate) time: Time,
}

impl UsedPeriod {
    /// The machine time at which the period has ended, whatever the date is.
    pub(crate) fn end_time(&self) -> Time {
        self.time + self.period.ends.since(self.date)
    }

    /// Whether neither clock shows that the period is over. A date long before it belongs to another period.
    pub(super) fn is_current(&self, date: WallTime, time: Time) -> bool {
        let from = self.date.before(self.period.length().max(CLOCK_SKEW_MAX));
        (from..self.period.ends).contains(&date) && time < self.end_time()
    }

    /// Whether the date has advanced less since the run than machine time has, beyond a drift of 0.1 %.
    pub(super) fn has_clock_gone_back(&self, date: WallTime, time: Time) -> bool {
        let passed = time.since(self.time);
        date.after(CLOCK_SKEW_MAX + passed / 1000) < self.date.after(passed)
    }
}
