//! The timeline: who held and who waited for locks in a range of time.

use serde::{Deserialize, Serialize};
use tenure_core::{KeyName, LockName, Note, Owner, Prefix, Reason, SessionId, Token};
use typed_builder::TypedBuilder;
use utoipa::{IntoParams, ToSchema};

use crate::change::ActionName;
use crate::code::names;
use crate::purpose::{PurposeName, Run};
use crate::seconds::Seconds;
use crate::wall::Timestamp;
use crate::wire;

/// `GET /v1/timeline`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
#[non_exhaustive]
pub struct TimelineQuery {
    /// Only names that begin with this.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[param(value_type = Option<String>)]
    pub prefix: Option<Prefix>,
    /// Only this lock.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[param(value_type = Option<String>)]
    pub name: Option<LockName>,
    /// Only locks with this text in their name, or in the note or owner of a client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub search: Option<String>,
    /// The end of the range; now if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<Timestamp>,
    /// The length of the range, 1 s to 31 days; 30 minutes if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration: Option<Seconds>,
    /// The largest number of locks, 0 to 200; 50 if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
}

/// Grants and waits in a range of time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct Timeline {
    /// The start of the range.
    pub from: Timestamp,
    /// Its end.
    pub to: Timestamp,
    /// The time of the server.
    pub now: Timestamp,
    /// The server has all changes from this time on. Before it, only the last grants of each lock are known.
    pub changes_since: Timestamp,
    /// One for each lock, by name. Locks with losses and failures are preferred, then long waits, then long holds.
    pub lanes: Vec<Lane>,
    /// Whether more locks were in use than there are lanes.
    pub more: bool,
    /// Figures of all requested locks.
    pub activity: Activity,
}

/// What happened to one lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct Lane {
    /// The lock.
    #[schema(value_type = String)]
    pub name: LockName,
    /// What it is used for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub purpose: Option<PurposeName>,
    /// Grants and waits, by their start.
    pub spans: Vec<Span>,
    /// What operators did without ending a grant.
    pub actions: Vec<LaneAction>,
    /// Whether some are left out: request a shorter range.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub truncated: bool,
}

/// A grant or a wait. It can begin before the range, and end after it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct Span {
    /// Whether it is a grant or a wait.
    pub kind: SpanKind,
    /// When it began.
    pub start: Timestamp,
    /// When it ended; null if it has not.
    pub end: Option<Timestamp>,
    /// The number of short spans that this one stands for. It then has none of the fields below.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// The token of the grant, or of the grant that ended the wait.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub token: Option<Token>,
    /// The owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub owner: Option<Owner>,
    /// Its session.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub session: Option<SessionId>,
    /// Its note.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub note: Option<Note>,
    /// For a nested request: the outer lock, under which it was made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub under: Option<LockName>,
    /// The change that ended it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<ActionName>,
    /// The key that ended it, if it was not the holder itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub by: Option<KeyName>,
    /// The operator's reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub reason: Option<Reason>,
    /// Whether it is the wait of a candidate in an election.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub standby: bool,
    /// The result, if it was a run of a scheduled job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<Run>,
}

names! {
    /// The two kinds of span.
    SpanKind {
        /// A client held the lock.
        Grant = "grant",
        /// A client waited for it.
        Wait = "wait",
    }
}

/// A recall, a resize, or the end of a delay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct LaneAction {
    /// When the operator acted.
    pub at: Timestamp,
    /// What the operator did.
    pub action: ActionName,
    /// The operator's key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub by: Option<KeyName>,
    /// The operator's reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub reason: Option<Reason>,
}

/// Figures for each of 60 equal steps of the range. Candidates of elections do not count as waiters.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct Activity {
    /// The length of a step.
    pub step: Seconds,
    /// The number of new grants.
    pub grants: Vec<u64>,
    /// The average number of waiters.
    pub waiters: Vec<f64>,
    /// How long the oldest waiter had waited.
    pub longest_wait: Vec<Seconds>,
}
