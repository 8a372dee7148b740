//! Jobs as readers see them.

use std::cell::LazyCell;

use tenure_api::{
    JobConflict, JobOutcome, JobRun, JobSkip, JobStateName, JobView, RunKindName, Seconds,
    SkipName, Timestamp,
};
use tenure_core::job::{Job, JobState, Run, RunKind, RunResult, Schedule, SkipReason};
use tenure_core::{LockName, Note, RunEnd, WallTime};

use super::calendar::Calendar;

/// What monitoring needs of a job. It takes no calendar to compute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobStatus {
    /// The job.
    pub name: LockName,
    /// Its state.
    pub state: JobStateName,
    /// The end of its last run that finished.
    pub last_success: Option<WallTime>,
    /// The machine of its latest run.
    pub host: Option<Note>,
}

pub(crate) fn status(name: LockName, job: &Job, now: WallTime) -> JobStatus {
    let host = job.runs.first().and_then(|run| run.host.clone());
    JobStatus { name, state: state_name(job, now), last_success: job.last_success, host }
}

pub(crate) fn job_view(name: &LockName, job: &Job, now: WallTime) -> JobView {
    let count_missed = missed_counter(&job.declared.schedule);
    let mut view = JobView::default();
    view.name = name.to_string();
    view.state = state_name(job, now);
    (view.every, view.schedule, view.time_zone) = schedule_fields(&job.declared.schedule);
    view.runs = job.runs.iter().map(|run| run_view(run, now, &count_missed)).collect();
    view.last_success = job.last_success.map(Timestamp);
    view.missed = count_missed(job.done_period().ends, now);
    view.skipped = job.skipped;
    view.last_skip = job.last_skip.as_ref().map(|skip| {
        let mut view = JobSkip::default();
        (view.at, view.host, view.reason) =
            (Timestamp(skip.at), text(&skip.host), skip_name(skip.reason));
        view
    });
    view.due_at = Timestamp(job.done_period().next_at);
    view.due_in = Seconds(job.due_from().since(now));
    view.rerun_allowed = job.is_rerun_allowed();
    view.conflict = job.conflict(now).map(|other| {
        let mut view = JobConflict::default();
        (view.every, view.schedule, view.time_zone) = schedule_fields(&other.schedule);
        view.host = text(&other.host);
        view
    });
    view
}

pub(crate) fn state_name(job: &Job, now: WallTime) -> JobStateName {
    match job.state(now) {
        JobState::Ok => JobStateName::Ok,
        JobState::Running => JobStateName::Running,
        JobState::Failed => JobStateName::Failed,
        // The server is about to forget it.
        JobState::Overdue if job.is_abandoned(now) => {
            job.failure().map_or(JobStateName::Ok, |_| JobStateName::Failed)
        }
        JobState::Overdue => JobStateName::Overdue,
        JobState::Hung => JobStateName::Hung,
    }
}

pub(super) fn kind_name(kind: RunKind) -> RunKindName {
    match kind {
        RunKind::Scheduled => RunKindName::Scheduled,
        RunKind::Rerun => RunKindName::Rerun,
        RunKind::Retry => RunKindName::Retry,
    }
}

pub(super) fn skip_name(reason: SkipReason) -> SkipName {
    match reason {
        SkipReason::Done => SkipName::Done,
        SkipReason::Running => SkipName::Running,
        SkipReason::Held => SkipName::Held,
    }
}

/// The periods without a run directly before this one.
pub(crate) fn missed_before(run: &Run, schedule: &Schedule) -> u64 {
    run.due_since.map_or(0, |since| missed_counter(schedule)(since, run.started_at))
}

/// Counts the whole periods between two dates. Most jobs miss none, and need no calendar.
fn missed_counter(schedule: &Schedule) -> impl Fn(WallTime, WallTime) -> u64 {
    let calendar = LazyCell::new(move || match schedule {
        Schedule::Calendar { expression, time_zone } => {
            Calendar::new(expression.as_str(), time_zone.as_str()).ok()
        }
        Schedule::Every(_) => None,
    });
    move |from, to| match schedule {
        _ if to <= from => 0,
        Schedule::Every(every) => {
            (to.0 - from.0).checked_div(every.as_millis() as u64).unwrap_or(0)
        }
        Schedule::Calendar { .. } => calendar.as_ref().map_or(0, |it| it.count_periods(from, to)),
    }
}

fn run_view(run: &Run, now: WallTime, count_missed: &impl Fn(WallTime, WallTime) -> u64) -> JobRun {
    let (outcome, duration) = run.end.unzip();
    let mut view = JobRun::default();
    view.token = run.token;
    view.kind = kind_name(run.kind);
    view.host = text(&run.host);
    view.scheduled_at = run.scheduled_at.map(Timestamp);
    view.started_at = Timestamp(run.started_at);
    view.duration = Seconds(duration.unwrap_or(now.since(run.started_at)));
    (view.outcome, view.exit_status) = match outcome {
        None => (JobOutcome::Running, None),
        Some(RunResult::Reported(RunEnd::Finished)) => (JobOutcome::Finished, None),
        Some(RunResult::Reported(RunEnd::Failed(exit_status))) => (JobOutcome::Failed, exit_status),
        Some(RunResult::Reported(RunEnd::Stopped) | RunResult::Broken) => {
            (JobOutcome::Stopped, None)
        }
        Some(RunResult::Lost) => (JobOutcome::Lost, None),
    };
    view.detail = text(&run.detail);
    view.missed_before = run.due_since.map_or(0, |since| count_missed(since, run.started_at));
    view
}

fn schedule_fields(schedule: &Schedule) -> (Option<Seconds>, Option<String>, Option<String>) {
    match schedule {
        Schedule::Every(every) => (Some(Seconds(*every)), None, None),
        Schedule::Calendar { expression, time_zone } => {
            (None, Some(expression.to_string()), Some(time_zone.to_string()))
        }
    }
}

fn text(note: &Option<Note>) -> Option<String> {
    note.as_ref().map(Note::to_string)
}
