//! Names and contents of the objects in the table.
//!
//! | name | contents |
//! | --- | --- |
//! | `format` | the version of this layout, and the identity of the table |
//! | `h/BUCKET` | the head: the latest entry of the bucket |
//! | `l/BUCKET/RING/SLOT` | the log: earlier entries |
//! | `r/KEY` | a row: the entry that wrote it, or nothing before its creation |

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::{Buf, BufMut, Bytes};

use super::error::RequestError;
use super::protocol::{self, Condition, Object, ObjectVersion};
use crate::{Cursor, Key, MESSAGE_BYTES_MAX, Revision, VALUE_BYTES_MAX, Versioned};

pub(super) const FORMAT_NAME: &str = "format";
const FORMAT: &[u8] = b"tenure 1 ";
pub(super) const KEY_BUCKETS: usize = 16;
/// Revisions count steps of this length since this Unix time. They stay below 2⁴⁹ until 2095.
const REVISION_STEP_MICROS: u64 = 4;
const REVISION_START_MICROS: u64 = 1_700_000_000_000_000;

/// An entry is logged in the first ring that it fits, which bounds the log of a bucket at about 10 MiB.
pub(super) const RINGS: [Ring; 3] = [
    Ring { slots: 1_024, entry_bytes_max: 2_048 },
    Ring { slots: 64, entry_bytes_max: MESSAGE_BYTES_MAX + 1_024 },
    Ring { slots: 4, entry_bytes_max: VALUE_BYTES_MAX },
];

/// A ring buffer of objects.
pub(super) struct Ring {
    pub(super) slots: usize,
    pub(super) entry_bytes_max: usize,
}

impl Ring {
    pub(super) fn slot_name(&self, bucket: BucketId, number: u64) -> String {
        format!("l/{}/{}/{}", bucket.0, self.slots, number % self.slots as u64)
    }
}

#[derive(Clone, Copy)]
pub(super) struct BucketId(pub(super) usize);

impl BucketId {
    pub(super) const MESSAGES: Self = BucketId(KEY_BUCKETS);

    pub(super) fn of(key: &Key) -> Self {
        BucketId(crc32fast::hash(key.as_str().as_bytes()) as usize % KEY_BUCKETS)
    }

    pub(super) fn head_name(self) -> String {
        format!("h/{}", self.0)
    }
}

/// Distinguishes a table from a lost one of the same name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct TableIdentity {
    created_micros: u64,
}

impl TableIdentity {
    pub(super) fn new(now: SystemTime) -> Self {
        let created = now.duration_since(UNIX_EPOCH).unwrap_or_default();
        TableIdentity { created_micros: created.as_micros() as u64 }
    }

    pub(super) fn encode(self) -> Vec<u8> {
        [FORMAT, &self.created_micros.to_le_bytes()].concat()
    }

    pub(super) fn decode(value: &[u8]) -> Result<Self, RequestError> {
        let created = value.strip_prefix(FORMAT).and_then(|rest| rest.try_into().ok());
        let created = created.ok_or_else(RequestError::foreign_table)?;
        Ok(TableIdentity { created_micros: u64::from_le_bytes(created) })
    }

    /// The cursor after these entries, one for each bucket of keys.
    pub(super) fn cursor(self, numbers: impl Iterator<Item = u64>) -> Cursor {
        let writes: Vec<_> =
            numbers.map(|number| number.saturating_sub(self.floor()).to_string()).collect();
        Cursor::new(format!("{}:{}", self.created_micros, writes.join(".")))
    }

    /// Returns `None` if the cursor is not one of this table.
    pub(super) fn parse_cursor(self, cursor: &Cursor) -> Option<[u64; KEY_BUCKETS]> {
        let writes = cursor.as_str().strip_prefix(&format!("{}:", self.created_micros))?;
        let numbers = writes.split('.').map(|count| self.floor().checked_add(count.parse().ok()?));
        numbers.collect::<Option<Vec<_>>>()?.try_into().ok()
    }

    /// The number before the first entry of each bucket. It is above all numbers of a lost table, because a write takes
    /// longer than a step.
    fn floor(self) -> u64 {
        self.created_micros.saturating_sub(REVISION_START_MICROS) / REVISION_STEP_MICROS
    }
}

/// A write or a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LogEntry {
    /// The revision. The numbers of a bucket have no gap.
    pub(super) number: u64,
    /// The version of the row that this entry replaces; zero for a message.
    pub(super) replaces: ObjectVersion,
    /// The key or the topic.
    pub(super) key: Key,
    pub(super) value: Option<Bytes>,
}

impl LogEntry {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        bytes.put_u64_le(self.number);
        bytes.put_u64_le(self.replaces.0);
        bytes.put_slice(&protocol::length(self.key.as_str().len()));
        bytes.put_slice(self.key.as_str().as_bytes());
        bytes.put_u8(self.value.is_some().into());
        bytes.put_slice(self.value.as_deref().unwrap_or_default());
        bytes
    }

    /// Returns `None` for an absent or empty object.
    pub(super) fn of(object: Option<Object>) -> Result<Option<Self>, RequestError> {
        let value = object.map(|object| object.value).filter(|value| !value.is_empty());
        value.map(|value| Self::decode(value).ok_or_else(RequestError::foreign_table)).transpose()
    }

    pub(super) fn decode(mut bytes: Bytes) -> Option<Self> {
        let number = bytes.try_get_u64_le().ok().filter(|number| *number < u64::MAX)?;
        let replaces = ObjectVersion(bytes.try_get_u64_le().ok()?);
        let key = parse_key(&protocol::take_sized(&mut bytes).ok()?)?;
        let has_value = bytes.try_get_u8().ok()? != 0;
        // A copy, so that a small value does not keep a large response in memory.
        let value = has_value.then(|| Bytes::copy_from_slice(&bytes));
        Some(LogEntry { number, replaces, key, value })
    }

    pub(super) fn row(&self) -> Option<Versioned> {
        self.value.clone().map(|value| Versioned { value, revision: Revision::new(self.number) })
    }
}

pub(super) struct BucketHead {
    /// Holds until the next commit.
    pub(super) unchanged: Condition,
    pub(super) number: u64,
    /// `None` before the first write.
    pub(super) entry: Option<LogEntry>,
}

impl BucketHead {
    pub(super) fn of(object: Option<Object>, table: TableIdentity) -> Result<Self, RequestError> {
        let unchanged =
            object.as_ref().map_or(Condition::Absent, |head| Condition::At(head.version));
        let entry = LogEntry::of(object)?;
        let number = entry.as_ref().map_or(table.floor(), |entry| entry.number);
        Ok(BucketHead { unchanged, number, entry })
    }

    /// The value of a key, given its row as read after this head.
    pub(super) fn resolve(
        &self,
        key: &Key,
        row: Option<Object>,
    ) -> Result<Option<Versioned>, RequestError> {
        match &self.entry {
            Some(entry) if entry.key == *key => Ok(entry.row()),
            _ => Ok(LogEntry::of(row)?.and_then(|entry| entry.row())),
        }
    }
}

pub(super) fn row_name(key: &Key) -> String {
    format!("r/{key}")
}

/// Returns `None` if the object is not a row.
pub(super) fn parse_row_name(name: &[u8]) -> Option<Key> {
    parse_key(name.strip_prefix(b"r/")?)
}

fn parse_key(bytes: &[u8]) -> Option<Key> {
    Key::new(std::str::from_utf8(bytes).ok()?).ok()
}
