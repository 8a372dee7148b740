//! The machine's clock. It measures durations and has no date.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

/// A point in machine time, in microseconds since the log began. Machine time never goes back, never runs
/// ahead of real time, and stands still while no node serves.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Time(u64);

impl Time {
    /// The beginning of the log.
    pub const ZERO: Time = Time(0);
    /// Later than every other point in time.
    pub const MAX: Time = Time(u64::MAX);

    /// The point in time this many microseconds after the beginning of the log.
    pub const fn from_micros(micros: u64) -> Self {
        Time(micros)
    }

    /// Microseconds since the beginning of the log.
    pub const fn as_micros(self) -> u64 {
        self.0
    }

    /// The point that is earlier by `span`; the beginning at the earliest.
    pub(crate) fn before(self, span: Duration) -> Self {
        Time(self.0.saturating_sub((Time::ZERO + span).0))
    }

    /// Time from `earlier` until this point; zero if `earlier` is not earlier.
    pub fn since(self, earlier: Time) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

impl std::ops::Add<Duration> for Time {
    type Output = Time;

    fn add(self, span: Duration) -> Time {
        Time(self.0.saturating_add(u64::try_from(span.as_micros()).unwrap_or(u64::MAX)))
    }
}

/// Wall-clock time in milliseconds since 1970. Only the rules of jobs and of delayed releases, and the view of API keys, read it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WallTime(pub u64);

impl WallTime {
    /// The date of a system clock.
    pub fn of(date: SystemTime) -> Self {
        let since = date.duration_since(UNIX_EPOCH).unwrap_or_default();
        WallTime(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
    }

    /// The date that is earlier by `span`, in whole milliseconds; 1970 at the earliest.
    #[must_use]
    pub fn before(self, span: Duration) -> Self {
        WallTime(self.0.saturating_sub(u64::try_from(span.as_millis()).unwrap_or(u64::MAX)))
    }

    /// The date that is later by `span`, in whole milliseconds.
    #[must_use]
    pub fn after(self, span: Duration) -> Self {
        WallTime(self.0.saturating_add(u64::try_from(span.as_millis()).unwrap_or(u64::MAX)))
    }

    /// Time from `earlier` until this date; zero if `earlier` is not earlier.
    pub fn since(self, earlier: WallTime) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}
