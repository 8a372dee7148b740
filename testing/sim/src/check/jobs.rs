//! Checks the runs of jobs against `docs/reference/jobs.md`: when they may begin, when they must, and what is recorded of them.
//!
//! A run counts once its client has begun the work. That runs do not overlap is G1 for the lock of the job.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tenure::api::{JobOutcome, JobView};
use tenure_core::job::RunKind;
use tenure_core::{Action, Granted, SessionId, WallTime};

use super::violation::{Finding, Violation, violated};
use crate::engine::record::LockRecord;
use crate::world::Clock;

/// The interval of a job, and the time between two times of a calendar.
pub(crate) const JOB_PERIOD: Duration = Duration::from_secs(6);
/// The same in microseconds.
const PERIOD: u64 = JOB_PERIOD.as_secs() * 1_000_000;
/// How much shorter a period may seem, in microseconds: dates have milliseconds, and clocks differ by one percent.
const PERIOD_ERROR_MAX: u64 = PERIOD / 100 + 2_000;
/// The runs that a job lists.
const RUNS_LISTED: usize = 16;
/// The name of these checks in a violation.
pub(super) const JOBS: &str = "jobs";

/// What a client has asked for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct JobRequest {
    pub(crate) job: &'static str,
    pub(crate) has_calendar: bool,
    pub(crate) retries: u32,
    pub(crate) is_rerun: bool,
    /// Whether a server has told it to start.
    pub(crate) is_scheduler: bool,
    /// When it called the library, in true time.
    pub(crate) sent_at: u64,
}

/// All jobs.
#[derive(Debug)]
pub(crate) struct Jobs {
    /// The clocks of the servers, which are also their dates.
    clocks: Vec<Clock>,
    /// How old the view of a job may be, in microseconds.
    reads_behind: u64,
    by_name: BTreeMap<String, JobHistory>,
    /// The sessions whose starts have requested a place in the queue.
    queued: BTreeSet<SessionId>,
}

#[derive(Debug, Default)]
struct JobHistory {
    /// All grants of its lock, by token.
    grants: BTreeMap<u64, JobGrant>,
    /// When its lock became free; `u64::MAX` while it is not.
    busy_until: u64,
    /// Reruns that an operator has allowed.
    reruns_allowed: u32,
    /// Those of them that have begun.
    reruns_used: u32,
}

#[derive(Debug, Default)]
struct JobGrant {
    /// When its run was committed, at the latest. The grant of a place comes before that.
    committed_at: u64,
    is_broken: bool,
    /// What a server has said about its run. `None` for a plain lock, a place in the queue, or a lost answer.
    kind: Option<RunKind>,
    scheduled_at: Option<WallTime>,
    run: Option<Run>,
}

#[derive(Debug)]
struct Run {
    request: JobRequest,
    began_at: u64,
    /// The outcome that its client has passed to the library.
    reported: Option<JobOutcome>,
    /// When the library confirmed that it is recorded.
    confirmed_at: Option<u64>,
}

impl Jobs {
    pub(super) fn new(clocks: Vec<Clock>, reads_behind: u64) -> Self {
        Jobs { clocks, reads_behind, by_name: BTreeMap::new(), queued: BTreeSet::new() }
    }

    pub(super) fn committed(&mut self, name: &str, record: &LockRecord, now: u64) {
        let job = self.job(name);
        if !record.is_free() {
            job.busy_until = u64::MAX;
        } else if job.busy_until == u64::MAX || !record.changes.is_empty() {
            job.busy_until = now;
        }
        for change in &record.changes {
            let Some(token) = change.token else { continue };
            let new = JobGrant { committed_at: now, ..JobGrant::default() };
            job.grants.entry(token.get()).or_insert(new).is_broken |=
                change.action == Action::Broken;
        }
    }

    /// A start requests its place in the queue.
    pub(crate) fn place_requested(&mut self, session: Option<SessionId>) -> Finding {
        self.queued.extend(session);
        Ok(())
    }

