//! Scheduled jobs: what is stored of them, their commands and their answers. These are the only rules that decide by the
//! date. They contain no calendar: a start brings its [`Period`]. All types are encoded by position.

pub(crate) mod delay_run;
pub(crate) mod past_runs;
mod period;
mod polling;
pub(crate) mod rule;
mod scheduler;
mod waiting;

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::answer::{Granted, Holder, OperatorAction};
use crate::caller::Caller;
use crate::id::{SessionHandle, SessionId, TicketId, Token};
pub use crate::purpose::Place;
use crate::purpose::RunEnd;
use crate::sections::sections;
use crate::text::{LockName, Note, RequestId};
use crate::time::WallTime;
pub(crate) use period::{CLOCK_SKEW_MAX, UsedPeriod};
pub use period::{Period, due_after};

/// A job with its name. Readers share it with the state, so a list copies no runs.
pub type NamedJob = (LockName, Arc<Job>);

/// When a job runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Schedule {
    /// At this interval; see [`due_after`].
    Every(Duration),
    /// Once in each period of a calendar.
    Calendar {
        /// A cron expression.
        expression: Note,
        /// The name of its time zone.
        time_zone: Note,
    },
}

/// The stored state of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// The schedule of the latest start.
    pub declared: Declaration,
    /// The schedule before it.
    replaced: Option<Declaration>,
    /// Whether starts have alternated between the two.
    has_conflict: bool,
    progress: JobProgress,
    /// Newest first.
    pub runs: Vec<Run>,
    pub(crate) active: Option<Box<ActiveRun>>,
    /// The end of the last run that finished.
    pub last_success: Option<WallTime>,
    /// Number of skipped starts.
    pub skipped: u64,
    /// The last of them.
    pub last_skip: Option<Skip>,
    /// The session whose client polls, and until when it is expected.
    pub(crate) waiter: Option<(SessionId, WallTime)>,
    /// The last ended grant that this job accounts for.
    pub(crate) last_token: Token,
    settings: JobSettings,
}

sections! {
    /// What the latest start has set besides the schedule.
    struct JobSettings {
        1 => overdue_after: Option<Duration>,
        /// Whether only clients that send no [`Start`] have used the job.
        2 => is_implicit: bool,
    }
}

/// The schedule that a start has sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declaration {
    /// The schedule.
    pub schedule: Schedule,
    /// The machine.
    pub host: Option<Note>,
    /// A machine that still has this schedule starts again before then.
    expires: WallTime,
}

/// What decides whether a job is due.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct JobProgress {
    /// The periods of the last two scheduled runs, latest first. The earlier one matters when a wrong clock is corrected.
    used: [Option<UsedPeriod>; 2],
    /// The period after which the next run is expected.
    done: Period,
    retries: u32,
    is_rerun_allowed: bool,
    /// Hash and date of the last request for a rerun that had no token.
    rerun_request: Option<(u64, WallTime)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ActiveRun {
    pub(crate) ticket: TicketId,
    hung_at: Option<WallTime>,
    /// Restored if the run does not begin.
    before: JobProgress,
}

/// One run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// The token of its grant.
    pub token: Token,
    /// Hash of the request id of its start.
    pub(crate) request: Option<u64>,
    /// Why it ran.
    pub kind: RunKind,
    /// Its machine.
    pub host: Option<Note>,
    /// The time in the calendar to which it belongs.
    pub scheduled_at: Option<WallTime>,
    /// When it began.
    pub started_at: WallTime,
    /// Since when the job had been due, if that was before the period of this run.
    pub due_since: Option<WallTime>,
    /// How it ended, and after how long; `None` while it is in progress.
    pub end: Option<(RunResult, Duration)>,
    /// The error, or why it was stopped.
    pub detail: Option<Note>,
}

/// Why a job runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunKind {
    /// It is due.
    Scheduled,
    /// A client or an operator has requested it.
    Rerun,
    /// The run before it did not finish.
    Retry,
}

