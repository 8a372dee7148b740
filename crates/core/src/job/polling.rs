//! Starts that wait without a place in the queue: those without a `hold`, which a client sends if it gets no session.
//! One client of a job at a time is asked to start again.

use std::time::Duration;

use crate::answer::Holder;
use crate::job::rule::Attempt;
use crate::job::{CLOCK_SKEW_MAX, Job, Wait, Warning};
use crate::time::WallTime;

/// Bounds of the time after which a waiting client starts again.
const RETRY_AFTER_MIN: Duration = Duration::from_millis(100);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(10);
/// After this time without a start of the waiting client, another one may wait.
const WAITER_TIMEOUT: Duration = Duration::from_secs(30);

impl Job {
    /// Whether a start that cannot run now is sent again.
    pub(crate) fn wait_by_polling(
        &mut self,
        attempt: &Attempt<'_>,
        holders: &[Holder],
    ) -> (Option<Wait>, Option<Warning>) {
        let (is_due, date) = (self.used_period(attempt).is_none(), attempt.now.date);
        let waits_until = attempt.start.waits_until;
        let waiting = attempt.session.filter(|_| self.waits_by_default(attempt));
        // The earlier client may be dead, and a due run must not depend on it.
        let takes_over = is_due && waiting.is_some() && waits_until.is_none();
        self.waiter.take_if(|(session, until)| {
            takes_over
                || Some(*session) == attempt.session
                || *until <= date
                || until.since(date) > WAITER_TIMEOUT + CLOCK_SKEW_MAX
        });
        let Some(session) = waiting.filter(|_| self.waiter.is_none()) else { return (None, None) };
        let held_for = holders.first().map_or(Duration::ZERO, |holder| holder.held_for);
        let wait = next_wait(date, self.end_of_wait(attempt, waits_until), held_for);
        self.waiter = wait.map(|wait| (session, wait.until.min(date.after(WAITER_TIMEOUT))));
        (wait, (is_due && wait.is_none()).then_some(Warning::PeriodMissed))
    }
}

/// Starts become rarer the longer the lock is held, and more frequent towards `until`.
fn next_wait(date: WallTime, until: WallTime, held_for: Duration) -> Option<Wait> {
    let left = until.since(date);
    let retry_after = (held_for / 4)
        .max(5 * RETRY_AFTER_MIN)
        .min(left / 4)
        .clamp(RETRY_AFTER_MIN, RETRY_AFTER_MAX);
    (2 * retry_after < left).then_some(Wait { retry_after, until, place: None })
}