    /// A server has answered a start with a run.
    pub(crate) fn granted(
        &mut self,
        granted: &Granted,
        run: &tenure_core::job::Run,
        now: u64,
    ) -> Finding {
        let had_place = granted.session.is_some_and(|it| self.queued.contains(&it));
        let grant = self.grant(granted.locks[0].name.as_str(), run.token.get())?;
        if had_place && grant.kind.is_none() {
            grant.committed_at = now;
        }
        (grant.kind, grant.scheduled_at) = (Some(run.kind), run.scheduled_at);
        Ok(())
    }

    /// An operator is about to allow a rerun, or to break any holder, which allows one, too.
    pub(crate) fn rerun_allowed(&mut self, name: &str) -> Finding {
        self.job(name).reruns_allowed += 1;
        Ok(())
    }

    /// A client begins the work of a run.
    pub(crate) fn began(&mut self, request: JobRequest, token: u64, now: u64) -> Finding {
        let grant = self.grant(request.job, token)?;
        let run = Run { request, began_at: now, reported: None, confirmed_at: None };
        if grant.run.replace(run).is_some() {
            return violated(JOBS, format!("the run {token} of `{}` began twice", request.job));
        }
        match grant.kind {
            None => violated(JOBS, format!("{request:?} runs as {token}, which no server started")),
            Some(RunKind::Scheduled) => self.has_own_period(request, token),
            Some(RunKind::Retry) => self.job(request.job).may_retry(request, token),
            Some(RunKind::Rerun) => self.job(request.job).use_rerun(request, token),
        }
    }

    /// A start has not run. The job must have been running, held or done at some time of the call.
    pub(crate) fn skipped(&mut self, request: JobRequest, now: u64) -> Finding {
        let busy_until = self.job(request.job).busy_until;
        // The server that has called a scheduler may be ahead of the one that decides.
        let (from, to) = (self.earliest_date(request.sent_at), self.latest_date(now));
        let may_be_early = (from / PERIOD + 1) * PERIOD - PERIOD / 10 <= to;
        if busy_until >= request.sent_at || request.is_scheduler && may_be_early {
            return Ok(());
        }
        let idle = self.earliest_date(request.sent_at).saturating_sub(self.latest_date(busy_until));
        if idle <= PERIOD + PERIOD_ERROR_MAX && !self.job(request.job).grants.is_empty() {
            return Ok(());
        }
        violated(JOBS, format!("{request:?} is skipped, although the job is due and free"))
    }

    /// The work of a run has ended, and the library is about to report that.
    pub(crate) fn ended(&mut self, name: &str, token: u64, outcome: JobOutcome) -> Finding {
        self.run(name, token).reported = Some(outcome);
        Ok(())
    }

    /// The library has confirmed that the outcome of a run is recorded.
    pub(crate) fn confirmed(&mut self, name: &str, token: u64, now: u64) -> Finding {
        self.run(name, token).confirmed_at = Some(now);
        Ok(())
    }

    /// A client has read a job, with a call that began at `sent_at`.
    pub(crate) fn read(&mut self, view: &JobView, sent_at: u64) -> Finding {
        let sent_at = sent_at.saturating_sub(self.reads_behind);
        for listed in &view.runs {
            let (name, token, outcome) = (&view.name, listed.token.get(), listed.outcome);
            let grant = self.grant(name, token)?;
            if !grant.may_have(outcome, sent_at) {
                let what =
                    format!("the run {token} of `{name}` is listed as {outcome:?}: {grant:?}");
                return violated(JOBS, what);
            }
        }
        let oldest = view.runs.get(RUNS_LISTED - 2).map_or(0, |run| run.token.get());
        for (token, grant) in self.job(&view.name).grants.range(oldest..) {
            let has_begun = grant.run.as_ref().is_some_and(|run| run.began_at < sent_at);
            let is_listed = view.runs.iter().any(|run| run.token.get() == *token);
            if has_begun && !is_listed {
                return violated(JOBS, format!("the run {token} is missing in {view:?}"));
            }
        }
        Ok(())
    }

