//! Resources: a session works on one from a begin to a commit.

use serde::{Deserialize, Serialize};
use tenure_core::resource::{self, Operation, Outcome, Resource, Status};
use tenure_core::{
    BadText, Note, Prefix, Reason, Refusal, RequestId, RequestKey, Revision, RowAction, RowChange,
    RowKey, RowValue, SessionHandle, SessionId, TableName, Token, WallTime,
};
use typed_builder::TypedBuilder;
use utoipa::{IntoParams, ToSchema};

use crate::change::ChangeEvent;
use crate::code::names;
use crate::json::Json;
use crate::seconds::Seconds;
use crate::wire;

names! {
    /// An operation on a resource.
    // ogen, a code generator for Go, has a type `OperationName` of its own.
    #[schema(as = ResourceOperation)]
    OperationName {
        /// It is created.
        Create = "create",
        /// It gets a new value.
        Update = "update",
        /// It is deleted.
        Delete = "delete",
    }
}

names! {
    /// The status of a resource.
    StatusName {
        /// A session is creating it.
        Build = "BUILD",
        /// It exists, and no session works on it.
        Active = "ACTIVE",
        /// A session is changing it.
        Updating = "UPDATING",
        /// A session is deleting it.
        Deleting = "DELETING",
        /// It was deleted.
        Gone = "GONE",
        /// The last operation on it failed.
        Error = "ERROR",
    }
}

impl From<Operation> for OperationName {
    fn from(operation: Operation) -> Self {
        match operation {
            Operation::Create => OperationName::Create,
            Operation::Update => OperationName::Update,
            Operation::Delete => OperationName::Delete,
        }
    }
}

impl OperationName {
    /// The operation for the rules; `None`: there is no such operation.
    pub fn operation(self) -> Option<Operation> {
        Some(match self {
            OperationName::Create => Operation::Create,
            OperationName::Update => Operation::Update,
            OperationName::Delete => Operation::Delete,
            OperationName::Other => return None,
        })
    }
}

impl From<Status> for StatusName {
    fn from(status: Status) -> Self {
        match status {
            Status::Build => StatusName::Build,
            Status::Active => StatusName::Active,
            Status::Updating => StatusName::Updating,
            Status::Deleting => StatusName::Deleting,
            Status::Error => StatusName::Error,
        }
    }
}

impl StatusName {
    /// The status for the rules; `None`: no existing resource has it.
    pub fn status(self) -> Option<Status> {
        Some(match self {
            StatusName::Build => Status::Build,
            StatusName::Active => Status::Active,
            StatusName::Updating => Status::Updating,
            StatusName::Deleting => Status::Deleting,
            StatusName::Error => Status::Error,
            StatusName::Gone | StatusName::Other => return None,
        })
    }
}

/// `POST /v1/resources/{kind}/{id}/begin`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct BeginRequest {
    /// The operation.
    pub op: OperationName,
    /// The handle of the session that will own the operation. The header `Tenure-Session` has the same effect.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub session: Option<SessionHandle>,
    /// The new value. Absent: the value stays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "Json::option_as_written")]
    #[schema(value_type = Option<serde_json::Value>)]
    pub value: Option<Json>,
    /// Only if the resource still has this revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_revision: Option<u64>,
    /// How long to wait if another session works on it; absent: not at all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait: Option<Seconds>,
    /// The longest time until the response, at most 10 minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<Seconds>,
    /// The owner's note.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>, max_length = 1024)]
    pub note: Option<Note>,
    /// The request's id, for its retry.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>, min_length = 8, max_length = 128)]
    pub request_id: Option<RequestId>,
}

impl BeginRequest {
    /// An operation that keeps the value and does not wait.
    pub fn new(op: OperationName) -> Self {
        BeginRequest {
            op,
            session: None,
            value: None,
            if_revision: None,
            wait: None,
            hold: None,
            note: None,
            request_id: None,
        }
    }

    /// The request for the rules.
    pub fn begin(
        &self,
        session: SessionId,
        request: Option<RequestKey>,
        since: WallTime,
    ) -> Result<resource::Begin, Refusal> {
        let why = "must be `create`, `update` or `delete`";
        Ok(resource::Begin {
            operation: self.op.operation().ok_or(Refusal::Invalid { field: "op", why })?,
            session,
            value: value(self.value.as_ref())?,
            if_revision: self.if_revision.map(Revision),
            note: self.note.clone(),
            request,
            since,
        })
    }
}

