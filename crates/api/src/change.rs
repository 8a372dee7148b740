//! The changes feed, and the events of a session.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tenure_core::{
    Action, KeyName, LockName, Note, Owner, Prefix, Reason, RowKey, SessionId, TableName, Token,
    Topic,
};
use typed_builder::TypedBuilder;
use utoipa::openapi::RefOr;
use utoipa::openapi::schema::{Object, ObjectBuilder, Schema, Type};
use utoipa::{IntoParams, ToSchema};

use crate::code::names;
use crate::json::Json;
use crate::lock::LostName;
use crate::resource::StatusName;
use crate::row::RowActionName;
use crate::seconds::Seconds;
use crate::session::SessionEndName;
use crate::wall::Timestamp;
use crate::wire;

/// One change: the data of an `event: change`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum ChangeEvent {
    /// A change of a lock.
    Lock {
        /// The lock.
        #[schema(value_type = String)]
        name: LockName,
        /// What happened.
        action: ActionName,
        /// Its position in the order of changes.
        revision: u64,
        /// The token of the grant.
        #[schema(value_type = Option<u64>)]
        token: Option<Token>,
        /// The owner, such as a thread or task.
        #[schema(value_type = Option<String>)]
        owner: Option<Owner>,
        /// Its session.
        #[serde(default, with = "wire::text_option")]
        #[schema(value_type = Option<String>)]
        session: Option<SessionId>,
        /// Its note.
        #[schema(value_type = Option<String>)]
        note: Option<Note>,
        /// The key that made the change, if it was not the holder itself.
        #[schema(value_type = Option<String>)]
        by: Option<KeyName>,
        /// The operator's reason.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[schema(value_type = Option<String>)]
        reason: Option<Reason>,
        /// How long the request waited (`granted`, `left`).
        #[serde(default, skip_serializing_if = "Option::is_none")]
        waited: Option<Seconds>,
        /// How long the lock was held (for the end of a grant).
        #[serde(default, skip_serializing_if = "Option::is_none")]
        held: Option<Seconds>,
        /// For a nested request: the outer lock, under which it was made.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[schema(value_type = Option<String>)]
        under: Option<LockName>,
        /// When it was committed. Absent if an earlier version of Tenure made it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        at: Option<Timestamp>,
    },
    /// A change of a row.
    Row {
        /// Its table.
        #[schema(value_type = String)]
        table: TableName,
        /// Its key.
        #[schema(value_type = String)]
        key: RowKey,
        /// What happened.
        action: RowActionName,
        /// The new revision of the row.
        revision: u64,
        /// Its topic, or the last one.
        #[schema(value_type = Option<String>)]
        topic: Option<Topic>,
        /// Its new value; null after a deletion.
        #[schema(value_type = Option<serde_json::Value>)]
        value: Option<Json>,
        /// The value before, if it was requested; null: there was no row.
        #[serde(
            default,
            skip_serializing_if = "Option::is_none",
            deserialize_with = "wire::null_is_some"
        )]
        #[schema(value_type = Option<serde_json::Value>)]
        previous: Option<Option<Json>>,
        /// Whether `previous` was requested and left out, because it has more than 8 KiB.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        previous_left_out: bool,
        /// The session that it is, or was, bound to.
        #[serde(default, with = "wire::text_option")]
        #[schema(value_type = Option<String>)]
        by: Option<SessionId>,
        /// When it was committed. Absent if an earlier version of Tenure made it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        at: Option<Timestamp>,
    },
    /// A change of a resource.
    Resource {
        /// Its kind.
        #[schema(value_type = String)]
        resource: TableName,
        /// Its id within that kind.
        #[schema(value_type = String)]
        id: RowKey,
        /// Its new status. A new note or owner is a change with the same status.
        action: StatusName,
        /// The new revision of the resource.
        revision: u64,
        /// The session that works on it, or was the last to do so.
        #[serde(default, with = "wire::text_option")]
        #[schema(value_type = Option<String>)]
        owner: Option<SessionId>,
        /// The reason for the status `ERROR`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[schema(value_type = Option<String>)]
        reason: Option<Reason>,
        /// Its value, or the value that it gets when the work on it is done; null if it was deleted.
        #[schema(value_type = Option<serde_json::Value>)]
        value: Option<Json>,
        /// When it was committed. Absent if an earlier version of Tenure made it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        at: Option<Timestamp>,
    },
}