    /// Checks a scheduled run against the others. They may have begun in another order than that of their tokens.
    fn has_own_period(&self, request: JobRequest, token: u64) -> Finding {
        let grants = &self.by_name[request.job].grants;
        if request.has_calendar && !self.is_in_its_period(&grants[&token], request) {
            return violated(JOBS, format!("a run is outside its period: {:?}", grants[&token]));
        }
        let is_scheduled = |grant: &JobGrant| grant.kind == Some(RunKind::Scheduled);
        for (other, _) in grants.iter().filter(|(other, it)| **other != token && is_scheduled(it)) {
            let (first, second) = (&grants[other.min(&token)], &grants[other.max(&token)]);
            let (Some(run), Some(_)) = (&first.run, &second.run) else { continue };
            let is_same_period = match request.has_calendar {
                true => first.scheduled_at == second.scheduled_at,
                false => {
                    let due = self.earliest_date(run.request.sent_at) + PERIOD / 10 * 9;
                    self.latest_date(second.committed_at) + PERIOD_ERROR_MAX < due
                }
            };
            if is_same_period {
                return violated(JOBS, format!("two runs in one period: {first:?}, {second:?}"));
            }
        }
        Ok(())
    }

    /// Whether the run belongs to a time of the calendar, in whose period some server was during the start.
    /// That of a scheduler is never early.
    fn is_in_its_period(&self, grant: &JobGrant, request: JobRequest) -> bool {
        let Some(scheduled_at) = grant.scheduled_at.map(|at| at.0 * 1_000) else { return false };
        let begins = scheduled_at - PERIOD / 10;
        let due_at = if request.is_scheduler { scheduled_at } else { begins };
        scheduled_at.is_multiple_of(PERIOD)
            && due_at <= self.latest_date(grant.committed_at)
            && self.earliest_date(request.sent_at) < begins + PERIOD
    }

    fn earliest_date(&self, at: u64) -> u64 {
        self.clocks.iter().map(|clock| clock.shows(at)).min().expect("there is a server")
    }

    fn latest_date(&self, at: u64) -> u64 {
        self.clocks.iter().map(|clock| clock.shows(at)).max().expect("there is a server")
    }

    fn job(&mut self, name: &str) -> &mut JobHistory {
        self.by_name.entry(name.to_owned()).or_default()
    }

    fn grant(&mut self, name: &str, token: u64) -> Result<&mut JobGrant, Violation> {
        self.job(name).grants.get_mut(&token).ok_or_else(|| Violation {
            guarantee: "G10",
            what: format!("the run {token} of `{name}` was never committed"),
        })
    }

    fn run(&mut self, name: &str, token: u64) -> &mut Run {
        let grant = self.job(name).grants.entry(token).or_default();
        grant.run.as_mut().expect("a run ends after it has begun")
    }
}

impl JobHistory {
    /// Only the grants directly before count: another one may have been a run that no client has learned of.
    fn may_retry(&self, request: JobRequest, token: u64) -> Finding {
        let mut earlier = self.grants.range(..token).rev().map(|(_, grant)| grant).peekable();
        let may_have_failed = earlier.peek().is_some_and(|last| {
            last.run.as_ref().is_none_or(|run| {
                let has_finished =
                    run.confirmed_at.is_some() && run.reported == Some(JobOutcome::Finished);
                !has_finished && !last.is_broken && last.kind != Some(RunKind::Rerun)
            })
        });
        let retries =
            earlier.take_while(|grant| grant.run.is_some() && grant.kind == Some(RunKind::Retry));
        if may_have_failed && retries.count() < request.retries as usize {
            return Ok(());
        }
        violated(JOBS, format!("{request:?} runs as the retry {token}, which is not due"))
    }

    fn use_rerun(&mut self, request: JobRequest, token: u64) -> Finding {
        if request.is_rerun {
            return Ok(());
        }
        self.reruns_used += 1;
        if self.reruns_used > self.reruns_allowed {
            return violated(JOBS, format!("{request:?} runs as the rerun {token} unasked"));
        }
        Ok(())
    }
}

impl JobGrant {
    /// Whether a read that began at `sent_at` may show this outcome.
    fn may_have(&self, outcome: JobOutcome, sent_at: u64) -> bool {
        let run = self.run.as_ref();
        let is_confirmed = run.and_then(|run| run.confirmed_at).is_some_and(|at| at < sent_at);
        match outcome {
            _ if run.and_then(|run| run.reported) == Some(outcome) => true,
            _ if is_confirmed => false,
            JobOutcome::Running | JobOutcome::Lost => true,
            JobOutcome::Stopped => self.is_broken,
            _ => false,
        }
    }
}