/// A value for the rules.
fn value(json: Option<&Json>) -> Result<Option<RowValue>, Refusal> {
    let refused = |why| match why {
        BadText::TooDeep { .. } => resource::VALUE_TOO_DEEP,
        _ => resource::VALUE_TOO_LONG,
    };
    let Some(json) = json else { return Ok(None) };
    let value = RowValue::new(json.as_str()).map_err(refused)?;
    let why =
        "has a number that is out of range, an invalid escape, or a member with a reserved name";
    Json::check(json.as_str()).map_err(|_| Refusal::Invalid { field: "value", why })?;
    Ok(Some(value))
}

/// `POST /v1/resources/{kind}/{id}/commit`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CommitRequest {
    /// The owner's handle. The header `Tenure-Session` has the same effect.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub session: Option<SessionHandle>,
    /// The token of the operation.
    #[schema(value_type = u64)]
    pub token: Token,
    /// The new value. Absent: the value of the begin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "Json::option_as_written")]
    #[schema(value_type = Option<serde_json::Value>)]
    pub value: Option<Json>,
}

impl CommitRequest {
    /// A commit with the value of the begin.
    pub fn new(token: Token) -> Self {
        CommitRequest { session: None, token, value: None }
    }

    /// The request for the rules.
    pub fn settle(&self, session: SessionId) -> Result<resource::Settle, Refusal> {
        let (token, value) = (self.token, value(self.value.as_ref())?);
        Ok(resource::Settle { session, token, outcome: Outcome::Done, value })
    }
}

/// `POST /v1/resources/{kind}/{id}/fail`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct FailRequest {
    /// The owner's handle. The header `Tenure-Session` has the same effect.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub session: Option<SessionHandle>,
    /// The token of the operation.
    #[schema(value_type = u64)]
    pub token: Token,
    /// Why it failed. Every reader of the resource sees it.
    #[serde(with = "wire::text")]
    #[schema(value_type = String, max_length = 1024)]
    pub reason: Reason,
    /// The new value. Absent: the value of the begin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "Json::option_as_written")]
    #[schema(value_type = Option<serde_json::Value>)]
    pub value: Option<Json>,
}

impl FailRequest {
    /// A failure with the value of the begin.
    pub fn new(token: Token, reason: Reason) -> Self {
        FailRequest { session: None, token, reason, value: None }
    }

    /// The request for the rules.
    pub fn settle(&self, session: SessionId) -> Result<resource::Settle, Refusal> {
        let (token, outcome) = (self.token, Outcome::Failed(self.reason.clone()));
        Ok(resource::Settle { session, token, outcome, value: value(self.value.as_ref())? })
    }
}

/// An operation that has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct WorkSettled {
    /// The status of the resource after it.
    pub status: StatusName,
    /// The new revision of the resource; after a deletion the token of the operation.
    pub revision: u64,
}

impl From<resource::Settled> for WorkSettled {
    fn from(settled: resource::Settled) -> Self {
        let status = settled.status.map_or(StatusName::Gone, StatusName::from);
        WorkSettled { status, revision: settled.revision.0 }
    }
}

/// `POST /v1/resources/{kind}/{id}/renew`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RenewWorkRequest {
    /// The owner's handle. The header `Tenure-Session` has the same effect.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub session: Option<SessionHandle>,
    /// The token of the operation.
    #[schema(value_type = u64)]
    pub token: Token,
    /// The new note about its progress. Absent: the note stays.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>, max_length = 1024)]
    pub note: Option<Note>,
}

impl RenewWorkRequest {
    /// A renewal that keeps the note.
    pub fn new(token: Token) -> Self {
        RenewWorkRequest { session: None, token, note: None }
    }
}

/// An operation that still belongs to its owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct WorkRenewed {
    /// How long the owner may rely on that, counted from when it sent the request.
    pub valid_for: Seconds,
}

/// `POST /v1/resources/{kind}/claim`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ClaimRequest {
    /// The handle of the session that takes over. The header `Tenure-Session` has the same effect.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub session: Option<SessionHandle>,
    /// The largest number of operations, 1 to 1,000; 100 if absent. Claim no more than you can work on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
    /// Only resources after this one: `next` of the previous response.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub after: Option<RowKey>,
    /// The request's id, for its retry. Without it the operations in a lost response remain unknown.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>, min_length = 8, max_length = 128)]
    pub request_id: Option<RequestId>,
}

/// Operations that were taken over from dead owners.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct Claimed {
    /// Each with its new token.
    pub resources: Vec<ResourceView>,
    /// The `after` with which to continue; null: there are no more.
    #[schema(value_type = Option<String>)]
    pub next: Option<RowKey>,
}

