//! Tables and their rows.

use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::Value;
use serde_json::value::RawValue;
use tenure_core::{
    Ids, Prefix, RequestId, RowAction, RowChange, RowKey, RowValue, RowView, SessionId, TableName,
    TableView, Topic,
};
use utoipa::{IntoParams, ToSchema};

use crate::change::ChangeEvent;
use crate::code::names;
use crate::resource;
use crate::wire;

/// Any JSON as it was written: numbers keep all digits, and objects their order.
#[derive(Clone, Debug, Serialize)]
#[serde(transparent)]
pub struct Json(Box<RawValue>);

impl Json {
    /// Its text.
    pub fn as_str(&self) -> &str {
        self.0.get()
    }

    /// Reads it as a type of the caller.
    pub fn read<'a, T: Deserialize<'a>>(&'a self) -> Result<T, serde_json::Error> {
        serde_json::from_str(self.as_str())
    }

    /// Checks that any program can read a text as JSON, whichever features of serde_json it has.
    ///
    /// # Errors
    /// If it is not JSON, or has a number beyond the range of `f64`, which only `arbitrary_precision` accepts.
    pub fn check(text: &str) -> Result<(), serde_json::Error> {
        let is_in_range = has_only_finite_numbers(&serde_json::from_str(text)?);
        if is_in_range { Ok(()) } else { Err(de::Error::custom("number out of range")) }
    }

    /// Any string as JSON; null if it is not valid JSON.
    pub(crate) fn of_text(text: &str) -> Self {
        RawValue::from_string(text.to_owned()).map_or_else(|_| Value::Null.into(), Json)
    }

    /// Reads it with every digit and in its order. Not possible within a tagged object.
    pub(crate) fn as_written<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Box::<RawValue>::deserialize(from).map(Json)
    }

    fn of_value(value: &Value) -> Self {
        Json(RawValue::from_string(value.to_string()).expect("a value is JSON"))
    }
}

fn has_only_finite_numbers(value: &Value) -> bool {
    match value {
        Value::Number(number) => number.as_f64().is_some(),
        Value::Array(items) => items.iter().all(has_only_finite_numbers),
        Value::Object(members) => members.values().all(has_only_finite_numbers),
        Value::Null | Value::Bool(_) | Value::String(_) => true,
    }
}

impl PartialEq for Json {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for Json {}

/// With sorted keys, also if a crate of the program enables `preserve_order` of serde_json.
impl From<Value> for Json {
    fn from(mut value: Value) -> Self {
        value.sort_all_objects();
        Json::of_value(&value)
    }
}

impl From<RowValue> for Json {
    fn from(value: RowValue) -> Self {
        Json::of_text(value.as_str())
    }
}

/// Through a value, because raw JSON cannot be read within a tagged object: numbers beyond 64 bits lose digits.
impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Value::deserialize(from).map(|value| Json::of_value(&value))
    }
}

/// `PUT /v1/tables/{table}/rows/{key}`: what is not in the headers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RowWritten {
    /// Its revision. In quotation marks it is the `ETag`, and the value for `If-Match`.
    pub revision: u64,
}

/// `GET /v1/tables/{table}/rows` and `…/keys`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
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
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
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
pub struct RowSeen {
    /// Its key.
    #[schema(value_type = String)]
    pub key: RowKey,
    /// Its value.
    #[serde(deserialize_with = "as_written")]
    #[schema(value_type = Value)]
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

fn as_written<'de, D: Deserializer<'de>>(from: D) -> Result<Json, D::Error> {
    Box::<RawValue>::deserialize(from).map(Json)
}

impl From<RowView> for RowSeen {
    fn from(row: RowView) -> Self {
        let RowView { key, value, revision, topic, session } = row;
        RowSeen { key, value: value.into(), revision: revision.0, topic, bound: session }
    }
}

/// A page of keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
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
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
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
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TableMade {
    /// Its name.
    #[schema(value_type = String)]
    pub table: TableName,
}

/// A deleted table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TableDropped {
    /// The number of deleted rows.
    pub deleted: usize,
}

/// `POST /v1/tables/{table}/ids`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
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
    fn a_value_is_kept_exactly() {
        let written = r#"{"b":123456789012345678901234567890,"a":1.10}"#;
        let value = Json::from(RowValue::new(written).expect("it is short"));
        assert_eq!(serde_json::to_string(&value).expect("it is JSON"), written);
    }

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
