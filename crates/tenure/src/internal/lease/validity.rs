//! How long a lease is certainly valid.

use std::time::Duration;

use tenure_runtime::Moment;

/// Longest part of the TTL that is left for stopping the work.
const STOPPING_MAX: Duration = Duration::from_millis(200);

/// How long the server has promised to keep a lease, on this machine's clock.
///
/// It counts from when the request was *sent*, so that the time on the network never makes it longer. It ends a little
/// before the server's own time, so that this program has stopped its work before the lock is granted again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Validity {
    /// Work that depends on it must have stopped by then.
    pub(crate) until: Moment,
    /// A renewal is overdue from then on.
    pub(crate) overdue_at: Moment,
}

impl Validity {
    /// That of an answer that is valid for `valid_for`. `sent`: when the request was sent. `since_request`: how long the
    /// server held it. The two clocks may differ by one percent, so that much of the hold is not counted.
    pub(crate) fn of(sent: Moment, since_request: Duration, valid_for: Duration) -> Self {
        let from = sent + (since_request - since_request / 100);
        let stopping = (valid_for / 50).min(STOPPING_MAX);
        Validity { until: from + (valid_for - stopping), overdue_at: from + valid_for / 2 }
    }

    /// That of the answer that grants a lock.
    pub(crate) fn of_grant(sent: Moment, grant: &tenure_api::Grant) -> Self {
        Self::of(sent, grant.since_request.get(), grant.valid_for.get())
    }

    pub(crate) fn shortened(self, by: Duration) -> Self {
        let start = Moment::default();
        Validity { until: start + self.until.since(start).saturating_sub(by), ..self }
    }

    pub(crate) fn left(&self, now: Moment) -> Duration {
        self.until.since(now)
    }

    pub(crate) fn is_over(&self, now: Moment) -> bool {
        now >= self.until
    }

    /// The longer of two: a late answer must not shorten the validity of a later request.
    pub(crate) fn or_longer(self, other: Validity) -> Validity {
        if other.until > self.until { other } else { self }
    }
}
