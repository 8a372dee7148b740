//! Scheduled jobs.

use serde::{Deserialize, Serialize};
use tenure_core::{Lease, LockName, Note, Owner, Prefix, Reason, RequestId, SessionHandle, Token};
use utoipa::{IntoParams, ToSchema};

use crate::code::names;
use crate::lock::{Grant, Holder};
use crate::seconds::Seconds;
use crate::wall::Timestamp;
use crate::wire;

/// `POST /v1/jobs/{name}/plan`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PlanJobRequest {
    /// The interval: a run is due when 90 % of it have passed since the last one began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every: Option<Seconds>,
    /// In place of `every`: a cron expression of five fields, or six with seconds first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// The zone of `schedule`, such as `Europe/Berlin`. If absent: that of the job, or else UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
}

/// The response to a plan: the settings and the next times for a schedule.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct JobPlan {
    /// The TTL for the session of a run.
    pub ttl: Seconds,
    /// The next three times of a `schedule`; empty with `every`.
    pub next: Vec<Timestamp>,
    /// Present if a common scheduler reads the expression in another way. The client shows or logs it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// The `hold` that the server proposes for a start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<Seconds>,
    /// The zone that applies to a `schedule`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// Whether neither the request nor the job has a zone for the `schedule`. The client then sends that of its machine
    /// as the `time_zone` of its starts. Absent if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_time_zone: bool,
}

/// `POST /v1/schedules/{name}/wait`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct WaitForJobRequest {
    /// A cron expression of five fields, or six with seconds first. Required without `every`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// In place of `schedule`: the time from the beginning of one scheduled run to the next.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every: Option<Seconds>,
    /// The zone of `schedule`. If absent: that of the job, or else `host_time_zone`, or else UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// The zone of the machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_time_zone: Option<String>,
    /// The machine. Use the value that your starts have.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub host: Option<Note>,
    /// How often a run without success is repeated within its period. Use the value that your starts have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retries: Option<u32>,
    /// The delay after which a run that has not begun makes the job overdue. Use the value that your starts have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overdue_after: Option<Seconds>,
    /// The `cursor` of the previous response. A request without it stores the schedule, and does not wait.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// Longest delay of the response; the server's setting if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<Seconds>,
}

/// The response to a wait for a job.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct JobDue {
    /// Whether the client should send a start now. That start needs `scheduler: true`, and with a `schedule` also the
    /// `time_zone` of this response.
    pub due: bool,
    /// The `after` of the next wait. If the start gets no response, the client keeps the previous one.
    pub cursor: String,
    /// The zone that applies.
    pub time_zone: String,
    /// The next three times of the schedule.
    pub next: Vec<Timestamp>,
    /// A problem that the client must show or log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// `POST /v1/jobs/{name}/start`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct StartJobRequest {
    /// The handle of the run's session. Required, here or in the header `Tenure-Session`.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub session: Option<SessionHandle>,
    /// Identifies the start and its run. Required.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub request_id: Option<RequestId>,
    /// The owner of the grant.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub owner: Option<Owner>,
    /// The interval: a run is due when 90 % of it have passed since the last one began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every: Option<Seconds>,
    /// In place of `every`: a cron expression of five fields, or six with seconds first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// The zone of `schedule`, such as `Europe/Berlin`. If absent: that of the job, or else UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// The machine. The first 64 bytes are stored.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub host: Option<Note>,
    /// The note of the grant.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub note: Option<Note>,
    /// The lease of the locks under which the job runs.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub under: Option<Lease>,
    /// How often a run without success is repeated within its period, up to 10; 0 if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retries: Option<u32>,
    /// When the run counts as hung; after the length of its period if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hung_after: Option<Seconds>,
    /// Whether to run even if the job is not due.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rerun: Option<bool>,
    /// The `continuation` of the previous response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub continuation: Option<String>,
    /// With `continuation`: longest delay of the response while the start is in the lock's queue; none if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<Seconds>,
    /// Longest wait for the lock, from the first request on; until the end of the period if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait: Option<Seconds>,
    /// How late the next run may begin before the job is overdue; half a period, and an hour at most, if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overdue_after: Option<Seconds>,
    /// The machine's offsets from UTC in seconds, now and in half a year. The server warns if a `schedule` without
    /// `time_zone` would have other times in the machine's zone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub utc_offsets: Option<[i32; 2]>,
    /// Whether the client sends this start because `/v1/schedules/{name}/wait` has returned `due`. The job then never
    /// runs before its time, and the start waits only for the lock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scheduler: Option<bool>,
}

/// The response to a start.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct JobStart {
    /// Whether the client runs the job.
    pub started: bool,
    /// If started: the lock of the job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grant: Option<Grant>,
    /// If started: why the job runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<RunKindName>,
    /// If started with a `schedule`: the time to which the run belongs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scheduled_at: Option<Timestamp>,
    /// If not started: why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<SkipName>,
    /// If not started: the reason as a sentence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// If not started: true if the job has already run in this period, and its last run did not succeed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed: Option<bool>,
    /// If not started: the holders of the lock.
    pub holders: Vec<Holder>,
    /// If not started: the time until the next run is due.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub due_in: Option<Seconds>,
    /// A problem that the client must show or log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// Start again after this time, in the same session, with a new `request_id` and with `continuation`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_after: Option<Seconds>,
    /// Present with `retry_after`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub continuation: Option<String>,
}