/// `GET /v1/resources/{kind}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
#[non_exhaustive]
pub struct ResourcesQuery {
    /// Only those with this status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<StatusName>,
    /// Only those that this session works on.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[param(value_type = Option<String>)]
    pub owner: Option<SessionId>,
    /// Only those whose owner's session has ended, or only others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub orphaned: Option<bool>,
    /// Only ids that begin with this.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[param(value_type = Option<String>)]
    pub prefix: Option<Prefix>,
    /// Only ids after this one: `next` of the previous page.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[param(value_type = Option<String>)]
    pub after: Option<RowKey>,
    /// Resources of a page, 1 to 1,000; 100 if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
}

/// A page of the kinds of resources.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct ResourceKinds {
    /// By name.
    pub kinds: Vec<ResourceKind>,
    /// The `after` of the next page; null on the last page.
    #[schema(value_type = Option<String>)]
    pub next: Option<TableName>,
}

/// A kind that has resources.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct ResourceKind {
    /// Its name.
    #[schema(value_type = String)]
    pub kind: TableName,
    /// The number of its resources; absent if the key covers only some.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<usize>,
}

/// A page of resources.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct Resources {
    /// In order of their ids.
    pub resources: Vec<ResourceView>,
    /// The `after` of the next page; null on the last page. A page may be shorter than its limit.
    #[schema(value_type = Option<String>)]
    pub next: Option<RowKey>,
    /// A cursor: a stream from here misses nothing that is newer than this page.
    pub cursor: String,
}

/// A resource, and the operation on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct ResourceView {
    /// Its kind.
    #[schema(value_type = String)]
    pub kind: TableName,
    /// Its id within that kind.
    #[schema(value_type = String)]
    pub id: RowKey,
    /// Its status.
    pub status: StatusName,
    /// Its revision.
    pub revision: u64,
    /// Its value, or the value that it gets when the operation on it is done.
    #[serde(deserialize_with = "Json::as_written")]
    #[schema(value_type = serde_json::Value)]
    pub value: Json,
    /// The value before an update that is in progress or failed.
    #[serde(default, deserialize_with = "Json::option_as_written")]
    #[schema(value_type = Option<serde_json::Value>)]
    pub previous: Option<Json>,
    /// Why the last operation failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub reason: Option<Reason>,
    /// The operation of its owner; null if no session works on it, like all fields below.
    pub op: Option<OperationName>,
    /// The session that works on it.
    #[serde(default, with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub owner: Option<SessionId>,
    /// The fencing token of the operation.
    #[schema(value_type = Option<u64>)]
    pub token: Option<Token>,
    /// The owner's note.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub note: Option<Note>,
    /// How long this owner has worked on it, by the server's wall clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_for: Option<Seconds>,
    /// The dead owner from which the operation was taken over.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub from: Option<SessionId>,
    /// Whether the owner's session has ended, so that the operation can be claimed.
    pub orphaned: bool,
}

impl ResourceView {
    /// A resource at a date.
    pub fn of(
        kind: TableName,
        id: RowKey,
        resource: Resource,
        orphaned: bool,
        now: WallTime,
    ) -> Self {
        let Resource { status, value, previous, reason, work, revision, .. } = resource;
        let work = work.as_ref();
        ResourceView {
            kind,
            id,
            status: status.into(),
            revision: revision.0,
            value: value.into(),
            previous: previous.map(Json::from),
            reason,
            op: status.operation().map(OperationName::from),
            owner: work.map(|work| work.session),
            token: work.map(|work| work.token),
            note: work.and_then(|work| work.note.clone()),
            held_for: work.map(|work| since(work.since, now)),
            from: work.and_then(|work| work.from),
            orphaned,
        }
    }
}

/// The time since a date. The clock may have been set back meanwhile.
pub fn since(then: WallTime, now: WallTime) -> Seconds {
    Seconds(std::time::Duration::from_millis(now.0.saturating_sub(then.0)))
}

/// The change of the resource that is stored in a row; `None`: it is a user's row.
pub(crate) fn change_of(change: &RowChange) -> Option<ChangeEvent> {
    let name = resource::Name::of_row(&change.name)?;
    // One that cannot be read has no news but that it changed.
    let read = |value: &RowValue| serde_json::from_str::<Resource>(value.as_str()).ok();
    let resource = change.value.as_ref().and_then(read);
    let action = match (&resource, change.action) {
        (_, RowAction::Deleted) => StatusName::Gone,
        (Some(resource), _) => resource.status.into(),
        (None, _) => StatusName::Other,
    };
    Some(ChangeEvent::Resource {
        resource: name.kind().clone(),
        id: name.id().clone(),
        action,
        revision: change.revision.0,
        // The row's topic is the last session that worked on the resource.
        owner: change.topic.as_ref().and_then(|topic| topic.as_str().parse().ok()),
        reason: resource.as_ref().and_then(|resource| resource.reason.clone()),
        value: resource.map(|resource| resource.value.into()),
        at: change.at.map(Into::into),
    })
}
