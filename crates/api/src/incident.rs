//! Incidents: breaks, losses, failed and missed runs, requests that gave up, and long waits. They are stored in this
//! form, so a new field needs a default.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_core::job::Run;
use tenure_core::{
    Action, KeyName, LockChange, LockName, Note, Owner, Prefix, Reason, RowKey, RunEnd, Token,
};
use utoipa::{IntoParams, ToSchema};

use crate::change::ActionName;
use crate::code::names;
use crate::job::JobOutcome;
use crate::lock::LockHolder;
use crate::seconds::Seconds;
use crate::wall::Timestamp;
use crate::wire;

/// `GET /v1/incidents`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
#[non_exhaustive]
pub struct IncidentsQuery {
    /// Only names that begin with this.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[param(value_type = Option<String>)]
    pub prefix: Option<Prefix>,
    /// Only this lock.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[param(value_type = Option<String>)]
    pub name: Option<LockName>,
    /// Only this kind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(inline)]
    pub kind: Option<IncidentKind>,
    /// Only those at this time or later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<Timestamp>,
    /// Only those at this time or earlier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<Timestamp>,
    /// The `next` of the previous page.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[param(value_type = Option<String>)]
    pub after: Option<RowKey>,
    /// The length of the page, 1 to 1,000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
    /// The largest number of runs of one job on the page, 1 or more. Runs that an operator has ended are always listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runs_per_job: Option<usize>,
}

/// A page of incidents.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Incidents {
    /// The newest first.
    pub incidents: Vec<Incident>,
    /// The `after` of the next page; null on the last one.
    #[schema(value_type = Option<String>)]
    pub next: Option<RowKey>,
    /// Whether a limit may have left out incidents that belong on this page. Absent if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub incomplete: bool,
}

/// A grant or a wait that ended badly, or a gap between the runs of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Incident {
    /// When it ended.
    pub at: Timestamp,
    /// What happened.
    pub kind: IncidentKind,
    /// The lock.
    #[schema(value_type = String)]
    pub name: LockName,
    /// The change that ended it.
    pub ended: ActionName,
    /// How long the client had held the lock, or waited for it. Time during which no server ran does not count.
    pub duration: Seconds,
    /// The token of the grant.
    #[schema(value_type = Option<u64>)]
    pub token: Option<Token>,
    /// The owner of the grant or request.
    #[schema(value_type = String)]
    pub owner: Owner,
    /// Its note.
    #[schema(value_type = Option<String>)]
    pub note: Option<Note>,
    /// The key that ended it, if it was not the client itself.
    #[schema(value_type = Option<String>)]
    pub by: Option<KeyName>,
    /// The operator's reason.
    #[schema(value_type = Option<String>)]
    pub reason: Option<Reason>,
    /// The holder at the end of the lock's wait chain; null if it is unknown, or the API key does not cover all locks
    /// of the chain.
    pub root: Option<IncidentRoot>,
    /// The number of requests that were seen to wait for this grant, also through other locks.
    pub blocked: Option<usize>,
    /// Whether further incidents of this kind at about this time are not stored.
    pub limit_reached: bool,
    /// The number of incidents, at this lock and in the same minute, that this entry stands for. The other fields
    /// describe the first.
    #[serde(default = "default_count")]
    pub count: u64,
    /// Present if the grant was a run of a job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<IncidentRun>,
    /// With `job_missed`: the number of periods without a run. Estimated above 100.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missed: Option<u64>,
    /// Whether `runs_per_job` has left out earlier runs of this job. Absent if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub more_runs: bool,
}

fn default_count() -> u64 {
    1
}

impl Incident {
    /// The incident of a change, without a root. `None`: the change has no time or no client.
    pub fn of(kind: IncidentKind, change: &LockChange) -> Option<Self> {
        Some(Incident {
            at: change.at?.into(),
            kind,
            name: change.name.clone(),
            ended: change.action.into(),
            duration: Seconds(Duration::from_micros(change.micros)),
            token: change.token,
            owner: change.owner.clone()?,
            note: change.note.clone(),
            by: change.by.clone(),
            reason: change.reason.clone(),
            root: None,
            blocked: None,
            limit_reached: false,
            count: 1,
            run: IncidentRun::of(change),
            missed: None,
            more_runs: false,
        })
    }

