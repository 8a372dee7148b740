//! Errors: `application/problem+json` (RFC 9457) with a stable code and what the client needs next.

use serde::{Deserialize, Serialize};
use tenure_core::{LockName, Permits, RequestId, SessionId, Token};
use typed_builder::TypedBuilder;
use utoipa::ToSchema;

use crate::code::{BadReason, Code};
use crate::lock::{EndedName, Holder};
use crate::resource::{OperationName, StatusName};
use crate::seconds::Seconds;
use crate::wire;

/// An error. Only `type`, `title`, `status` and `code` are always there; the others depend on the code.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Problem {
    /// `urn:tenure:` and the code.
    #[serde(rename = "type")]
    pub kind: String,
    /// A short text for the code.
    pub title: String,
    /// The HTTP status.
    pub status: u16,
    /// The stable code.
    pub code: Code,
    /// What happened, for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// The field, parameter or header that is wrong.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
    /// What is wrong with the field, why a grant or session has ended, or why the server is not available.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Always false, in every error of an acquire that was not executed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acquired: Option<bool>,
    /// The request's id: send the request again with it.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub request_id: Option<RequestId>,
    /// The holders of the lock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holders: Option<Vec<Holder>>,
    /// The position in the queue, 1 = next.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<usize>,
    /// The number of waiting requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue_length: Option<usize>,
    /// How long the request waited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waited: Option<Seconds>,
    /// How long it may still wait.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_left: Option<Seconds>,
    /// When to retry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_after: Option<Seconds>,
    /// The time until the lock can be acquired again (lock delay).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opens_in: Option<Seconds>,
    /// Of a list of locks, those that are not available.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<String>>)]
    pub blocked_by: Option<Vec<LockName>>,
    /// The deadlock: each member waits for the next.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cycle: Option<Vec<CycleMember>>,
    /// The token of the grant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub token: Option<Token>,
    /// The status of the resource; `status` is that of the response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource_status: Option<StatusName>,
    /// The operations that are allowed instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allowed: Option<Vec<OperationName>>,
    /// The session that works on the resource.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub owner: Option<SessionId>,
    /// How long it has worked on the resource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_for: Option<Seconds>,
    /// Whether that session has ended, so that its work can be claimed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub orphaned: Option<bool>,
    /// The current revision of the row.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// The busy lock's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub name: Option<LockName>,
    /// The busy semaphore's permits; absent for a plain lock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u32>)]
    pub permits: Option<Permits>,
    /// How the request's grant, or its wait in the queue, ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<EndedName>,
    /// How long ago the grant ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_ago: Option<Seconds>,
    /// The key of the operator who ended the grant or the session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The operator's reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// The missing role or prefix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub needs: Option<String>,
    /// The limit that is reached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<String>,
    /// The value of the limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<u64>,
    /// The backend that does not support the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backend: Option<String>,
    /// The capability that it lacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capability: Option<String>,
    /// An id by which the operator finds this bug in the server's log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incident: Option<String>,
}

/// One owner in a deadlock. Names outside the key's prefixes are replaced by `hidden`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct CycleMember {
    /// The lock that this owner holds, or for which it is ahead in the queue.
    pub name: String,
    /// The owner, such as a thread or task.
    pub owner: String,
    /// Its session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// Its note.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// The lock that it waits for.
    pub waits_for: String,
}

impl Problem {
    /// A problem with nothing but its code.
    pub fn new(code: Code, status: u16, title: &str) -> Self {
        Problem {
            kind: format!("urn:tenure:{code}"),
            title: title.to_owned(),
            status,
            code,
            detail: None,
            field: None,
            reason: None,
            acquired: None,
            request_id: None,
            holders: None,
            position: None,
            queue_length: None,
            waited: None,
            wait_left: None,
            retry_after: None,
            opens_in: None,
            blocked_by: None,
            cycle: None,
            token: None,
            resource_status: None,
            allowed: None,
            owner: None,
            held_for: None,
            orphaned: None,
            revision: None,
            name: None,
            permits: None,
            ended: None,
            ended_ago: None,
            by: None,
            why: None,
            needs: None,
            limit: None,
            max: None,
            backend: None,
            capability: None,
            incident: None,
        }
    }

    /// What is wrong with the field of a `bad_request`.
    pub fn bad_reason(&self) -> Option<BadReason> {
        let reason = self.reason.as_deref().filter(|_| self.code == Code::BadRequest)?;
        serde_json::from_value(serde_json::Value::String(reason.to_owned())).ok()
    }
}
