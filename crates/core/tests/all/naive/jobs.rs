//! Jobs and their locks.

use tenure_core::job::{
    Finish, JobAction, JobCommand, RunKind, RunResult, Schedule, SkipReason, Start,
};

use super::acquire::{scope, scope_of};
use super::schedule::{Attempt, Job, interval_of};
use super::*;

/// The ticket of a run and the answer, or a refusal.
type StartResult = Result<(Option<TicketId>, String), String>;

impl Naive {
    pub(super) fn job(&self, name: &LockName) -> Option<&Job> {
        self.jobs.iter().find(|job| job.name == *name)
    }

    pub(super) fn job_mut(&mut self, name: &LockName) -> Option<&mut Job> {
        self.jobs.iter_mut().find(|job| job.name == *name)
    }

    /// The explicit start, or the one that the acquire of an earlier client stands for.
    pub(super) fn start_of(&self, request: &Acquire) -> Option<Start> {
        let is_earlier = self.format.get() >= 6
            && request.attributes.purpose == Some(Purpose::Job)
            && !request.at_least.is_zero()
            && (request.wait, request.lock_delay) == (Duration::ZERO, Duration::ZERO);
        let earlier =
            is_earlier.then(|| Start::new(Schedule::Every(interval_of(request.at_least)), None));
        let is_one_exclusive = matches!(request.wants[..], [Want { claim: Claim::Exclusive, .. }]);
        request.start.as_deref().cloned().or(earlier).filter(|_| is_one_exclusive)
    }

    pub(super) fn start_job(
        &mut self,
        request: &Acquire,
        body: String,
        start: &Start,
    ) -> StartResult {
        let (name, is_explicit) = (&request.wants[0].name, request.start.is_some());
        let session = match request.life {
            Life::Session(handle) if is_explicit => Some(handle.id),
            _ => None,
        };
        let mut attempt = Attempt::new(start, (self.date, self.now), scope_of(request), session)?;
        attempt.is_represented = self.is_represented(request, start);
        let mut job = self.job(name).cloned().unwrap_or_else(|| Job::new(name, &attempt));
        job.is_implicit = !is_explicit
            && self.job(name).map_or(request.attributes.is_of_once, |it| it.is_implicit);
        if let Some(past) = self.delaying_grant(name) {
            job.adopt(&past, self.now, self.opens(name));
        }
        if start.terms.is_some() {
            self.adopt_last_run(&mut job);
            if self.format.get() >= 11 {
                job.apply_interval(&attempt);
            }
        }
        let (result, unused_place) = self.run_or_skip(request, body, &attempt, &mut job);
        self.store_job(job);
        if let Some(id) = unused_place {
            self.abandon(id);
        }
        result
    }

    /// Also returns a place that is no longer needed.
    fn run_or_skip(
        &mut self,
        request: &Acquire,
        body: String,
        attempt: &Attempt<'_>,
        job: &mut Job,
    ) -> (StartResult, Option<TicketId>) {
        let (name, is_explicit) = (&request.wants[0].name, request.start.is_some());
        let changed = if is_explicit || !job.has_calendar() { job.declare(attempt) } else { None };
        let warning = job.doubt_about_date(attempt).or(changed).unwrap_or_default();
        let place = self.place_of(request);
        let granted = place.filter(|id| self.ticket(*id).granted.is_some());
        let is_free = self.is_available(name, Claim::Exclusive, None) || self.is_delayed_by(job);
        let Some(kind) = job.kind_of(attempt).filter(|_| is_free || granted.is_some()) else {
            let holders = if granted.is_some() { vec![] } else { self.shown_holders(name) };
            let (skipped, missed) = job.skip(attempt, holders);
            let opens_in = if skipped.holders.is_empty() { skipped.due_in } else { Duration::ZERO };
            let failure = job.failure().filter(|_| skipped.reason == SkipReason::Done);
            let result = match is_explicit {
                true => Ok((
                    None,
                    format!("{skipped:?} after {failure:?} {}", missed.unwrap_or(&warning)),
                )),
                false => Err(self.describe_held(name, opens_in)),
            };
            return (result, place.filter(|_| granted.is_some() || skipped.wait.is_none()));
        };
        let mut request = request.clone();
        request.attributes.purpose = Some(Purpose::Job);
        let id = match granted {
            Some(id) => self.take_over(id, &request, body),
            None => self.admit(&request, body, true),
        };
        job.begin(attempt, kind, id, self.ticket(id).parts[0].token);
        if kind == RunKind::Scheduled {
            self.periods_end = self.periods_end.max(attempt.now.end_time());
        }
        let grant = self.describe_grant(id);
        let started = format!("started {grant} {:?} {warning}", job.latest_run());
        (
            Ok((Some(id), if is_explicit { started } else { grant })),
            place.filter(|place| *place != id),
        )
    }

