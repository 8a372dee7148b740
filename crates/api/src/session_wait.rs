//! One wait for all requests of a session.

use serde::{Deserialize, Serialize};
use tenure_core::{LockName, SessionHandle};
use typed_builder::TypedBuilder;
use utoipa::ToSchema;

use crate::change::{LostEvent, RecalledEvent};
use crate::lock::{AcquireRequest, Grant};
use crate::problem::Problem;
use crate::seconds::Seconds;
use crate::wire;

/// `POST /v1/sessions/{id}/acquire`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SessionAcquireRequest {
    /// The session's handle; it may be in the header `Tenure-Session` instead.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub session: Option<SessionHandle>,
    /// 1 to 256 requests, each with `request_id`, and without `session`, `ttl` and `hold`.
    #[schema(min_items = 1, max_items = 256)]
    pub requests: Vec<AcquireRequest>,
}

impl SessionAcquireRequest {
    /// Requests that join their queues in this order.
    pub fn new(session: SessionHandle, requests: Vec<AcquireRequest>) -> Self {
        SessionAcquireRequest { session: Some(session), requests }
    }
}

/// A [`SessionAcquireRequest`] whose entries are read one by one, so that an invalid one does not fail the others.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RawSessionAcquireRequest {
    /// The session's handle.
    #[serde(default, with = "wire::text_option")]
    pub session: Option<SessionHandle>,
    /// The JSON of each request.
    pub requests: Vec<Box<serde_json::value::RawValue>>,
}

/// The response to the acquires of a session.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct AcquireResults {
    /// One for each request, in their order.
    pub results: Vec<AcquireResult>,
}

impl<E: Into<Problem>> FromIterator<Result<Grant, E>> for AcquireResults {
    fn from_iter<I: IntoIterator<Item = Result<Grant, E>>>(results: I) -> Self {
        let results = results.into_iter().map(|result| match result {
            Ok(grant) => AcquireResult::Grant(Box::new(grant)),
            Err(error) => AcquireResult::Error(Box::new(error.into())),
        });
        AcquireResults { results: results.collect() }
    }
}

/// The result of one acquire.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum AcquireResult {
    /// It has the locks.
    Grant(Box<Grant>),
    /// It is in the queue (`waiting`), was refused, or has failed.
    Error(Box<Problem>),
}

/// `POST /v1/sessions/{id}/wait`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SessionWaitRequest {
    /// The session's handle; it may be in the header `Tenure-Session` instead.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub session: Option<SessionHandle>,
    /// The `cursor` of the last wait, or of the new session.
    pub after: String,
    /// The longest time until the response, up to 10 minutes; the server's setting (25 s) if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<Seconds>,
    /// With false, grants are reported in `changed`. For clients that also wait with other routes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grants: Option<bool>,
}

impl SessionWaitRequest {
    /// Waits at most `hold` for updates after a cursor.
    pub fn new(session: SessionHandle, after: String, hold: Seconds) -> Self {
        SessionWaitRequest { session: Some(session), after, hold: Some(hold), grants: None }
    }
}

/// What has happened to the requests and grants of a session. An update can come twice.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct SessionUpdates {
    /// The `after` of the next wait.
    pub cursor: String,
    /// Grants of requests that have waited. They are valid as long as the session is, so `valid_for` is 0.
    pub granted: Vec<Grant>,
    /// Waits that have ended. Send their requests again to get the results.
    pub changed: Vec<ChangedWait>,
    /// Whether updates are missing. Send all waiting requests again.
    pub resync: bool,
    /// The grants that the session lost.
    pub lost: Vec<LostEvent>,
    /// The grants that an operator requests to release.
    pub recalled: Vec<RecalledEvent>,
}

/// An owner that no longer waits for a lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct ChangedWait {
    /// The lock.
    #[schema(value_type = String)]
    pub name: LockName,
    /// The `owner` of the request, or else the session's id.
    pub owner: String,
}
