//! The stored format: documents and their ids.
//!
//! | id | contents |
//! | --- | --- |
//! | `format` | the version of the format |
//! | `floor` | a tombstone whose revision is not below that of any removed tombstone |
//! | `m` and a number | the last message of some topics |
//! | `r` and a key | a row or its tombstone |

use std::ops::Range;

use aws_lc_rs::digest::{SHA256, digest};
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};

use super::error::ReqlError;
use crate::{Key, Revision, Topic, Versioned};

pub(super) const FORMAT_ID: &str = "format";
pub(super) const FLOOR_ID: &str = "floor";
/// The part of a key that an id contains, rounded up to a whole character. Ids have at most 127 bytes.
const HEAD_BYTES: usize = 96;
/// The part of its SHA-256 that follows the head of a long key.
const HASH_BYTES: usize = 20;

/// A row, a tombstone or a message.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct Document {
    pub(super) id: String,
    /// The whole key, or the topic.
    pub(super) name: String,
    pub(super) revision: u64,
    /// Random. After a failover, another write can get the revision of a write that was not committed.
    pub(super) write_id: String,
    pub(super) deleted: bool,
    #[serde(serialize_with = "to_binary", deserialize_with = "from_binary")]
    pub(super) value: Bytes,
}

/// The fields of a document that identify its last write.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct DocumentVersion {
    pub(super) id: String,
    pub(super) revision: u64,
    pub(super) write_id: String,
}

/// An item of a changefeed.
#[derive(Debug, Deserialize)]
pub(super) struct FeedItem {
    old_val: Option<DocumentVersion>,
    new_val: Option<Document>,
    /// The server has dropped items because the client read too slowly.
    error: Option<String>,
}

/// A write that a changefeed has reported.
#[derive(Debug)]
pub(super) struct ReportedWrite {
    pub(super) old: Option<DocumentVersion>,
    pub(super) new: Document,
}

impl Document {
    /// A document with a new write id; a tombstone if there is no value.
    pub(super) fn new(
        id: String,
        name: &str,
        revision: u64,
        value: Option<Bytes>,
    ) -> Result<Self, ReqlError> {
        let (deleted, value) = (value.is_none(), value.unwrap_or_default());
        Ok(Document { id, name: name.to_owned(), revision, write_id: random_id()?, deleted, value })
    }

    pub(super) fn key(&self) -> Result<Key, ReqlError> {
        let invalid = |error| format!("the document {:?} has an invalid name: {error}", self.id);
        Key::new(&self.name).map_err(|error| ReqlError::Refused(invalid(error)))
    }

    pub(super) fn versioned(self) -> Versioned {
        Versioned { value: self.value, revision: Revision::new(self.revision) }
    }
}

/// The writes in a batch of a changefeed, without removals of tombstones. Fails if items were dropped.
pub(super) fn reported_writes(batch: Vec<FeedItem>) -> Result<Vec<ReportedWrite>, ReqlError> {
    let convert = |item: FeedItem| match item.error {
        Some(why) => Some(Err(ReqlError::Failed(why))),
        None => Some(Ok(ReportedWrite { old: item.old_val, new: item.new_val? })),
    };
    batch.into_iter().filter_map(convert).collect()
}

/// Ids have the order of their keys, except for keys with the same [`head`].
pub(super) fn row_id(key: &str) -> String {
    if key.len() < HEAD_BYTES {
        return format!("r{key}");
    }
    let hash = digest(&SHA256, key.as_bytes());
    format!("r{}{}", head(key), BASE64_URL_SAFE_NO_PAD.encode(&hash.as_ref()[..HASH_BYTES]))
}

/// The part of a key that its id contains.
pub(super) fn head(key: &str) -> &str {
    &key[..key.ceil_char_boundary(HEAD_BYTES)]
}

/// A range that contains the ids of all keys with this prefix after a key. For long keys it contains others, too.
pub(super) fn row_ids(prefix: &str, after: &str) -> Range<String> {
    let id_prefix = format!("r{}", head(prefix));
    let mut end = id_prefix.trim_end_matches(char::MAX).to_owned();
    let successor = end.pop().and_then(|last| (last..=char::MAX).nth(1));
    end.extend(successor);
    format!("r{}", head(prefix.max(after))).min(end.clone())..end
}

/// Topics share 256 documents, so that unused topics take no space.
pub(super) fn topic_id(topic: &Topic) -> String {
    format!("m{}", digest(&SHA256, topic.as_str().as_bytes()).as_ref()[0])
}

/// 16 random characters that are valid in names of tables.
pub(super) fn random_id() -> Result<String, ReqlError> {
    let mut random = [0; 8];
    getrandom::fill(&mut random).map_err(|error| {
        ReqlError::NotSent(format!("cannot get random numbers from the operating system: {error}"))
    })?;
    Ok(format!("{:016x}", u64::from_le_bytes(random)))
}

fn to_binary<S: Serializer>(value: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
    json!({ "$reql_type$": "BINARY", "data": BASE64_STANDARD.encode(value) }).serialize(serializer)
}

fn from_binary<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    let binary = Value::deserialize(deserializer)?;
    let text = binary["data"].as_str().ok_or_else(|| serde::de::Error::missing_field("data"))?;
    // The server breaks the text into lines.
    let text: String = text.lines().collect();
    BASE64_STANDARD.decode(text).map(Bytes::from).map_err(serde::de::Error::custom)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keys with characters of each size around the end of the head.
    fn keys() -> Vec<String> {
        let parts = ["", "a", "ü", "\u{d7ff}", "\u{10ffff}"];
        let ends = parts.iter().flat_map(|first| parts.map(|second| format!("{first}{second}")));
        ends.flat_map(|end| [0, 92, 94, 95, 96].map(|bytes| "k".repeat(bytes) + &end)).collect()
    }

    #[test]
    fn ids_are_short_distinct_and_ordered() {
        let keys = keys();
        for a in &keys {
            assert!(row_id(a).len() <= 127, "{a}");
            for b in keys.iter().filter(|b| a < *b) {
                assert_ne!(row_id(a), row_id(b));
                assert!(row_id(a) < row_id(b) || head(a) == head(b), "{a} {b}");
            }
        }
    }

    #[test]
    fn range_contains_every_key_of_a_page() {
        let keys = keys();
        for prefix in &keys {
            for key in keys.iter().filter(|key| key.starts_with(prefix)) {
                let id = row_id(key);
                for after in keys.iter().filter(|after| *after < key) {
                    assert!(row_ids(prefix, after).contains(&id), "{prefix} {after} {key}");
                }
            }
        }
        assert_eq!(row_ids("a/", ""), "ra/".to_owned().."ra0".to_owned());
    }
}
