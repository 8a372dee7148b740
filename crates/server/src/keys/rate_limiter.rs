//! Limits the requests per second of one key.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

const SECOND: u64 = 1_000_000_000;

/// A token bucket that holds the requests of one second and fills evenly ("generic cell rate algorithm": the only
/// state is the time at which the bucket is full again).
pub(super) struct RateLimiter {
    base: Instant,
    per_second: u32,
    /// Nanoseconds after `base` at which the bucket is full.
    full_at: AtomicU64,
}

impl RateLimiter {
    /// A full bucket. Zero per second counts as one.
    pub(super) fn new(per_second: u32, now: Instant) -> Self {
        RateLimiter { base: now, per_second: per_second.max(1), full_at: AtomicU64::new(0) }
    }

    /// The configured rate.
    pub(super) fn per_second(&self) -> u32 {
        self.per_second
    }

    /// Admits requests, or returns the time until there is room for them.
    pub(super) fn take(&self, requests: usize, now: Instant) -> Result<(), Duration> {
        let elapsed = now.saturating_duration_since(self.base).as_nanos();
        let now = u64::try_from(elapsed).unwrap_or(u64::MAX / 2);
        let step = SECOND / u64::from(self.per_second) * requests as u64;
        let taken = self.full_at.fetch_update(Ordering::AcqRel, Ordering::Acquire, |full_at| {
            let next = full_at.max(now) + step;
            (next - now <= SECOND).then_some(next)
        });
        match taken {
            Ok(_) => Ok(()),
            Err(full_at) => Err(Duration::from_nanos(full_at.max(now) + step - now - SECOND)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_limited_and_later_requests_are_spaced() {
        let start = Instant::now();
        let rate = RateLimiter::new(4, start);
        for _ in 0..4 {
            rate.take(1, start).unwrap();
        }
        assert_eq!(rate.take(1, start), Err(Duration::from_millis(250)));
        rate.take(1, start + Duration::from_millis(250)).unwrap();
        assert!(rate.take(1, start + Duration::from_millis(250)).is_err());
    }

    #[test]
    fn an_idle_key_saves_up_the_requests_of_one_second() {
        let start = Instant::now();
        let rate = RateLimiter::new(2, start);
        let later = start + Duration::from_secs(3600);
        rate.take(1, later).unwrap();
        rate.take(1, later).unwrap();
        assert!(rate.take(1, later).is_err());
    }
}