    pub(super) fn repeat_start(&self, id: TicketId, grant: &str) -> ModelAnswer {
        let job =
            self.jobs.iter().find(|job| job.ticket() == Some(id)).ok_or("request id reused")?;
        let warning = job.conflict(self.date).unwrap_or_default();
        Ok(format!("started {grant} {:?} {warning}", job.latest_run()))
    }

    pub(super) fn change_job(&mut self, JobCommand { name, action }: &JobCommand) -> ModelAnswer {
        let is_accepted = match action {
            JobAction::Finish(finish) => self.finish(name, finish)?,
            JobAction::Rerun(token, operator) => self.rerun(name, *token, operator)?,
            JobAction::Remove(operator) => self.remove_job(name, operator)?,
            JobAction::Declare(start, terms) => {
                self.declare_job(name, &Start { terms: Some(*terms), ..start.clone() })?
            }
            JobAction::Adopt => self.adopt_job(name),
            JobAction::Forget => self.forget_job(name),
        };
        Ok(format!("job changed {is_accepted}"))
    }

    /// For a grant that is released by its lease.
    pub(super) fn finish_released_run(&mut self, id: TicketId, name: &LockName) {
        let (stored, active) = (&self.ticket(id).attributes, self.job(name).and_then(Job::ticket));
        if stored.is_of_once && stored.outcome.is_none() && active == Some(id) {
            self.record_result(id, name, Some(RunResult::Reported(RunEnd::Finished)), None);
        }
    }

    /// For a grant that ends without a [`Finish`]. Only an earlier client has an `at_least`.
    pub(super) fn end_run(&mut self, id: TicketId, name: &LockName, ended: Ended) {
        if self.job(name).and_then(Job::ticket) != Some(id) {
            return;
        }
        let ticket = self.ticket(id);
        let is_earlier = !ticket.at_least.is_zero();
        let is_undelivered =
            self.held_for(id) < Duration::from_secs(15) && !ticket.attributes.counts_if_cancelled;
        let result = match ticket.attributes.outcome {
            Some(end) => Some(RunResult::Reported(end)),
            None if is_earlier && ended == Ended::Released => {
                Some(RunResult::Reported(RunEnd::Finished))
            }
            None if is_earlier && ended == Ended::Cancelled && is_undelivered => None,
            None if self.force.is_some() => Some(RunResult::Broken),
            None => Some(RunResult::Lost),
        };
        let detail = self.force.as_ref().map(|force| force.reason.to_string());
        self.record_result(id, name, result, detail);
    }

    fn finish(&mut self, name: &LockName, finish: &Finish) -> Result<bool, String> {
        let Finish { caller, session, request, end, detail } = finish.clone();
        self.check_session(&session)?;
        let scope = scope(&caller.key, Some(session.id), vec![name.clone()], &request);
        let Some(run) = self.job(name).and_then(|job| job.run_of(&scope)) else {
            if end.is_none() {
                self.cancel(&Cancel {
                    caller,
                    names: vec![name.clone()],
                    session: Some(session),
                    request,
                    attributes: Default::default(),
                })?;
            }
            return Ok(end.is_none());
        };
        if let Some((result, _)) = run.end {
            return Ok(end.is_some_and(|end| result == RunResult::Reported(end)));
        }
        let id = self.job(name).and_then(Job::ticket).expect("its run has not ended");
        let detail = detail.map(|detail| detail.to_string());
        self.record_result(id, name, end.map(RunResult::Reported), detail.clone());
        let mark = match end {
            Some(RunEnd::Failed(Some(status))) => format!("failed, exit status {status}: "),
            Some(RunEnd::Failed(None)) => "failed: ".into(),
            Some(RunEnd::Stopped) => {
                format!("stopped, {}: ", detail.unwrap_or("by its client".into()))
            }
            Some(RunEnd::Finished) | None => String::new(),
        };
        let note = &mut self.ticket_mut(id).note;
        *note = note.as_ref().map(|note| Note::cleaned(&format!("{mark}{note}")));
        self.end_and_grant_next(id, if end.is_some() { Ended::Released } else { Ended::Cancelled });
        Ok(true)
    }

