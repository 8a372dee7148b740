//! Rules for a scheduler: a client that has no timer, and asks the server when to start.

use std::time::Duration;

use super::rule::Attempt;
use super::{Job, Period, RunKind, Schedule, Start};
use crate::time::{Time, WallTime};

/// For this long after a failure, only other machines retry.
const SAME_HOST_RETRY_DELAY: Duration = Duration::from_secs(5);

impl Job {
    /// When a scheduler sends its next start, unless the job changes. `asked_at` is the date of its previous answer.
    pub fn next_start(
        &self,
        start: &Start,
        date: WallTime,
        asked_at: Option<WallTime>,
    ) -> Option<WallTime> {
        let Some(period) = start.period else { return self.next_start_of_interval(start, date) };
        // Each scheduler starts at each time, so that the answer tells it why it does not run.
        if date < period.scheduled_at || asked_at.is_some_and(|at| at < period.scheduled_at) {
            return Some(period.scheduled_at);
        }
        // No rule for a calendar reads machine time.
        let due = match self.kind_of(&Attempt::new(start, date, Time::ZERO)?) {
            Some(_) if self.is_rerun_allowed() => Some(date),
            Some(RunKind::Scheduled) => self.expects(start, &period).then_some(date),
            Some(RunKind::Retry) => self.retry_date(start, &period),
            Some(RunKind::Rerun) | None => None,
        };
        Some(due.map_or(period.next_at, |due| due.min(period.next_at)))
    }

    /// The rules allow a start after 90 % of the interval, but a scheduler waits for all of it.
    fn next_start_of_interval(&self, start: &Start, date: WallTime) -> Option<WallTime> {
        let Some(last) = self.progress.used[0] else { return Some(date) };
        let Schedule::Every(every) = start.schedule else { return None };
        let period = Period::of_interval(last.date, every);
        // Without machine time, only the date ends a period.
        let attempt = Attempt::new(start, date, Time::ZERO)?;
        let due = match self.kind_of(&attempt) {
            // Before format version 11, the period of a longer interval still holds the start back.
            None if date >= period.next_at && self.declared.schedule == start.schedule => {
                return Some(self.used_period(&attempt)?.period.ends);
            }
            Some(_) if self.is_rerun_allowed() => Some(date),
            // The clock was set back.
            Some(RunKind::Scheduled) => (date < period.begins).then_some(date),
            Some(RunKind::Retry) => self.retry_date(start, &period),
            Some(RunKind::Rerun) | None => None,
        };
        Some(due.map_or(period.next_at, |due| due.min(period.next_at)))
    }

    /// Expects the next run after this period.
    pub(crate) fn expect_run_after(&mut self, period: Period) {
        self.progress.done = period;
    }

    /// Whether the job had this schedule at the time of a period, or was due by then.
    fn expects(&self, start: &Start, period: &Period) -> bool {
        let other = self.replaced.as_ref().filter(|_| self.has_conflict);
        self.progress.done.next_at <= period.scheduled_at
            || other.is_some_and(|other| {
                other.schedule == start.schedule && other.expires < period.overdue_at()
            })
    }

    fn retry_date(&self, start: &Start, period: &Period) -> Option<WallTime> {
        let scheduled_at = start.period.map(|period| period.scheduled_at);
        let run = self.runs.first().filter(|run| run.scheduled_at == scheduled_at)?;
        let (_, duration) = run.end?;
        let on_same_host = run.started_at.after(duration).after(SAME_HOST_RETRY_DELAY);
        Some(if run.host == start.host { on_same_host } else { period.scheduled_at })
    }
}
