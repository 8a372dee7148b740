//! When a server writes down how much of a long TTL has passed. Without such a checkpoint, a server that starts would count
//! the whole TTL again.

use std::time::Duration;

use tenure_runtime::Moment;

use crate::context::Context;
use crate::maintenance_timers::MAINTENANCE_JITTER;
use crate::timers::TimerSubject;

/// Bounds of the time between a write and the next checkpoint.
pub(crate) const CHECKPOINT_INTERVAL_MIN: Duration = Duration::from_secs(10);
const CHECKPOINT_INTERVAL_MAX: Duration = Duration::from_secs(15 * 60);

/// The time that a record had left when this coordinator began to count.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Countdown {
    pub(crate) since: Moment,
    pub(crate) remaining: Duration,
}

impl Context {
    pub(crate) fn schedule_checkpoint(&self, subject: TimerSubject, countdown: Option<Countdown>) {
        let at = self.checkpoint_at(countdown).map(|at| at + self.jitter(MAINTENANCE_JITTER));
        self.maintenance.checkpoints.set_subject(subject, at);
    }

    /// After half of the time, so that a client that renews after a third causes none. `None`: the time is too short.
    pub(crate) fn checkpoint_at(&self, countdown: Option<Countdown>) -> Option<Moment> {
        let Countdown { since, remaining } = countdown?;
        let interval = (remaining / 2).min(CHECKPOINT_INTERVAL_MAX);
        (interval >= self.checkpoint_interval_min).then(|| since + interval)
    }
}
