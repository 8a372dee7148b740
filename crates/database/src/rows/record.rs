//! Records of rows and tables as they are stored.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tenure_core::{
    IdCounter, PreviousRow, Revision, Row, RowAction, RowChange, RowKey, RowName, SessionId,
    TableName, Topic, WallTime,
};
use tenure_store::{Key, Prefix};

use crate::record::{Authors, BadRecord, decode, encode};

/// Prefix of the keys of rows.
const ROWS: &str = "rows/";

pub(super) fn row_key(name: &RowName) -> Key {
    Key::new(&format!("{ROWS}{name}")).expect("a row's name with 5 bytes before it is a key")
}

/// The key of a table's own record. It is before those of its rows, whose names are not empty.
pub(super) fn table_key(table: &TableName) -> Key {
    Key::new(&format!("{ROWS}{table}/")).expect("a table's name with 6 bytes around it is a key")
}

/// A key after all records of a table and before the next table: `0` follows `/`.
pub(super) fn after_table(table: &TableName) -> Key {
    Key::new(&format!("{ROWS}{table}0")).expect("a table's name with 6 bytes around it is a key")
}

/// The prefix of all tables.
pub(super) fn all_tables() -> Prefix {
    Prefix::new(ROWS).expect("a word is a prefix")
}

/// The table of a record, and the name of its row. The name is empty for the table's own record.
pub(super) fn parts_of(key: &Key) -> Option<(TableName, &str)> {
    let (table, key) = key.as_str().strip_prefix(ROWS)?.split_once('/')?;
    Some((TableName::stored(table).ok()?, key))
}

/// The row that a record belongs to.
pub(super) fn row_of(key: &Key) -> Option<RowName> {
    let (table, key) = parts_of(key)?;
    RowName::new(table, RowKey::new(key).ok()?).ok()
}

/// The record of a row. The order of the fields is part of the format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RowRecord {
    // Must be the first field, for `Author::authorship_in`.
    pub(super) authors: Authors,
    /// Whether this write changed the row. If not, it only confirmed it.
    pub(super) is_change: bool,
    /// The row before this write, for readers of changes.
    pub(super) previous: Option<PreviousRow>,
    pub(super) content: RowContent,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum RowContent {
    /// The row exists.
    Row(Row),
    /// The row was deleted. The record stops delayed writes, and readers of changes learn what was deleted.
    Deleted { revision: Revision, topic: Option<Topic>, session: Option<SessionId> },
}

impl RowContent {
    pub(super) fn deleted(row: Option<&Row>, revision: Revision) -> Self {
        let (topic, session) = row.map(|row| (row.topic.clone(), row.session)).unwrap_or_default();
        RowContent::Deleted { revision, topic, session }
    }

    pub(super) fn revision(&self) -> Revision {
        match self {
            RowContent::Row(row) => row.revision,
            RowContent::Deleted { revision, .. } => *revision,
        }
    }
}

impl RowRecord {
    /// The time of the write follows the record, where earlier versions ignore it.
    pub(super) fn encode(&self, at: WallTime) -> Bytes {
        encode(&(self, at))
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, BadRecord> {
        decode(bytes)
    }
}

/// What the write of a record changed. `None`: nothing, or it is not the record of a row.
pub(crate) fn change_of(key: &Key, value: &[u8]) -> Option<RowChange> {
    let name = row_of(key)?;
    let (record, at) = match decode::<(RowRecord, WallTime)>(value) {
        Ok((record, at)) => (record, Some(at)),
        Err(_) => (RowRecord::decode(value).ok()?, None),
    };
    if !record.is_change {
        return None;
    }
    let (revision, previous) = (record.content.revision(), record.previous);
    Some(match record.content {
        RowContent::Row(row) => RowChange {
            revision,
            name,
            action: if row.created { RowAction::Created } else { RowAction::Set },
            value: Some(row.value),
            topic: row.topic,
            session: row.session,
            previous,
            at,
        },
        RowContent::Deleted { topic, session, .. } => {
            let action = RowAction::Deleted;
            RowChange { revision, name, action, value: None, topic, session, previous, at }
        }
    })
}

/// The row after a write, for the checks of the simulation. `None`: it is not the record of a row.
#[cfg(feature = "injected-bugs")]
pub(crate) fn row_written(key: &Key, value: &[u8]) -> Option<(Revision, Option<Row>)> {
    row_of(key)?;
    let content = RowRecord::decode(value).ok()?.content;
    let revision = content.revision();
    Some(match content {
        RowContent::Row(row) => (revision, Some(row)),
        RowContent::Deleted { .. } => (revision, None),
    })
}

/// A table's own record. The order of the fields is part of the format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TableRecord {
    // Must be the first field, for `Author::authorship_in`.
    pub(super) authors: Authors,
    /// Whether the table exists even without rows.
    pub(super) made: bool,
    /// Stays after the table is deleted, so that a new table of the same name does not reuse ids.
    pub(super) ids: IdCounter,
}

impl TableRecord {
    pub(super) fn encode(&self) -> Bytes {
        encode(self)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, BadRecord> {
        decode(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(table: &str, key: &str) -> RowName {
        RowName::new(TableName::new(table).unwrap(), RowKey::new(key).unwrap()).unwrap()
    }

    #[test]
    fn longest_row_name_is_a_valid_key() {
        let table = "t".repeat(tenure_core::limits::TABLE_BYTES_MAX);
        let key = "k".repeat(tenure_core::limits::ROW_NAME_BYTES_MAX - table.len());
        let name = name(&table, &key);
        assert_eq!(row_of(&row_key(&name)), Some(name));
    }

    #[test]
    fn record_is_read_with_and_without_its_time() {
        // Written by a program that stored no time.
        let old = include_bytes!("../../tests/written/row");
        let record = RowRecord::decode(old).unwrap();
        let change = |value: &[u8]| change_of(&row_key(&name("t", "k")), value).unwrap();
        assert_eq!(change(old).value.unwrap().as_str(), r#"{"a":1}"#);
        let time_of = |value: &[u8]| change(value).at;
        assert_eq!(time_of(old), None);
        assert_eq!(time_of(&record.encode(WallTime(7))), Some(WallTime(7)));
        assert_eq!(RowRecord::decode(&record.encode(WallTime(7))).unwrap(), record);
    }

    #[test]
    fn records_of_a_table_are_adjacent() {
        let table = TableName::new("a").unwrap();
        let others = ["a-b", "a.b", "a0", "a_", "aa"];
        for key in ["/", "0", "\u{10fffd}"] {
            let row = row_key(&name("a", key));
            assert!(table_key(&table) < row && row < after_table(&table), "{key}");
            for other in others {
                let other = row_key(&name(other, "k"));
                assert!(other < table_key(&table) || other > after_table(&table), "{other}");
            }
        }
    }
}