impl ChangeEvent {
    /// Reads the JSON of a change. Unlike `Deserialize`, this keeps its values as they were written.
    ///
    /// # Errors
    /// If the text is not a change of a known kind.
    pub fn parse(text: &str) -> Result<Self, serde_json::Error> {
        let mut members: BTreeMap<String, &RawValue> = serde_json::from_str(text)?;
        let mut take = |name: &str| {
            let text = members.remove(name)?.get();
            Some((text != "null").then(|| Json::of_text(text)))
        };
        let (new, old) = (take("value").flatten(), take("previous"));
        let mut change = serde_json::from_str(&serde_json::to_string(&members)?)?;
        match &mut change {
            ChangeEvent::Row { value, previous, .. } => (*value, *previous) = (new, old),
            ChangeEvent::Resource { value, .. } => *value = new,
            ChangeEvent::Lock { .. } => {}
        }
        Ok(change)
    }

    /// When it was committed, by the clock of the server that ordered it.
    pub fn at(&self) -> Option<Timestamp> {
        match self {
            ChangeEvent::Lock { at, .. }
            | ChangeEvent::Row { at, .. }
            | ChangeEvent::Resource { at, .. } => *at,
        }
    }
}

/// A change with its cursor, for the long poll.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, TypedBuilder)]
#[non_exhaustive]
pub struct ChangesSeen {
    /// The `after` with which to continue after this change.
    pub cursor: String,
    /// The change.
    #[serde(flatten)]
    pub change: ChangeEvent,
}

/// One object with the members of every kind of change, because code generators cannot merge an object with a choice.
impl utoipa::PartialSchema for ChangesSeen {
    fn schema() -> RefOr<Schema> {
        let place = ObjectBuilder::new()
            .schema_type(Type::String)
            .description(Some("The `after` with which to continue after this change."));
        let mut whole = Object::default();
        whole.properties.insert("cursor".to_owned(), Schema::from(place).into());
        if let RefOr::T(Schema::OneOf(kinds)) = ChangeEvent::schema() {
            for kind in kinds.items {
                let RefOr::T(Schema::Object(kind)) = kind else { continue };
                for (name, member) in kind.properties {
                    whole.properties.entry(name).or_insert(member);
                }
            }
        }
        // These differ between the kinds.
        for name in ["kind", "action"] {
            let text = ObjectBuilder::new().schema_type(Type::String);
            whole.properties.insert(name.to_owned(), Schema::from(text).into());
        }
        whole.required = ["cursor", "kind", "action", "revision"].map(str::to_owned).to_vec();
        Schema::Object(whole).into()
    }
}

impl ToSchema for ChangesSeen {
    fn name() -> Cow<'static, str> {
        Cow::Borrowed("ChangesSeen")
    }
}

/// The response of a long poll.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct Changes {
    /// The changes in commit order; empty if there were none in time.
    pub changes: Vec<ChangesSeen>,
    /// The `after` of the next poll.
    pub cursor: String,
    /// Whether changes are missing: read everything again, then continue from the cursor.
    pub resync: bool,
}

