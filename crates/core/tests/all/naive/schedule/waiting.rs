//! Whether a start that cannot run waits: in the queue, or by polling.

use tenure_core::job::{Place, Wait};

use super::*;

const WAITER_TIMEOUT: Duration = Duration::from_secs(30);

/// The wait, or the warning about a run that is lost.
type Decision = (Option<Wait>, Option<&'static str>);

impl Job {
    pub(super) fn queue(&self, attempt: &Attempt<'_>, group: u64) -> Decision {
        let (start, terms, date) = (attempt.start, attempt.terms(), attempt.now.date);
        let limit = start.waits_until.or(terms.wait.map(|wait| date.after(wait)));
        let ends = self.done_by(attempt).unwrap_or(attempt.now).period.ends;
        let (until, is_due) = (ends.min(limit.unwrap_or(ends)), self.kind_of(attempt).is_some());
        let would_wait = is_due && (terms.is_scheduler || limit.is_some())
            || !terms.is_scheduler && self.may_get_a_run(attempt);
        if !(would_wait && date < until && attempt.session.is_some()) {
            return (None, self.lost_run(attempt));
        }
        if attempt.is_represented && !terms.is_scheduler {
            return (None, None);
        }
        let place = Some(Place { group, is_standby: !is_due });
        (Some(Wait { retry_after: Duration::ZERO, until, place }), None)
    }

    pub(super) fn poll(&mut self, attempt: &Attempt<'_>, holders: &[Holder]) -> Decision {
        let date = attempt.now.date;
        let until = self.ask_to_wait(attempt);
        let held_for = holders.first().map_or(Duration::ZERO, |holder| holder.held_for);
        let wait = until.and_then(|until| {
            let (left, millis) = (until.since(date), Duration::from_millis);
            let pause =
                (held_for / 4).max(millis(500)).min(left / 4).clamp(millis(100), millis(10_000));
            (pause * 2 < left).then_some(Wait { retry_after: pause, until, place: None })
        });
        if let Some((wait, session)) = wait.zip(attempt.session) {
            self.waiter = Some((session, wait.until.min(date.after(WAITER_TIMEOUT))));
        }
        let is_missed = self.done_by(attempt).is_none() && until.is_some() && wait.is_none();
        (wait, is_missed.then_some("PeriodMissed"))
    }

    fn lost_run(&self, attempt: &Attempt<'_>) -> Option<&'static str> {
        let has_calendar = attempt.start.period.is_some();
        let is_due = self.kind_of(attempt) == Some(RunKind::Scheduled);
        // The period of an interval begins with the start.
        match attempt.start.waits_until.filter(|until| *until <= attempt.now.period.begins) {
            Some(until) if has_calendar || attempt.terms().wait.is_none() => {
                let mut runs = [self.progress.latest, self.progress.earlier].into_iter().flatten();
                let is_missed = runs.all(|it| until <= it.period.begins || it.period.ends < until);
                is_missed.then_some("PeriodMissed")
            }
            _ => (is_due && (has_calendar || self.active.is_none())).then_some("WaitPassed"),
        }
    }

    /// Until when a client starts again. One client waits at a time.
    fn ask_to_wait(&mut self, attempt: &Attempt<'_>) -> Option<WallTime> {
        let (start, date, done) = (attempt.start, attempt.now.date, self.done_by(attempt));
        let would_wait = self.may_get_a_run(attempt) && attempt.session.is_some();
        let takes_over = would_wait && done.is_none() && start.waits_until.is_none();
        self.waiter = self.waiter.filter(|(session, until)| {
            let is_expected = date < *until && until.since(date) <= WAITER_TIMEOUT + SKEW;
            is_expected && !takes_over && Some(*session) != attempt.session
        });
        let ends = done.unwrap_or(attempt.now).period.ends;
        (would_wait && self.waiter.is_none()).then(|| ends.min(start.waits_until.unwrap_or(ends)))
    }

    fn may_get_a_run(&self, attempt: &Attempt<'_>) -> bool {
        let start = attempt.start;
        let running = self.active.as_ref().map(|_| self.latest_run());
        match self.done_by(attempt) {
            _ if start.is_rerun => false,
            None => {
                start.period.is_some() || running.is_some_and(|run| run.kind != RunKind::Scheduled)
            }
            Some(_) => {
                running.is_some_and(|run| run.host != start.host) && self.has_retry_for(attempt)
            }
        }
    }
}
