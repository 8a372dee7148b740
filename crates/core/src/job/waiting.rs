//! Decides whether a start that cannot run now waits, and until when.

use std::time::Duration;

use super::rule::Attempt;
use super::{Job, Place, RunKind, Wait, Warning};
use crate::time::WallTime;

impl Job {
    /// Whether a start has a place in the lock's queue. A due one that has none gets a warning, unless another start
    /// waits in its stead.
    pub(super) fn wait_in_queue(
        &self,
        attempt: &Attempt<'_>,
        group: u64,
    ) -> (Option<Wait>, Option<Warning>) {
        let (terms, date) = (attempt.terms(), attempt.now.date);
        let limit = terms.wait.map(|wait| date.after(wait));
        let until = self.end_of_wait(attempt, attempt.start.waits_until.or(limit));
        let would_run = self.kind_of(attempt).is_some();
        let is_patient = terms.wait.is_some() || attempt.start.waits_until.is_some();
        let waits = match terms.is_scheduler {
            true => would_run,
            false => would_run && is_patient || self.waits_by_default(attempt),
        };
        if !waits || until <= date || attempt.session.is_none() {
            return (None, self.warning_of_skip(attempt));
        }
        // A scheduler that was skipped would be due again at once.
        let has_place = terms.is_scheduler || !attempt.is_second_in_group;
        let place = Some(Place { group, is_standby: !would_run });
        (has_place.then_some(Wait { retry_after: Duration::ZERO, until, place }), None)
    }

    /// Whether a start without a limit of its own waits: for the lock, or for the run in progress to fail.
    pub(crate) fn waits_by_default(&self, attempt: &Attempt<'_>) -> bool {
        let active = self.active.as_ref().and(self.runs.first());
        match self.used_period(attempt) {
            _ if attempt.start.is_rerun => false,
            None => {
                attempt.has_calendar() || active.is_some_and(|run| run.kind != RunKind::Scheduled)
            }
            Some(used) => {
                active.is_some_and(|run| run.host != attempt.start.host)
                    && self.may_retry(attempt, used)
            }
        }
    }

    /// No wait outlasts its period.
    pub(crate) fn end_of_wait(&self, attempt: &Attempt<'_>, limit: Option<WallTime>) -> WallTime {
        let ends = self.used_period(attempt).unwrap_or(attempt.now).period.ends;
        limit.map_or(ends, |limit| limit.min(ends))
    }

    fn warning_of_skip(&self, attempt: &Attempt<'_>) -> Option<Warning> {
        let has_period_ended = |until: &WallTime| match attempt.has_calendar() {
            true => *until <= attempt.now.period.begins,
            false => *until <= attempt.now.date && attempt.terms().wait.is_none(),
        };
        if let Some(until) = attempt.start.waits_until.filter(has_period_ended) {
            let mut periods = self.progress.used.iter().flatten().map(|used| used.period);
            let had_run = periods.any(|period| period.begins < until && until <= period.ends);
            return (!had_run).then_some(Warning::PeriodMissed);
        }
        // An interval has no times that a long run could miss.
        let is_dropped = self.kind_of(attempt) == Some(RunKind::Scheduled)
            && (attempt.has_calendar() || self.active.is_none());
        is_dropped.then_some(Warning::WaitPassed)
    }
}
