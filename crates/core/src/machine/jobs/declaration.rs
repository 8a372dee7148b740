//! Jobs that come into being without a start: by a scheduler, or from the history of a lock.

use crate::answer::Ended;
use crate::claim::Claim;
use crate::command::Want;
use crate::job::delay_run;
use crate::job::rule::Attempt;
use crate::job::{Job, Start, StartTerms};
use crate::limits;
use crate::machine::Machine;
use crate::machine::checks::{RuleResult, invalid, limit, refuse};
use crate::machine::state::lock::{Kind, PastGrant};
use crate::text::LockName;

impl Machine {
    /// Returns whether the schedule is new.
    pub(super) fn declare_job(
        &mut self,
        name: &LockName,
        start: &Start,
        terms: StartTerms,
    ) -> RuleResult<bool> {
        if !self.has_room_for(name, limits::JOBS_MAX) {
            return refuse(limit("jobs", limits::JOBS_MAX as u64));
        }
        let start = Start { terms: Some(terms), ..start.clone() };
        let attempt = Attempt::new(&start, self.state.wall, self.state.now)
            .ok_or_else(|| invalid("schedule", "has no period"))?;
        let is_new = self.job(name).is_none_or(|job| job.declared.schedule != start.schedule);
        let mut job = self.take_job(name).unwrap_or_else(|| Job::new(&attempt));
        if is_new {
            job.expect_run_after(attempt.now.period);
        }
        job.declare(&attempt, self.format);
        job.set_implicit(false);
        self.store_job(name, job);
        // Each job has a lock.
        if self.state.locks.get(name).is_none() {
            self.make_busy(&Want { name: name.clone(), claim: Claim::Exclusive });
            self.mark_idle_if_unused(name);
        }
        Ok(is_new)
    }

    /// Returns whether the lock had a run that is now in its job.
    pub(super) fn adopt_job(&mut self, name: &LockName) -> bool {
        let Some(past) = self.unrecorded_run(name) else { return false };
        let new = delay_run::job_of(past, self.known_lock(name).opens_at())
            .filter(|_| self.has_room_for(name, delay_run::JOBS_MAX));
        let Some(mut job) = self.take_job(name).or(new) else { return false };
        self.adopt_last_run(name, &mut job);
        self.store_job(name, job);
        true
    }

    /// The run also gets stored attributes, so that it does not bring back a job that was removed.
    pub(super) fn adopt_last_run(&mut self, name: &LockName, job: &mut Job) {
        let Some(past) = self.unrecorded_run(name) else { return };
        let attributes = self.past_attributes(past).unwrap_or_default();
        if let Some(end) = attributes.run(past.ended == Ended::Released) {
            delay_run::adopt_outcome(job, past, end);
        }
        self.extensions.history_attributes.insert(past.token, attributes);
    }

    /// The last grant, if only its marks show that it was a run.
    fn unrecorded_run(&self, name: &LockName) -> Option<&PastGrant> {
        let lock = self.state.locks.get(name).filter(|lock| lock.kind == Kind::Plain)?;
        let stored = &self.extensions.history_attributes;
        self.last_run(lock)
            .filter(|past| stored.get(&past.token).is_none_or(|it| it.purpose.is_none()))
    }
}
