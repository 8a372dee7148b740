//! Jobs and their locks: a run begins with its grant and ends with it.

mod declaration;
mod places;

use std::borrow::Cow;
use std::ops::Bound;
use std::sync::Arc;

use super::checks::{RuleResult, invalid, limit, refuse};
use super::state::lock::PastGrant;
use super::state::requests::{RequestIdentity, request_key};
use super::state::ticket::OwnerName;
use super::{Attribution, Machine};
use crate::answer::{Answer, Ended, OperatorAction, Refusal};
use crate::attributes::Attributes;
use crate::change::Action;
use crate::claim::Claim;
use crate::command::{Acquire, Cancel, EndDelay, Want};
use crate::id::{RequestKey, TicketId, Token};
use crate::job::delay_run;
use crate::job::rule::Attempt;
use crate::job::{
    Finish, Job, JobAction, JobCommand, NamedJob, RunKind, RunResult, Start, StartAnswer, Warning,
};
use crate::limits;
use crate::marks;
use crate::purpose::{Purpose, RunEnd};
use crate::text::{LockName, Note, Reason};
use crate::time::Time;

impl Machine {
    /// One job.
    pub fn job(&self, name: &LockName) -> Option<&Arc<Job>> {
        self.extensions.jobs.get(name)
    }

    /// The jobs from a name on, at most [`limits::PAGE_MAX`].
    pub fn jobs(&self, from: Bound<&str>) -> Vec<NamedJob> {
        let jobs = self.extensions.jobs.range::<str, _>((from, Bound::Unbounded));
        jobs.take(limits::PAGE_MAX).map(|(name, job)| (name.clone(), job.clone())).collect()
    }

    /// Tells a single record how many jobs the other records have, for the limit.
    pub fn set_other_jobs(&mut self, count: usize) {
        self.index.other_jobs = count;
    }

