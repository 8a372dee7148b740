//! When a failed call is repeated. These are calculations only: clock, random numbers and I/O are the caller's.

use std::time::Duration;

use super::Failure;

pub(crate) mod rule;
pub(crate) mod waiting;

/// Shortest delay, after the first failure.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(50);
/// Longest delay, unless the server requests a longer one.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(2);
/// Longest delay that a server can request.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(30);
/// Longest delay after a conflict with another writer. It is short, because the server is working.
const CONFLICT_DELAY_MAX: Duration = Duration::from_millis(20);

/// For how long calls are repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RetryLimits {
    /// While the backend cannot be reached.
    pub(crate) outage: Duration,
    /// While a server that was there restarts, for requests that may wait that long.
    pub(crate) restart: Duration,
    /// After the end of a caller's wait.
    pub(crate) allowance: Duration,
}

impl RetryLimits {
    /// How long a request that may wait for `wait` is repeated.
    pub(crate) fn with_wait(self, wait: Duration) -> Duration {
        if wait.is_zero() { self.outage } else { wait.saturating_add(self.allowance) }
    }

    /// How long to retry during a restart for a request that may wait for `wait`; `None`: without limit.
    pub(crate) fn with_restart(self, wait: Option<Duration>) -> Duration {
        let bounded = wait.map(|wait| wait.saturating_add(self.outage));
        bounded.map_or(self.restart, |bounded| bounded.min(self.restart))
    }
}

/// The delays after failures in a row.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Backoff {
    failures: u32,
}

impl Backoff {
    /// The delay after one more failure. It doubles up to [`RETRY_DELAY_MAX`], unless the server requests more.
    pub(crate) fn next(&mut self, retry_after: Duration, random: u64) -> Duration {
        let doubled = RETRY_DELAY_MIN.saturating_mul(1 << self.failures.min(10));
        self.failures = self.failures.saturating_add(1);
        jitter(doubled.min(RETRY_DELAY_MAX).max(retry_after.min(RETRY_AFTER_MAX)), random)
    }

    /// Like [`Backoff::next`], but jitter does not shorten the delay of a rate limit: an earlier attempt would fail.
    pub(crate) fn after(&mut self, failure: &Failure, random: u64) -> Duration {
        if failure.is_of_request_rate() {
            return failure.retry_after().clamp(self.next(Duration::ZERO, random), RETRY_AFTER_MAX);
        }
        self.next(failure.retry_after(), random)
    }

    pub(crate) fn failures(&self) -> u32 {
        self.failures
    }

    pub(crate) fn reset(&mut self) {
        self.failures = 0;
    }
}

/// The delay after this many conflicts in a row with other writers. It grows by a millisecond with each.
pub(crate) fn conflict_delay(conflicts: u64, random: u64) -> Duration {
    jitter(Duration::from_millis(conflicts).min(CONFLICT_DELAY_MAX), random)
}

/// Between a half and the whole of a delay, so that many clients do not come back at the same moment.
pub(crate) fn jitter(whole: Duration, random: u64) -> Duration {
    whole / 2 + whole * u32::from(random as u8) / 510
}

#[cfg(test)]
mod tests {
    use tenure_api::Code;

    use super::*;
    use crate::error::Refusal;

    #[test]
    fn the_delay_of_a_rate_limit_is_never_shortened() {
        let (mut refusal, delay) = (Refusal::new(Code::Limit, "too many"), Duration::from_secs(2));
        (refusal.limit, refusal.retry_after) = (Some("requests_per_second".into()), Some(delay));
        assert!(Backoff::default().after(&Failure::Refused(refusal), 0) >= delay);
    }

    #[test]
    fn delays_double_up_to_a_limit_and_are_spread() {
        let mut backoff = Backoff::default();
        assert_eq!(backoff.next(Duration::ZERO, 0), RETRY_DELAY_MIN / 2);
        assert_eq!(backoff.next(Duration::ZERO, 255), RETRY_DELAY_MIN * 2);
        let last = (0..1000).map(|_| backoff.next(Duration::ZERO, 255)).max();
        assert_eq!(last, Some(RETRY_DELAY_MAX));
    }

    #[test]
    fn a_server_can_request_a_longer_delay_up_to_a_limit() {
        let mut backoff = Backoff::default();
        assert_eq!(backoff.next(Duration::from_secs(10), 255), Duration::from_secs(10));
        assert_eq!(backoff.next(Duration::from_secs(3600), 255), RETRY_AFTER_MAX);
    }
}