/// `POST /v1/jobs/{name}/finish`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct FinishJobRequest {
    /// The handle of the run's session. Required, here or in the header `Tenure-Session`.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub session: Option<SessionHandle>,
    /// The id of the start. Required.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub request_id: Option<RequestId>,
    /// `finished`, `failed`, `stopped` or `not_begun`. Required.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<JobOutcome>,
    /// The exit status of a command that failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_status: Option<u8>,
    /// The error, or why the run was stopped. The first 120 bytes are stored, as one line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

/// The response to a finish.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct JobFinish {
    /// False if the run had lost its lock before, or is unknown.
    pub recorded: bool,
}

/// `POST /v1/jobs/{name}/rerun`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RerunJobRequest {
    /// The token of the latest run that the operator has seen. Required.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub token: Option<Token>,
    /// Why the job should run again. Required.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub reason: Option<Reason>,
}

/// The response to a request for a rerun.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct JobRerun {
    /// Whether the next start runs. False if `token` is not that of the latest run.
    pub allowed: bool,
}

/// The response to `DELETE /v1/jobs/{name}`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct JobRemoval {
    /// Whether there was such a job.
    pub removed: bool,
}

/// `GET /v1/jobs`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
#[non_exhaustive]
pub struct JobsQuery {
    /// Only names with this prefix.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[param(value_type = Option<String>)]
    pub prefix: Option<Prefix>,
    /// Only jobs in these states, separated by commas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// The `next` of the previous page.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[param(value_type = Option<String>)]
    pub after: Option<LockName>,
    /// The largest number of jobs on the page, 1 to 1,000; 100 if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
}

/// A page of jobs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Jobs {
    /// In order of name.
    pub jobs: Vec<JobView>,
    /// The `after` of the next page; absent on the last one.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub next: Option<LockName>,
}

/// One job.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct JobView {
    /// Its name, and that of its lock.
    pub name: String,
    /// Its state.
    pub state: JobStateName,
    /// The interval: a run is due when 90 % of it have passed since the last one began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every: Option<Seconds>,
    /// In place of `every`: a cron expression of five fields, or six with seconds first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// The zone of `schedule`, such as `Europe/Berlin`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// The last 16 runs, newest first.
    pub runs: Vec<JobRun>,
    /// The end of the last run that finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_success: Option<Timestamp>,
    /// Periods that have ended without a run since the last scheduled one. Estimated above 100.
    pub missed: u64,
    /// The number of all starts that were skipped.
    pub skipped: u64,
    /// The last of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_skip: Option<JobSkip>,
    /// When the next scheduled run is or was expected.
    pub due_at: Timestamp,
    /// The time until a start runs; 0: now.
    pub due_in: Seconds,
    /// Whether an operator has allowed a rerun that has not begun.
    pub rerun_allowed: bool,
    /// Present if another machine sends a different schedule for this job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conflict: Option<JobConflict>,
}

/// One run of a job.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct JobRun {
    /// The token of its grant.
    #[schema(value_type = u64)]
    pub token: Token,
    /// Why it ran.
    pub kind: RunKindName,
    /// Its machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// The time of the `schedule` to which it belongs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scheduled_at: Option<Timestamp>,
    /// When it began.
    pub started_at: Timestamp,
    /// How long it ran, or has run so far.
    pub duration: Seconds,
    /// `running`, `finished`, `failed`, `stopped` or `lost`.
    pub outcome: JobOutcome,
    /// The exit status of a command that failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_status: Option<u8>,
    /// The error, or why it was stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// Periods without a run directly before this one. Estimated above 100.
    pub missed_before: u64,
}

/// A start that did not run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct JobSkip {
    /// When the start was skipped.
    pub at: Timestamp,
    /// Its machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// Why it was skipped.
    pub reason: SkipName,
}

/// The schedule of a machine that disagrees with the latest start.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct JobConflict {
    /// The interval: a run is due when 90 % of it have passed since the last one began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every: Option<Seconds>,
    /// In place of `every`: a cron expression of five fields, or six with seconds first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// The zone of `schedule`, such as `Europe/Berlin`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// The machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
}

names! {
    /// The state of a job.
    #[derive(Default)]
    #[non_exhaustive]
    JobStateName {
        /// The job is not running, failed, overdue or hung.
        #[default]
        Ok = "ok",
        /// A run is in progress, and the one before it succeeded.
        Running = "running",
        /// The last run that has ended did not succeed. Another one may be in progress.
        Failed = "failed",
        /// The next run is late by `overdue_after`: by default half a period, or an hour.
        Overdue = "overdue",
        /// The run in progress takes too long.
        Hung = "hung",
    }
}

names! {
    /// Why a job ran.
    #[derive(Default)]
    #[non_exhaustive]
    RunKindName {
        /// It was due.
        #[default]
        Scheduled = "scheduled",
        /// A client or an operator requested it.
        Rerun = "rerun",
        /// The run before it did not finish.
        Retry = "retry",
    }
}

names! {
    /// What became of a run.
    #[derive(Default)]
    #[non_exhaustive]
    JobOutcome {
        /// It is in progress.
        #[default]
        Running = "running",
        /// It ended without an error.
        Finished = "finished",
        /// It ended with an error.
        Failed = "failed",
        /// Its client or an operator stopped it.
        Stopped = "stopped",
        /// Its grant ended without a reported outcome.
        Lost = "lost",
        /// The client never began it. It does not count, and is not listed.
        NotBegun = "not_begun",
    }
}

names! {
    /// Why a start did not run.
    #[derive(Default)]
    #[non_exhaustive]
    SkipName {
        /// The job has already run in this period.
        #[default]
        Done = "done",
        /// Another run is in progress.
        Running = "running",
        /// The job's lock is not available although no run is in progress, for example because `tenure lock` holds it.
        Held = "held",
    }
}