/// How a run ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunResult {
    /// As its client has reported.
    Reported(RunEnd),
    /// An operator ended its grant.
    Broken,
    /// Its grant ended without a report.
    Lost,
}

impl RunResult {
    const SUCCESS: Self = RunResult::Reported(RunEnd::Finished);
}

/// A start that did not run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skip {
    /// When.
    pub at: WallTime,
    /// Its machine.
    pub host: Option<Note>,
    /// Why.
    pub reason: SkipReason,
    request: Option<u64>,
}

/// Why a start does not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SkipReason {
    /// The period has had its run.
    Done,
    /// A run is in progress.
    Running,
    /// A client that is not a run has the lock.
    Held,
}

/// The state of a job, from good to bad.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum JobState {
    /// None of the others.
    Ok,
    /// A run is in progress, and the one before it succeeded.
    Running,
    /// The last run that has ended did not succeed.
    Failed,
    /// The next run is late.
    Overdue,
    /// The run in progress takes too long.
    Hung,
}

impl Job {
    /// Its state at a date.
    pub fn state(&self, now: WallTime) -> JobState {
        match &self.active {
            Some(active) if active.hung_at.is_some_and(|at| at <= now) => JobState::Hung,
            None if self.is_overdue(now) => JobState::Overdue,
            _ if self.failure().is_some() => JobState::Failed,
            Some(_) => JobState::Running,
            None => JobState::Ok,
        }
    }

    /// Whether a client that knows no jobs has used the name once, as for one mail, and no second run has come in time.
    pub fn is_abandoned(&self, now: WallTime) -> bool {
        self.settings.is_implicit
            && self.progress.used[1].is_none()
            && self.due_from() <= now
            && self.state(now) == JobState::Overdue
    }

    /// The last run that has ended.
    pub fn last_ended_run(&self) -> Option<&Run> {
        self.runs.iter().find(|run| run.end.is_some())
    }

    /// The period after which the next scheduled run is expected.
    pub fn done_period(&self) -> &Period {
        &self.progress.done
    }

    /// The date from which a start runs.
    pub fn due_from(&self) -> WallTime {
        if self.is_rerun_allowed() { WallTime::default() } else { self.progress.done.ends }
    }

    /// Whether an operator has allowed a rerun that has not begun.
    pub fn is_rerun_allowed(&self) -> bool {
        self.progress.is_rerun_allowed
    }

    /// The other schedule, while machines disagree.
    pub fn conflict(&self, now: WallTime) -> Option<&Declaration> {
        self.replaced.as_ref().filter(|other| self.has_conflict && now < other.expires)
    }

    pub(crate) fn set_implicit(&mut self, is_implicit: bool) {
        self.settings.is_implicit = is_implicit;
    }

    /// The last run that has ended, if it did not succeed.
    pub fn failure(&self) -> Option<&Run> {
        self.last_ended_run().filter(|run| !matches!(run.end, Some((RunResult::SUCCESS, _))))
    }

    fn is_overdue(&self, now: WallTime) -> bool {
        let done = &self.progress.done;
        let overdue_at =
            self.settings.overdue_after.map_or(done.overdue_at(), |late| done.next_at.after(late));
        let is_made_up = |run: &Run| {
            run.kind == RunKind::Rerun
                && (done.ends..=now).contains(&run.started_at)
                && now.since(run.started_at) < done.length()
        };
        // After a run under a date far ahead, nothing else would report a job that is not started any more.
        let is_far_ahead = done.begins.since(now) > done.length() + CLOCK_SKEW_MAX;
        !done.length().is_zero()
            && (overdue_at <= now || is_far_ahead)
            && !self.runs.first().is_some_and(is_made_up)
    }
}

