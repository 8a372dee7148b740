//! Runs of a job that are a lock with a delay: a plain acquire with the purpose of a job, whose `at_least` keeps the next run
//! away. A client sends that in place of a [`Start`] if it gets no session for the run, or if the lock is not exclusive.

use std::time::Duration;

use crate::answer::{Answer, Ended, HeldBy, Refusal};
use crate::attributes::Attributes;
use crate::command::Acquire;
use crate::job::rule::Attempt;
use crate::job::{Job, Period, Run, RunKind, RunResult, Schedule, Start, StartAnswer, UsedPeriod};
use crate::limits;
use crate::machine::state::lock::PastGrant;
use crate::machine::state::ticket::Ticket;
use crate::marks;
use crate::purpose::{Purpose, RunEnd};
use crate::stored::format::FormatVersion;
use crate::time::Time;

/// With this many jobs, such an acquire of a new name is only a lock with a delay.
pub(crate) const JOBS_MAX: usize = limits::JOBS_MAX / 2;

/// A client that cancels within this time has not received its grant.
const UNDELIVERED_MAX: Duration = Duration::from_secs(15);

/// The start that an acquire of one exclusive lock stands for.
pub(crate) fn start_of(request: &Acquire, format: FormatVersion) -> Option<Start> {
    let is_start = format >= FormatVersion::JOBS
        && request.attributes.purpose == Some(Purpose::Job)
        && !request.at_least.is_zero()
        && request.wait.is_zero()
        && request.lock_delay.is_zero();
    is_start.then(|| Start::new(Schedule::Every(interval_of(request.at_least)), None))
}

/// Whether such a start replaces the schedule. Its client cannot send a calendar, so its interval does not contradict one.
pub(crate) fn declares_schedule(job: &Job) -> bool {
    matches!(job.declared.schedule, Schedule::Every(_))
}

/// The answer that the client expects: a grant, or a lock that is held until the job is due.
pub(crate) fn answer_as_acquire(answer: StartAnswer, held_by: impl FnOnce() -> HeldBy) -> Answer {
    let skipped = match answer.result {
        Ok((grant, _)) => return Answer::Granted(Box::new(grant)),
        Err(skipped) => skipped,
    };
    let mut held = held_by();
    if held.holders.is_empty() && !skipped.due_in.is_zero() {
        (held.opens_in, held.retry_after) = (skipped.due_in, skipped.due_in);
    }
    Answer::Refused(Box::new(Refusal::Held(held)))
}

/// Whether such a client has reported that its run has finished. It does that by a release.
pub(crate) fn has_finished(ticket: &Ticket, ended: Ended) -> bool {
    is_run(ticket) && ended == Ended::Released
}

/// Whether such a client is taken to have cancelled before it received its grant. That guess serves only the replay of
/// commands below format version 9: a client may also release by its request id.
pub(crate) fn has_not_begun(
    ticket: &Ticket,
    stored: Option<&Attributes>,
    ended: Ended,
    now: Time,
) -> bool {
    is_run(ticket)
        && ended == Ended::Cancelled
        && ticket.held_for(now) < UNDELIVERED_MAX
        && stored.is_none_or(|stored| !stored.counts_if_cancelled)
}

/// Turns the delay of a run that the job does not know, such as one from before the format was raised, into a period.
pub(crate) fn adopt_delay(job: &mut Job, past: &PastGrant, opens_at: Time) {
    if past.token > job.last_token && marks::purpose(&past.owner) == Some(Purpose::Job) {
        job.use_period(period_of(past, opens_at));
        job.last_token = past.token;
    }
}

/// The job that such a run stands for. `None` if it left no delay, which alone shows its interval.
pub(crate) fn job_of(past: &PastGrant, opens_at: Time) -> Option<Job> {
    let used = (opens_at > past.at).then(|| period_of(past, opens_at))?;
    let start = Start::new(Schedule::Every(used.period.length()), None);
    let mut job = Job::new(&Attempt::new(&start, used.date, used.time)?);
    adopt_delay(&mut job, past, opens_at);
    Some(job)
}

/// Lists such a run, unless the job has a later outcome.
pub(crate) fn adopt_outcome(job: &mut Job, past: &PastGrant, end: RunEnd) {
    if job.last_ended_run().is_some() {
        return;
    }
    job.runs.push(Run {
        token: past.token,
        request: None,
        kind: RunKind::Scheduled,
        host: None,
        scheduled_at: None,
        started_at: past.wall.before(past.held),
        due_since: None,
        end: Some((RunResult::Reported(end), past.held)),
        detail: None,
    });
    job.last_success = (end == RunEnd::Finished).then_some(past.wall);
}

fn period_of(past: &PastGrant, opens_at: Time) -> UsedPeriod {
    let date = past.wall.before(past.held);
    let period = Period::of_interval(date, interval_of(past.held + opens_at.since(past.at)));
    let time = Time::ZERO + past.at.since(Time::ZERO).saturating_sub(past.held);
    UsedPeriod { period, date, time }
}

fn is_run(ticket: &Ticket) -> bool {
    ticket.cold.as_ref().is_some_and(|cold| !cold.at_least.is_zero())
}

/// The reverse of [`due_after`](crate::job::due_after), to the nearest millisecond.
fn interval_of(at_least: Duration) -> Duration {
    Duration::from_millis(u64::try_from((at_least.as_micros() + 450) / 900).unwrap_or(u64::MAX))
}
