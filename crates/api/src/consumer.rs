//! Consumers: readers of changes whose positions are stored on the server.

use serde::{Deserialize, Serialize};
use tenure_core::{BadText, RowKey, RowValue};
use typed_builder::TypedBuilder;
use utoipa::{IntoParams, ToSchema};

use crate::code::names;
use crate::seconds::Seconds;
use crate::wire;

/// `PUT /v1/consumers/{name}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ConsumerRequest {
    /// The cursor up to which all changes are processed.
    pub cursor: String,
}

impl ConsumerRequest {
    /// The position at a cursor.
    pub fn new(cursor: String) -> Self {
        ConsumerRequest { cursor }
    }

    /// The value of the row that stores it.
    pub fn to_value(&self) -> Result<RowValue, BadText> {
        RowValue::new(serde_json::to_string(self).expect("a text is JSON"))
    }

    /// Reads the value of the row that stores it.
    pub fn from_value(value: &RowValue) -> Result<Self, serde_json::Error> {
        serde_json::from_str(value.as_str())
    }
}

/// A consumer's position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct ConsumerSeen {
    /// Its name.
    #[schema(value_type = String)]
    pub consumer: RowKey,
    /// The `after` with which to continue.
    pub cursor: String,
    /// Its revision. In quotation marks it is the `ETag`, and the value for `If-Match`.
    pub revision: u64,
}

/// `GET /v1/consumers`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
#[non_exhaustive]
pub struct ConsumersQuery {
    /// Only consumers after this one: `next` of the previous page.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[param(value_type = Option<String>)]
    pub after: Option<RowKey>,
    /// The largest number of entries, 1 to 1,000; 100 if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
}

/// A page of consumers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct Consumers {
    /// By name.
    pub consumers: Vec<ConsumerLag>,
    /// The `after` of the next page; null on the last page.
    #[schema(value_type = Option<String>)]
    pub next: Option<RowKey>,
}

/// A consumer, and how far it is behind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct ConsumerLag {
    /// Its position.
    #[serde(flatten)]
    pub position: ConsumerSeen,
    /// Whether there are changes after it.
    pub state: ConsumerState,
    /// The age of the oldest change after its position, even if the consumer's filter skips that change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub behind: Option<Seconds>,
}

names! {
    /// Whether a consumer has processed all changes.
    ConsumerState {
        /// There is no change after its position.
        Current = "current",
        /// There are changes after its position.
        Behind = "behind",
        /// Some changes after its position are no longer kept.
        Expired = "expired",
        /// The changes after its position could not be read in time.
        Unknown = "unknown",
    }
}