/// Makes an acquire the start of a job, as its [`start`](crate::Acquire::start).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Start {
    /// The schedule as this client has it.
    pub schedule: Schedule,
    /// The current period of a calendar.
    pub period: Option<Period>,
    /// The machine.
    pub host: Option<Note>,
    /// Most retries in one period.
    pub retries: u32,
    /// When the run counts as hung; `None`: after the length of its period.
    pub hung_after: Option<Duration>,
    /// Whether to run even if the job is not due.
    pub is_rerun: bool,
    /// [`Wait::until`] of the previous answer.
    pub waits_until: Option<WallTime>,
    /// Each start has them from format version 9 on, in a section of their own. One without them gets the earlier rules.
    #[serde(skip)]
    pub terms: Option<StartTerms>,
}

/// How a start waits, and how late it may be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartTerms {
    /// The [`Place::group`] with which it waits in the queue; `None`: its client polls.
    pub group: Option<u64>,
    /// Longest wait in the queue; `None`: until the end of the period.
    pub wait: Option<Duration>,
    /// How late the next run may begin; `None`: half a period, and an hour at most.
    pub overdue_after: Option<Duration>,
    /// Whether its client asks for [`Job::next_start`]. It does not run early, and does not wait for a run to fail.
    pub is_scheduler: bool,
}

impl Start {
    /// A start without options.
    pub fn new(schedule: Schedule, period: Option<Period>) -> Self {
        Start {
            schedule,
            period,
            host: None,
            retries: 0,
            hung_after: None,
            is_rerun: false,
            waits_until: None,
            terms: None,
        }
    }
}

/// The answer to a start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartAnswer {
    /// The grant and its run, or why there is none.
    pub result: Result<(Granted, Run), Skipped>,
    /// What the client must show.
    pub warning: Option<Warning>,
}

/// Why a start does not run, and what its client does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Skipped {
    /// Why.
    pub reason: SkipReason,
    /// The holders of the lock.
    pub holders: Vec<Holder>,
    /// The time since the last run began.
    pub ran_ago: Option<Duration>,
    /// The time until the next run is due.
    pub due_in: Duration,
    /// Set if the client is asked to start again.
    pub wait: Option<Wait>,
    /// The last run, if the period is done and that run did not succeed.
    pub failure: Option<Run>,
}

/// A request to start again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wait {
    /// When.
    pub retry_after: Duration,
    /// The end of the period for which the client waits.
    pub until: WallTime,
    /// Its place in the queue until then; `None`: it polls.
    pub place: Option<Place>,
}

/// Something that can cost a run, or cause one too many.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Warning {
    /// Another start had this schedule.
    OtherSchedule(Declaration),
    /// The start would be due, but the last run had a longer interval.
    LongerInterval,
    /// The date is earlier than the last runs allow.
    ClockWentBack,
    /// The lock was held until the end of the period.
    PeriodMissed,
    /// The start is due, but the lock was held for as long as it may wait.
    WaitPassed,
}

/// A command about a job, other than a start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobCommand {
    /// The job.
    pub name: LockName,
    /// What to do.
    pub action: JobAction,
}

/// What a [`JobCommand`] does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobAction {
    /// Records the end of a run and releases its lock.
    Finish(Finish),
    /// Allows one more run, if the latest run has this token.
    Rerun(Token, OperatorAction),
    /// Removes the job, unless it is running.
    Remove(OperatorAction),
    /// Creates the job or changes its schedule, without a run. The first one is expected after the period of this start.
    Declare(Start, StartTerms),
    /// Records the last run from before format version 5, which only the history of the lock has.
    Adopt,
    /// Removes the job if it [is abandoned](Job::is_abandoned).
    Forget,
}

impl JobAction {
    /// Whether it creates its job if there is none.
    pub fn can_create(&self) -> bool {
        matches!(self, JobAction::Declare(..) | JobAction::Adopt)
    }
}

/// The report of a run's end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finish {
    /// The client.
    pub caller: Caller,
    /// The session of the start.
    pub session: SessionHandle,
    /// The request id of the start.
    pub request: RequestId,
    /// `None`: the run has not begun, and does not count.
    pub end: Option<RunEnd>,
    /// The error, or why the run was stopped.
    pub detail: Option<Note>,
}
