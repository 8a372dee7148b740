//! All queries of the driver. A ReQL term is `[type, arguments, options]`, or a value that is not an array.

use std::ops::Range;

use serde_json::{Value, json};

use super::document::{Document, DocumentVersion, FLOOR_ID, FORMAT_ID, row_ids};
use crate::BadUrl;

/// The name of the table, and the default name of the database.
pub(super) const TABLE_NAME: &str = "tenure";

/// Values of `Term.TermType` in the protocol.
const MAKE_ARRAY: u8 = 2;
const VAR: u8 = 10;
const DB: u8 = 14;
const TABLE: u8 = 15;
const GET: u8 = 16;
const EQ: u8 = 17;
const LT: u8 = 19;
const GET_FIELD: u8 = 31;
const PLUCK: u8 = 33;
const FILTER: u8 = 39;
const ORDER_BY: u8 = 41;
const REPLACE: u8 = 55;
const DB_CREATE: u8 = 57;
const TABLE_CREATE: u8 = 60;
const TABLE_DROP: u8 = 61;
const TABLE_LIST: u8 = 62;
const BRANCH: u8 = 65;
const AND: u8 = 67;
const FUNC: u8 = 69;
const GET_ALL: u8 = 78;
const IS_EMPTY: u8 = 86;
const DEFAULT: u8 = 92;
const SYNC: u8 = 138;
const CHANGES: u8 = 152;
const CONFIG: u8 = 174;
const BETWEEN: u8 = 182;

/// Builds the queries for one database.
pub(super) struct Queries {
    database: String,
}

impl Queries {
    /// `path` is that of the URL.
    pub(super) fn new(path: &str) -> Result<Self, BadUrl> {
        let name = path.trim_end_matches('/');
        let invalid = |why: &str| Err(BadUrl::Part { part: "the path", why: why.into() });
        if !name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-')) {
            return invalid(
                "must have only letters, digits, `_` and `-`; in a password, write `/` as %2F",
            );
        }
        if name == "rethinkdb" {
            return invalid("names the system database: use another one");
        }
        Ok(Queries { database: if name.is_empty() { TABLE_NAME } else { name }.to_owned() })
    }

    /// The document, or else the floor. The server reads the floor second, so it covers a tombstone that was just removed.
    pub(super) fn read_or_floor(&self, id: &str) -> Value {
        json!([DEFAULT, [[GET, [self.committed(), id]], [GET, [self.committed(), FLOOR_ID]]]])
    }

    /// Writes the document if the present one has a value and the revision before it.
    pub(super) fn replace_row(&self, new: &Document) -> Value {
        let has_value = json!([EQ, [field("deleted"), false]]);
        let matches = json!([AND, [has_value, [EQ, [field("revision"), new.revision - 1]]]]);
        self.replace_if(&new.id, json!([DEFAULT, [matches, false]]), json!(new))
    }

    /// Writes the document if there is none, or a tombstone with a lower revision.
    pub(super) fn replace_absent(&self, new: &Document) -> Value {
        let matches = json!([AND, [field("deleted"), [LT, [field("revision"), new.revision]]]]);
        self.replace_if(&new.id, json!([DEFAULT, [matches, true]]), json!(new))
    }

    /// Removes a document if it still has this version.
    pub(super) fn remove(&self, version: &DocumentVersion) -> Value {
        let matches = json!([EQ, [field("write_id"), version.write_id]]);
        self.replace_if(&version.id, json!([DEFAULT, [matches, false]]), Value::Null)
    }

    /// Messages need not survive a crash, so they do not wait for the disk.
    pub(super) fn publish(&self, message: &Document) -> Value {
        let document = json!([GET, [self.table(), message.id]]);
        json!([REPLACE, [document, message], { "durability": "soft" }])
    }

    /// The documents with a value, in the order of their ids.
    pub(super) fn rows(&self, ids: Range<String>) -> Value {
        let ordered = json!([ORDER_BY, [between(self.committed(), ids)], { "index": "id" }]);
        json!([FILTER, [ordered, { "deleted": false }]])
    }

    pub(super) fn tombstones(&self) -> Value {
        let rows = between(self.committed(), row_ids("", ""));
        versions_of(json!([FILTER, [rows, { "deleted": true }]]))
    }

    pub(super) fn versions(&self, ids: impl IntoIterator<Item = String>) -> Value {
        versions_of(get_all(self.committed(), ids))
    }

    pub(super) fn row_changes(&self) -> Value {
        json!([CHANGES, [between(self.table(), row_ids("", ""))]])
    }

    pub(super) fn changes_of(&self, ids: impl IntoIterator<Item = String>) -> Value {
        json!([CHANGES, [get_all(self.table(), ids)]])
    }

    /// Waits until all earlier writes are committed.
    pub(super) fn sync(&self) -> Value {
        json!([SYNC, [self.table()]])
    }

    pub(super) fn create_database(&self) -> Value {
        json!([DB_CREATE, [self.database]])
    }

    pub(super) fn table_names(&self) -> Value {
        json!([TABLE_LIST, [[DB, [self.database]]]])
    }

    pub(super) fn create_table(&self, name: &str, replicas: usize) -> Value {
        json!([TABLE_CREATE, [[DB, [self.database]], name], { "replicas": replicas }])
    }

    pub(super) fn drop_table(&self, name: &str) -> Value {
        json!([TABLE_DROP, [[DB, [self.database]], name]])
    }

    pub(super) fn table_config(&self) -> Value {
        json!([CONFIG, [self.table()]])
    }

    pub(super) fn is_table_empty(&self) -> Value {
        json!([IS_EMPTY, [self.committed()]])
    }

    pub(super) fn read_format(&self) -> Value {
        json!([GET, [self.committed(), FORMAT_ID]])
    }

    /// Stores the version of the format unless there is one.
    pub(super) fn create_format(&self, version: u64) -> Value {
        let format = json!({ "id": FORMAT_ID, "version": version });
        self.replace_if(FORMAT_ID, json!([EQ, [present(), null]]), format)
    }

    fn replace_if(&self, id: &str, condition: Value, new: Value) -> Value {
        let function = json!([FUNC, [[MAKE_ARRAY, [1]], [BRANCH, [condition, new, present()]]]]);
        json!([REPLACE, [[GET, [self.table(), id]], function], { "durability": "hard" }])
    }

    fn table(&self) -> Value {
        json!([TABLE, [[DB, [self.database]], TABLE_NAME]])
    }

    /// The table for reads. Other modes return stale values, and writes that are not committed.
    fn committed(&self) -> Value {
        json!([TABLE, [[DB, [self.database]], TABLE_NAME], { "read_mode": "majority" }])
    }
}

/// The document that a `replace` finds, or `null`.
fn present() -> Value {
    json!([VAR, [1]])
}

fn field(name: &str) -> Value {
    json!([GET_FIELD, [present(), name]])
}

fn between(table: Value, ids: Range<String>) -> Value {
    json!([BETWEEN, [table, ids.start, ids.end]])
}

fn get_all(table: Value, ids: impl IntoIterator<Item = String>) -> Value {
    let arguments: Value = std::iter::once(table).chain(ids.into_iter().map(Value::from)).collect();
    json!([GET_ALL, arguments])
}

fn versions_of(documents: Value) -> Value {
    json!([PLUCK, [documents, "id", "revision", "write_id"]])
}