    /// The incident of `missed` periods before a run of the job `name`. `None`: the run has no gap before it.
    pub fn of_missed_runs(name: LockName, owner: Owner, next: &Run, missed: u64) -> Option<Self> {
        let due_since = next.due_since.filter(|_| missed > 0)?;
        Some(Incident {
            at: Timestamp(next.started_at),
            kind: IncidentKind::JobMissed,
            name,
            ended: ActionName::Granted,
            duration: Seconds(next.started_at.since(due_since)),
            token: Some(next.token),
            owner,
            note: None,
            by: None,
            reason: None,
            root: None,
            blocked: None,
            limit_reached: false,
            count: 1,
            run: None,
            missed: Some(missed),
            more_runs: false,
        })
    }

    /// Whether it is about a request, and not a grant.
    pub fn is_wait(&self) -> bool {
        matches!(self.kind, IncidentKind::GaveUp | IncidentKind::LongWait)
    }
}

/// A run that did not succeed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct IncidentRun {
    /// `failed`, `stopped` or `lost`.
    pub outcome: JobOutcome,
    /// The exit status of a command that failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_status: Option<u8>,
    /// Its machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// The error, or why it was stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

impl IncidentRun {
    /// A change has neither host nor detail.
    fn of(change: &LockChange) -> Option<Self> {
        let has_expired =
            matches!(change.action, Action::Expired | Action::SessionEnded) && change.by.is_none();
        let (outcome, exit_status) = match change.run_end()? {
            RunEnd::Finished => return None,
            RunEnd::Failed(exit_status) => (JobOutcome::Failed, exit_status),
            RunEnd::Stopped if has_expired => (JobOutcome::Lost, None),
            RunEnd::Stopped => (JobOutcome::Stopped, None),
        };
        Some(IncidentRun { outcome, exit_status, host: None, detail: None })
    }
}

/// The holder at the end of a wait chain: it waited for no lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct IncidentRoot {
    /// The lock that it held.
    #[schema(value_type = String)]
    pub lock: LockName,
    /// The token of its grant.
    #[schema(value_type = u64)]
    pub token: Token,
    /// Its owner.
    #[schema(value_type = String)]
    pub owner: Owner,
    /// Its note.
    #[schema(value_type = Option<String>)]
    pub note: Option<Note>,
    /// The locks that the chain passes before `lock`, beginning with the lock of the incident.
    #[schema(value_type = Vec<String>)]
    pub through: Vec<LockName>,
    /// False if this holder may not be the cause: the chain also had other ends, or led through another task of a
    /// holder's session.
    pub certain: bool,
}

impl IncidentRoot {
    /// The root that a holder of `lock` is.
    pub fn new(lock: LockName, held: &LockHolder, through: Vec<LockName>, certain: bool) -> Self {
        let (owner, note) = (held.holder.owner.clone(), held.holder.note.clone());
        IncidentRoot { lock, token: held.holder.token, owner, note, through, certain }
    }
}

names! {
    /// The kinds of incident.
    #[non_exhaustive]
    IncidentKind {
        /// An operator ended a grant, or its session.
        Broken = "broken",
        /// A grant expired, or its session did.
        Lost = "lost",
        /// A request left the queue without the lock.
        GaveUp = "gave_up",
        /// A request got the lock after a long wait.
        LongWait = "long_wait",
        /// A client ended its run without success. A run can also be `broken` or `lost`.
        JobFailed = "job_failed" as 5,
        /// Periods of a job have ended without a run. Time, token and owner are those of the next run, and `duration` is
        /// how long the job had been due.
        JobMissed = "job_missed" as 6,
        _ as 4,
    }
}