/// `GET /v1/changes`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
#[non_exhaustive]
pub struct ChangesQuery {
    /// The kinds of changes, separated by commas: `lock`, `row`, `resource`. Absent: all, or `row` with `table` or `topic`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Only rows of this table.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[param(value_type = Option<String>)]
    pub table: Option<TableName>,
    /// Only rows with this topic. A row that gets the topic is reported as created, one that loses it as deleted.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[param(value_type = Option<String>)]
    pub topic: Option<Topic>,
    /// Only names of locks, keys of rows and `kind/id` of resources that begin with this.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[param(value_type = Option<String>)]
    pub prefix: Option<Prefix>,
    /// Whether changes of rows include the value before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<bool>,
    /// A cursor, or a time (RFC 3339). Absent: from now on; `0`: from the oldest change that is kept. The header
    /// `Last-Event-ID` has the same effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// With `Accept: application/json`: how long to wait for changes, at most 10 minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<Seconds>,
}

/// `GET /v1/sessions/{id}/events`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
#[non_exhaustive]
pub struct SessionEventsQuery {
    /// A cursor; absent: from now on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}

/// `event: lost`: the session lost a grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct LostEvent {
    /// The lock.
    #[schema(value_type = String)]
    pub name: LockName,
    /// The token, which is no longer valid.
    #[schema(value_type = u64)]
    pub token: Token,
    /// The reason.
    pub reason: LostName,
    /// The key of the operator who ended it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub by: Option<KeyName>,
    /// The operator's reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub why: Option<Reason>,
}

/// `event: recalled`: an operator requests the release of a lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct RecalledEvent {
    /// The lock.
    #[schema(value_type = String)]
    pub name: LockName,
    /// Its token.
    #[schema(value_type = u64)]
    pub token: Token,
    /// The time within which the holder should release the lock. In a stream it is the time left when the event is
    /// sent.
    pub within: Seconds,
    /// The reason.
    #[schema(value_type = String)]
    pub reason: Reason,
    /// The operator's key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub by: Option<KeyName>,
}

/// `event: ended`: the session is over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct EndedEvent {
    /// The reason.
    pub reason: SessionEndName,
    /// The key of the operator who ended it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub by: Option<KeyName>,
    /// The operator's reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub why: Option<Reason>,
}

/// `event: resync`: changes are missing. Read everything again, then continue from this event's id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct ResyncEvent {
    /// `compacted`: the changes in between are no longer kept.
    pub reason: String,
}

/// `event: end`: the server ends the stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct EndEvent {
    /// The reason.
    pub reason: EndReason,
}

names! {
    /// Why a stream ends.
    EndReason {
        /// The reader is too slow; it may continue from its last cursor.
        Slow = "slow",
        /// The server stops; another one, or the same one later, continues from the last cursor.
        Draining = "draining",
        /// The key of the stream was removed, rotated out, has expired, or has fewer rights than before.
        Unauthenticated = "unauthenticated",
    }
}

names! {
    /// What happened to a lock.
    ActionName {
        /// A request acquired it.
        Granted = "granted",
        /// A request began to wait.
        Queued = "queued",
        /// A request stopped waiting without the lock.
        Left = "left",
        /// Its holder released it.
        Released = "released",
        /// A grant expired.
        Expired = "expired",
        /// A grant's session ended.
        SessionEnded = "session_ended",
        /// An operator ended a grant.
        Broken = "broken",
        /// An operator requested its release.
        Recalled = "recalled",
        /// The grant was handed over to another process.
        HandedOver = "handed_over",
        /// The mode of a grant changed.
        Converted = "converted",
        /// An operator changed its permits.
        Resized = "resized",
        /// An operator ended its lock delay.
        Opened = "opened",
    }
}

impl From<Action> for ActionName {
    fn from(action: Action) -> Self {
        match action {
            Action::Granted => ActionName::Granted,
            Action::Queued => ActionName::Queued,
            Action::Left => ActionName::Left,
            Action::Released => ActionName::Released,
            Action::Expired => ActionName::Expired,
            Action::SessionEnded => ActionName::SessionEnded,
            Action::Broken => ActionName::Broken,
            Action::Recalled => ActionName::Recalled,
            Action::HandedOver => ActionName::HandedOver,
            Action::Converted => ActionName::Converted,
            Action::Resized => ActionName::Resized,
            Action::Opened => ActionName::Opened,
        }
    }
}
