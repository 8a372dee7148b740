//! Tables and their rows.

use serde::{Deserialize, Serialize};
use tenure_core::{
    Ids, Prefix, RequestId, RowAction, RowChange, RowKey, RowView, SessionId, TableName, TableView,
    Topic,
};
use typed_builder::TypedBuilder;
use utoipa::{IntoParams, ToSchema};

use crate::change::ChangeEvent;
use crate::code::names;
use crate::json::Json;
use crate::resource;
use crate::wire;

/// `PUT /v1/tables/{table}/rows/{key}`: what is not in the headers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
#[non_exhaustive]
pub struct PutRowQuery {
    /// The row's topic. The header `Tenure-Topic` has the same effect. Absent: the topic stays.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[param(value_type = Option<String>)]
    pub topic: Option<Topic>,
    /// Whether the row is deleted with the session in the header `Tenure-Session`. Absent: this stays as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bound: Option<bool>,
}

/// A row that was written or deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct RowWritten {
    /// Its revision. In quotation marks it is the `ETag`, and the value for `If-Match`.
    pub revision: u64,
}

/// `GET /v1/tables/{table}/rows` and `…/keys`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
#[non_exhaustive]
pub struct RowsQuery {
    /// Only keys that begin with this.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[param(value_type = Option<String>)]
    pub prefix: Option<Prefix>,
    /// Only rows with this topic.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[param(value_type = Option<String>)]
    pub topic: Option<Topic>,
    /// Only keys after this one: `next` of the previous page.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[param(value_type = Option<String>)]
    pub after: Option<RowKey>,
    /// Rows of a page, 1 to 1,000; 100 if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
}

/// A page of rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct Rows {
    /// In order of their keys.
    pub rows: Vec<RowSeen>,
    /// The `after` of the next page; null on the last page. A page may be shorter than its limit.
    #[schema(value_type = Option<String>)]
    pub next: Option<RowKey>,
    /// A cursor: a stream from here misses nothing that is newer than this page.
    pub cursor: String,
}

/// A row with its key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct RowSeen {
    /// Its key.
    #[schema(value_type = String)]
    pub key: RowKey,
    /// Its value.
    #[serde(deserialize_with = "Json::as_written")]
    #[schema(value_type = serde_json::Value)]
    pub value: Json,
    /// Its revision.
    pub revision: u64,
    /// Its topic.
    #[schema(value_type = Option<String>)]
    pub topic: Option<Topic>,
    /// The session with which it is deleted.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub bound: Option<SessionId>,
}

impl From<RowView> for RowSeen {
    fn from(row: RowView) -> Self {
        let RowView { key, value, revision, topic, session } = row;
        RowSeen { key, value: value.into(), revision: revision.0, topic, bound: session }
    }
}

/// A page of keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct RowKeys {
    /// In order.
    #[schema(value_type = Vec<String>)]
    pub keys: Vec<RowKey>,
    /// The `after` of the next page; null on the last page.
    #[schema(value_type = Option<String>)]
    pub next: Option<RowKey>,
    /// A cursor: a stream from here misses nothing that is newer than this page.
    pub cursor: String,
}

/// `GET /v1/tables`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
#[non_exhaustive]
pub struct TablesQuery {
    /// Only tables after this one: `next` of the previous page.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[param(value_type = Option<String>)]
    pub after: Option<TableName>,
    /// Tables of a page, 1 to 1,000; 100 if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
}

/// A page of tables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct Tables {
    /// Always in the same order.
    pub tables: Vec<TableSeen>,
    /// The `after` of the next page; null on the last page.
    #[schema(value_type = Option<String>)]
    pub next: Option<TableName>,
    /// A cursor: a stream from here misses nothing that is newer than this page.
    pub cursor: String,
}

/// A table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct TableSeen {
    /// Its name.
    #[schema(value_type = String)]
    pub table: TableName,
    /// Its rows.
    pub rows: usize,
}

impl From<TableView> for TableSeen {
    fn from(table: TableView) -> Self {
        TableSeen { table: table.table, rows: table.rows }
    }
}

/// A table that exists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct TableMade {
    /// Its name.
    #[schema(value_type = String)]
    pub table: TableName,
}

/// A deleted table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct TableDropped {
    /// The number of deleted rows.
    pub deleted: usize,
}

/// `POST /v1/tables/{table}/ids`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct IdsRequest {
    /// The number of ids, 1 to 1,000,000; 1 if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// The request's id, for its retry.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>, min_length = 8, max_length = 128)]
    pub request_id: Option<RequestId>,
}

/// Ids that no other client gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct IdsTaken {
    /// The first id.
    pub id: u64,
    /// The number of consecutive ids.
    pub count: u64,
}

impl From<Ids> for IdsTaken {
    fn from(ids: Ids) -> Self {
        IdsTaken { id: ids.first, count: ids.count }
    }
}

names! {
    /// What happened to a row.
    RowActionName {
        /// It was created.
        Create = "create",
        /// It has a new value.
        Set = "set",
        /// It was deleted.
        Delete = "delete",
    }
}

impl From<&RowChange> for ChangeEvent {
    fn from(change: &RowChange) -> Self {
        if let Some(event) = resource::change_of(change) {
            return event;
        }
        ChangeEvent::Row {
            table: change.name.table().clone(),
            key: change.name.key().clone(),
            action: match change.action {
                RowAction::Created => RowActionName::Create,
                RowAction::Set => RowActionName::Set,
                RowAction::Deleted => RowActionName::Delete,
            },
            revision: change.revision.0,
            topic: change.topic.clone(),
            value: change.value.clone().map(Json::from),
            previous: None,
            previous_left_out: false,
            by: change.session,
            at: change.at.map(Into::into),
        }
    }
}

impl ChangeEvent {
    /// Adds the value that the row had before this change.
    #[must_use]
    pub fn with_previous(mut self, change: &RowChange) -> Self {
        if let ChangeEvent::Row { previous, previous_left_out, .. } = &mut self {
            let value = change.previous.as_ref().map(|row| row.value.clone().map(Json::from));
            *previous_left_out = value == Some(None);
            *previous = if *previous_left_out { None } else { Some(value.flatten()) };
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_change_is_read_as_it_was_written() {
        let json = r#"{"kind":"row","table":"t","key":"k","action":"set","revision":7,"topic":null,
            "value":{"up":true},"by":null}"#;
        let change: ChangeEvent = serde_json::from_str(json).expect("it is a change");
        let ChangeEvent::Row { value: Some(value), .. } = &change else { panic!("{change:?}") };
        assert_eq!(value.as_str(), r#"{"up":true}"#);
        assert!(!json.contains("previous"));
        let again = serde_json::to_string(&change).expect("it is JSON");
        assert_eq!(serde_json::from_str::<ChangeEvent>(&again).expect("it is one"), change);
    }
}
