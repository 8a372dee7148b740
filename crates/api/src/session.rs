//! Sessions.

use serde::{Deserialize, Serialize};
use tenure_core::{
    KeyName, LockName, Note, Reason, RequestId, SessionEnd, SessionHandle, SessionId, Token,
};
use typed_builder::TypedBuilder;
use utoipa::{IntoParams, ToSchema};

use crate::change::{LostEvent, RecalledEvent};
use crate::code::names;
use crate::seconds::Seconds;
use crate::wire;

/// `POST /v1/sessions`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct OpenSessionRequest {
    /// How long it lives without a keep-alive, 100 ms to 366 days; 15 s if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<Seconds>,
    /// Free text, shown to others.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>, max_length = 1024)]
    pub note: Option<Note>,
    /// The request's id, for its retry.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>, min_length = 8, max_length = 128)]
    pub request_id: Option<RequestId>,
}

/// An open session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct SessionOpened {
    /// Its public id.
    #[serde(with = "wire::text")]
    #[schema(value_type = String, example = "s-Hk2v9")]
    pub id: SessionId,
    /// Its secret handle, which authorizes requests for the session.
    #[serde(with = "wire::text")]
    #[schema(value_type = String)]
    pub session: SessionHandle,
    /// How long it lives without a keep-alive.
    pub ttl: Seconds,
    /// How long a client may rely on the session, counted from when it sent the request.
    pub valid_for: Seconds,
    /// The time left.
    pub expires_in: Seconds,
    /// The `after` of its first wait.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
}

/// `POST /v1/sessions/{id}/keepalive`; the handle may be in the header `Tenure-Session` instead.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct KeepAliveRequest {
    /// The session's handle.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub session: Option<SessionHandle>,
}

/// A session that was kept alive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct KeptAlive {
    /// How long it lives without another keep-alive.
    pub ttl: Seconds,
    /// How long a client may rely on the session, counted from when it sent the request.
    pub valid_for: Seconds,
    /// The time left.
    pub expires_in: Seconds,
    /// The grants that it lost. Keep-alives repeat each of them for two TTLs of the session.
    pub lost: Vec<LostEvent>,
    /// The grants that an operator requests to release.
    pub recalled: Vec<RecalledEvent>,
    /// Whether the client should send a comparison now.
    #[serde(default)]
    pub compare: bool,
}

/// `POST /v1/sessions/{id}/end`: by the session itself, or by an operator with a reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct EndSessionRequest {
    /// The session's own handle.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub session: Option<SessionHandle>,
    /// An operator's reason.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>, max_length = 1024)]
    pub reason: Option<Reason>,
}

/// A session that is over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct SessionEnded {
    /// The number of released grants.
    pub released: usize,
    /// The number of cancelled waits.
    pub cancelled: usize,
    /// The number of deleted rows.
    pub rows: usize,
}

/// A session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct SessionView {
    /// Its id.
    #[serde(with = "wire::text")]
    #[schema(value_type = String, example = "s-Hk2v9")]
    pub id: SessionId,
    /// Its note.
    #[schema(value_type = Option<String>)]
    pub note: Option<Note>,
    /// Its API key.
    #[schema(value_type = String)]
    pub key: KeyName,
    /// The node that responds.
    pub node: u64,
    /// How long it lives without a keep-alive.
    pub ttl: Seconds,
    /// The time since its last keep-alive.
    pub idle_for: Seconds,
    /// The time left.
    pub expires_in: Seconds,
    /// Its grants; the list can end after 1,000.
    pub grants: Vec<HeldGrant>,
    /// The locks that it waits for; the list can end after 1,000.
    #[schema(value_type = Vec<String>)]
    pub waits: Vec<LockName>,
    /// The number of all its grants.
    #[serde(default)]
    pub grant_count: usize,
    /// The number of all locks that it waits for.
    #[serde(default)]
    pub wait_count: usize,
    /// The number of rows that are bound to it.
    pub rows: usize,
}

/// One grant of a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct HeldGrant {
    /// The lock.
    #[schema(value_type = String)]
    pub name: LockName,
    /// Its token.
    #[schema(value_type = u64)]
    pub token: Token,
}

impl HeldGrant {
    /// The grant of a lock.
    pub fn new(name: LockName, token: Token) -> Self {
        HeldGrant { name, token }
    }
}

/// A page of sessions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct Sessions {
    /// The sessions, by id.
    pub sessions: Vec<SessionView>,
    /// The `after` of the next page; null on the last page.
    #[serde(default, with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub next: Option<SessionId>,
    /// A cursor: a stream from here misses nothing that is newer than this page.
    pub cursor: String,
}

/// `GET /v1/sessions`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
#[non_exhaustive]
pub struct SessionsQuery {
    /// Only sessions after this one.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[param(value_type = Option<String>)]
    pub after: Option<SessionId>,
    /// The largest number of entries, 1 to 1,000; 100 if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
}

names! {
    /// Why a session is over.
    SessionEndName {
        /// It was not kept alive.
        Expired = "expired",
        /// Its client closed it.
        Closed = "closed",
        /// An operator ended it.
        Broken = "broken",
        /// Its node is dead.
        NodeDead = "node_dead",
        /// The server does not know it, or no longer.
        Unknown = "unknown",
    }
}

impl From<&SessionEnd> for SessionEndName {
    fn from(end: &SessionEnd) -> Self {
        match end {
            SessionEnd::Expired => SessionEndName::Expired,
            SessionEnd::Closed => SessionEndName::Closed,
            SessionEnd::Broken(_) => SessionEndName::Broken,
            SessionEnd::Unknown => SessionEndName::Unknown,
        }
    }
}