    /// The start that an acquire has, or stands for.
    pub(super) fn start_of<'a>(&self, request: &'a Acquire) -> Option<Cow<'a, Start>> {
        let [Want { name, claim: Claim::Exclusive }] = &request.wants[..] else { return None };
        match &request.start {
            Some(start) => Some(Cow::Borrowed(start)),
            None => delay_run::start_of(request, self.format)
                .filter(|_| self.has_room_for(name, delay_run::JOBS_MAX))
                .map(Cow::Owned),
        }
    }

    pub(super) fn start_job(
        &mut self,
        request: &Acquire,
        owner: OwnerName,
        identity: RequestIdentity,
        start: &Start,
    ) -> RuleResult<Answer> {
        let (name, is_explicit) = (&request.wants[0].name, request.start.is_some());
        if !self.has_room_for(name, limits::JOBS_MAX) {
            return refuse(limit("jobs", limits::JOBS_MAX as u64));
        }
        let mut attempt = Attempt::new(start, self.state.wall, self.state.now)
            .ok_or_else(|| invalid("schedule", "has no period"))?;
        attempt.request = identity.key().map(|key| key.short());
        attempt.session = request.life.session().filter(|_| is_explicit);
        let place = self.place_of(request);
        attempt.is_second_in_group = self.is_second_in_group(name, start, place);
        let mut job = self.job_for(request, &attempt);
        if let Some((past, opens_at)) = self.delaying_grant(name) {
            delay_run::adopt_delay(&mut job, past, opens_at);
        }
        if start.terms.is_some() {
            self.adopt_last_run(name, &mut job);
        }
        let declares = is_explicit || delay_run::declares_schedule(&job);
        let changed = if declares { job.declare(&attempt, self.format) } else { None };
        let warning = job.check_date(&attempt).or(changed);
        let granted_place = place.filter(|id| self.ticket(*id).is_granted());
        let is_free = granted_place.is_some()
            || self.is_available(name, Claim::Exclusive, None)
            || self.has_delay_of(name, &job);
        let answer = match job.kind_of(&attempt).filter(|_| is_free) {
            Some(kind) => {
                let stored =
                    Attributes { purpose: Some(Purpose::Job), ..request.attributes.clone() };
                let grant = match granted_place {
                    Some(id) => self.take_over_place(id, identity),
                    None => self.grant_new(request, owner, identity, &stored),
                };
                if kind == RunKind::Scheduled {
                    self.extensions.periods_end =
                        self.extensions.periods_end.max(attempt.now.end_time());
                }
                let run = job.begin(&attempt, kind, &grant);
                StartAnswer { result: Ok((grant, run)), warning }
            }
            None => {
                let holders =
                    granted_place.map_or_else(|| self.held_by(name).holders, |_| Vec::new());
                let (skipped, missed) = job.skip(&attempt, holders);
                StartAnswer { result: Err(skipped), warning: missed.or(warning) }
            }
        };
        self.store_job(name, job);
        if let Some(id) = place {
            self.leave_unused_place(id, &answer);
        }
        if is_explicit {
            Ok(Answer::Start(Box::new(answer)))
        } else {
            Ok(delay_run::answer_as_acquire(answer, || self.held_by(name)))
        }
    }

    /// Takes the job of a start out of the state, or creates it.
    fn job_for(&mut self, request: &Acquire, attempt: &Attempt<'_>) -> Job {
        let name = &request.wants[0].name;
        let mut job = self.take_job(name).unwrap_or_else(|| {
            let mut job = Job::new(attempt);
            job.set_implicit(request.attributes.is_of_once);
            job
        });
        if request.start.is_some() {
            job.set_implicit(false);
        }
        job
    }

    /// Adds the run to the answer of a repeated start.
    pub(super) fn repeat_start(&self, answer: Answer) -> RuleResult<Answer> {
        if let Answer::Granted(grant) = answer
            && let Some(job) = self.job(&grant.locks[0].name)
            && job.active.as_ref().is_some_and(|active| active.ticket == grant.ticket)
        {
            let warning = job.conflict(self.state.wall).cloned().map(Warning::OtherSchedule);
            return Ok(Answer::Start(Box::new(StartAnswer {
                result: Ok((*grant, job.runs[0].clone())),
                warning,
            })));
        }
        refuse(Refusal::RequestIdReused)
    }

    pub(super) fn change_job(&mut self, command: &JobCommand) -> RuleResult<Answer> {
        let name = &command.name;
        let is_accepted = match &command.action {
            JobAction::Finish(finish) => self.finish_run(name, finish)?,
            JobAction::Rerun(token, operator) => self.rerun_job(name, *token, operator)?,
            JobAction::Remove(operator) => self.remove_job(name, operator)?,
            JobAction::Declare(start, terms) => self.declare_job(name, start, *terms)?,
            JobAction::Adopt => self.adopt_job(name),
            JobAction::Forget => self.forget_job(name),
        };
        Ok(Answer::JobChanged { is_accepted })
    }

    /// Finishes the run of `once` whose work releases the lease itself. A closed session also releases the grant, but
    /// says nothing about the work.
    pub(super) fn finish_released_run(&mut self, id: TicketId) {
        if !self.stored_attributes(id).is_some_and(|it| it.is_of_once && it.outcome.is_none()) {
            return;
        }
        let name = self.ticket(id).parts.as_slice()[0].name.clone();
        if self.active_ticket(&name) == Some(id) {
            self.record_outcome(id, &name, Some(RunResult::Reported(RunEnd::Finished)), None);
        }
    }

    /// Ends the run, if there is one, of a grant that ends without a [`Finish`].
    pub(super) fn end_run(
        &mut self,
        id: TicketId,
        name: &LockName,
        ended: Ended,
        attribution: Attribution<'_>,
    ) {
        if self.active_ticket(name) != Some(id) {
            return;
        }
        let (ticket, stored) = (self.ticket(id), self.stored_attributes(id));
        let outcome = match stored.and_then(|stored| stored.outcome) {
            Some(end) => Some(RunResult::Reported(end)),
            None if delay_run::has_finished(ticket, ended) => {
                Some(RunResult::Reported(RunEnd::Finished))
            }
            None if delay_run::has_not_begun(ticket, stored, ended, self.state.now) => None,
            None if attribution.reason.is_some() => Some(RunResult::Broken),
            None => Some(RunResult::Lost),
        };
        self.record_outcome(id, name, outcome, attribution.reason.map(Reason::as_str));
    }

    /// Ends the delay of a lock, and lets the next start of its job run. Returns whether either was in the way.
    pub(super) fn open_lock(&mut self, name: &LockName, attribution: Attribution<'_>) -> bool {
        let date = self.state.wall;
        let had_delay = self.end_delay(name, attribution);
        let was_done = self.job_mut(name).is_some_and(|job| job.allow_rerun(date));
        if was_done && !had_delay {
            self.record_lock_change(name, Action::Opened, attribution);
        }
        had_delay || was_done
    }

    /// Remembers a request for a rerun. Returns false for a repetition.
    pub(super) fn note_rerun_request(&mut self, end: &EndDelay) -> bool {
        let hash =
            RequestKey::of(&[end.caller.key.as_str().as_bytes(), end.reason.as_str().as_bytes()]);
        let date = self.state.wall;
        self.job_mut(&end.name).is_none_or(|job| job.note_rerun_request(hash.short(), date))
    }

    fn finish_run(&mut self, name: &LockName, finish: &Finish) -> RuleResult<bool> {
        let Finish { caller, session, request, end, detail } = finish.clone();
        self.check_session(&session)?;
        let key = request_key(&caller.key, Some(session.id), [name].into_iter(), &request).short();
        let run =
            self.job(name).and_then(|job| job.runs.iter().find(|run| run.request == Some(key)));
        match (run.map(|run| run.end), end) {
            (Some(None), _) => {}
            (Some(Some((outcome, _))), _) => {
                return Ok(Some(outcome) == end.map(RunResult::Reported));
            }
            (None, Some(_)) => return Ok(false),
            (None, None) => {
                let cancel = Cancel {
                    caller,
                    names: vec![name.clone()],
                    session: Some(session),
                    request,
                    attributes: Default::default(),
                };
                return self.cancel(&cancel).map(|_| true);
            }
        }
        let id = self.active_ticket(name).expect("a run without an end is active");
        let detail = detail.as_ref().map(Note::as_str);
        self.record_outcome(id, name, end.map(RunResult::Reported), detail);
        if let Some((note, end)) = self.ticket_mut(id).note.as_mut().zip(end) {
            marks::mark_end(note, end, detail);
        }
        let ended = if end.is_some() { Ended::Released } else { Ended::Cancelled };
        self.end_and_grant_next(id, ended, Attribution::default());
        Ok(true)
    }

    /// Stores the end of the active run in the job, and in the grant for its change and history. `None`: it has not begun.
    fn record_outcome(
        &mut self,
        id: TicketId,
        name: &LockName,
        outcome: Option<RunResult>,
        detail: Option<&str>,
    ) {
        let (date, ticket) = (self.state.wall, self.ticket(id));
        let (held, token) = (ticket.held_for(self.state.now), ticket.parts.as_slice()[0].token);
        let job = self.job_mut(name).expect("an active run has a job");
        job.last_token = token;
        match outcome {
            Some(outcome) => job.end(outcome, detail, date, held),
            None => job.undo(),
        }
        self.update_attributes(id, &Attributes::default(), |stored| match outcome {
            Some(RunResult::Reported(end)) => stored.outcome = Some(end),
            Some(RunResult::Broken | RunResult::Lost) => stored.outcome = Some(RunEnd::Stopped),
            None => stored.has_not_begun = true,
        });
    }

    fn rerun_job(
        &mut self,
        name: &LockName,
        token: Token,
        operator: &OperatorAction,
    ) -> RuleResult<bool> {
        let Some(job) = self.job(name) else { return refuse(Refusal::NotFound { what: "job" }) };
        if job.runs.first().is_some_and(|run| run.token != token) {
            return Ok(false);
        }
        self.refuse_while_running(name)?;
        self.open_lock(name, Attribution::of(operator));
        self.grant_waiters([name.clone()]);
        Ok(true)
    }

    fn remove_job(&mut self, name: &LockName, operator: &OperatorAction) -> RuleResult<bool> {
        self.refuse_while_running(name)?;
        let Some(job) = self.extensions.jobs.remove(name) else { return Ok(false) };
        if self.has_delay_of(name, &job) {
            self.end_delay(name, Attribution::of(operator));
            self.grant_waiters([name.clone()]);
        }
        self.clean_up_after_job(name);
        Ok(true)
    }

    fn forget_job(&mut self, name: &LockName) -> bool {
        let is_abandoned = self.job(name).is_some_and(|job| job.is_abandoned(self.state.wall));
        if is_abandoned {
            self.extensions.jobs.remove(name);
            self.clean_up_after_job(name);
        }
        is_abandoned
    }

    fn clean_up_after_job(&mut self, name: &LockName) {
        if self.extensions.jobs.is_empty() {
            self.extensions.periods_end = Time::ZERO;
        }
        // The lock of a job leaves the list of idle locks.
        if let Some(lock) = self.state.locks.get_mut(name)
            && lock.idle_since().is_some()
            && lock.mark_idle(self.state.now)
        {
            self.state.idle.push_back((self.state.now, name.clone()));
        }
    }

    fn refuse_while_running(&self, name: &LockName) -> RuleResult<()> {
        self.active_ticket(name).map_or(Ok(()), |_| refuse(Refusal::Held(self.held_by(name))))
    }

    /// Whether only the `at_least` of a run keeps the lock unavailable. That applies to plain requests, and not to starts.
    fn has_delay_of(&self, name: &LockName, job: &Job) -> bool {
        self.delaying_grant(name).is_some_and(|(past, _)| past.token == job.last_token)
    }

    /// The last grant of a lock that has no holder but a delay, and the end of that delay.
    fn delaying_grant(&self, name: &LockName) -> Option<(&PastGrant, Time)> {
        let lock = self
            .state
            .locks
            .get(name)
            .filter(|lock| !lock.is_held() && lock.opens_at() > self.state.now)?;
        Some((lock.history().next_back()?, lock.opens_at()))
    }

    fn has_room_for(&self, name: &LockName, max: usize) -> bool {
        self.extensions.jobs.len() + self.index.other_jobs < max || self.job(name).is_some()
    }

    fn active_ticket(&self, name: &LockName) -> Option<TicketId> {
        Some(self.job(name)?.active.as_ref()?.ticket)
    }

    fn store_job(&mut self, name: &LockName, job: Job) {
        self.extensions.jobs.insert(name.clone(), Arc::new(job));
        self.index.job_locks.insert(name.clone());
    }

    fn take_job(&mut self, name: &LockName) -> Option<Job> {
        self.extensions.jobs.remove(name).map(Arc::unwrap_or_clone)
    }

    fn job_mut(&mut self, name: &LockName) -> Option<&mut Job> {
        self.extensions.jobs.get_mut(name).map(Arc::make_mut)
    }
}