    /// `None`: the run has not begun.
    fn record_result(
        &mut self,
        id: TicketId,
        name: &LockName,
        result: Option<RunResult>,
        detail: Option<String>,
    ) {
        let (date, held, ticket) = (self.date, self.held_for(id), self.ticket_mut(id));
        match result {
            Some(RunResult::Reported(end)) => ticket.attributes.outcome = Some(end),
            Some(RunResult::Broken | RunResult::Lost) => {
                ticket.attributes.outcome = Some(RunEnd::Stopped)
            }
            None => ticket.attributes.has_not_begun = true,
        }
        let token = ticket.parts[0].token;
        self.job_mut(name).expect("it runs").end(token, result, detail, date, held);
    }

    fn rerun(
        &mut self,
        name: &LockName,
        token: Token,
        operator: &OperatorAction,
    ) -> Result<bool, String> {
        let job = self.job(name).ok_or("not found job")?;
        if job.runs().first().is_some_and(|run| run.token != token) {
            return Ok(false);
        }
        if job.ticket().is_some() {
            return Err(self.describe_held(name, Duration::ZERO));
        }
        self.open_lock(name, operator);
        self.grant_waiters(std::slice::from_ref(name));
        Ok(true)
    }

    fn remove_job(&mut self, name: &LockName, operator: &OperatorAction) -> Result<bool, String> {
        let Some(job) = self.job(name).cloned() else { return Ok(false) };
        if job.ticket().is_some() {
            return Err(self.describe_held(name, Duration::ZERO));
        }
        self.jobs.retain(|other| other.name != *name);
        if self.is_delayed_by(&job) {
            self.end_delay(name);
            self.report_opened(name, operator);
            self.grant_waiters(std::slice::from_ref(name));
        }
        self.clean_up_after_job(name);
        Ok(true)
    }

    fn forget_job(&mut self, name: &LockName) -> bool {
        let is_abandoned = self.job(name).is_some_and(|job| job.is_abandoned(self.date));
        if is_abandoned {
            self.jobs.retain(|other| other.name != *name);
            self.clean_up_after_job(name);
        }
        is_abandoned
    }

    fn clean_up_after_job(&mut self, name: &LockName) {
        if self.jobs.is_empty() {
            self.periods_end = Time::ZERO;
        }
        if self.lock(name).is_some() && self.is_idle(name) {
            self.note_idle(name);
        }
    }

    fn declare_job(&mut self, name: &LockName, start: &Start) -> Result<bool, String> {
        let attempt = Attempt::new(start, (self.date, self.now), None, None)?;
        let is_known = self.job(name).is_some_and(|job| job.has_schedule(&start.schedule));
        let mut job = self.job(name).cloned().unwrap_or_else(|| Job::new(name, &attempt));
        job.declare(&attempt);
        job.is_implicit = false;
        if !is_known {
            job.expect_run_after(attempt.now);
        }
        if self.format.get() >= 11 {
            job.apply_interval(&attempt);
        }
        self.store_job(job);
        if self.lock(name).is_none() {
            self.take_kind(&Want { name: name.clone(), claim: Claim::Exclusive });
            self.note_idle(name);
        }
        Ok(!is_known)
    }

    fn adopt_job(&mut self, name: &LockName) -> bool {
        let Some(past) = self.unrecorded_run(name) else { return false };
        let new = || Job::of_delay(name, &past, self.now, self.opens(name));
        let Some(mut job) = self.job(name).cloned().or_else(new) else { return false };
        self.adopt_last_run(&mut job);
        self.store_job(job);
        true
    }

    fn adopt_last_run(&mut self, job: &mut Job) {
        if let Some(past) = self.unrecorded_run(&job.name) {
            job.adopt_outcome(&past);
            self.unrecorded.retain(|token| Some(*token) != past.token);
        }
    }

    fn unrecorded_run(&self, name: &LockName) -> Option<HistoryEntry> {
        let past = views::last_run(&self.history(name))?.clone();
        (self.lock(name)?.permits.is_none() && self.unrecorded.contains(&past.token?))
            .then_some(past)
    }

    fn store_job(&mut self, job: Job) {
        self.jobs.retain(|other| other.name != job.name);
        self.jobs.push(job);
    }

    /// The delay of a job's own run does not hold back its starts.
    fn is_delayed_by(&self, job: &Job) -> bool {
        self.delaying_grant(&job.name).is_some_and(|past| past.token == Some(job.last_token))
    }

    fn delaying_grant(&self, name: &LockName) -> Option<HistoryEntry> {
        let is_delayed = self.holders(name).is_empty() && self.opens(name) > self.now;
        self.history(name).into_iter().next().filter(|_| is_delayed)
    }
}
