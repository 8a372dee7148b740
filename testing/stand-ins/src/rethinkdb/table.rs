//! The documents of a table, and its changefeeds.

use std::collections::BTreeMap;
use std::ops::Range;

use serde_json::{Value, json};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::wire::{Failure, OP_FAILED, OP_INDETERMINATE, QUERY_LOGIC};

const ID_BYTES_MAX: usize = 127;
/// The server breaks base64 into lines of this length.
const LINE_BYTES: usize = 76;

/// What happens to a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// It is rejected, because the table has no primary replica.
    NoPrimary,
    /// Changefeeds report it, but the primary replica fails before it is committed.
    NotCommitted,
    /// It succeeds, but the queues of the changefeeds are full.
    FeedOverflow,
}

/// The ids that a query selects.
pub(super) enum Selection {
    Between(Range<String>),
    Listed(Vec<Value>),
}

impl Selection {
    pub(super) fn contains(&self, id: &str) -> bool {
        match self {
            Selection::Between(ids) => (ids.start.as_str()..ids.end.as_str()).contains(&id),
            Selection::Listed(ids) => ids.iter().any(|listed| listed == id),
        }
    }
}

pub(super) struct Table {
    pub(super) config: Value,
    pub(super) documents: BTreeMap<String, Value>,
    pub(super) fault: Option<Fault>,
    changefeeds: Vec<(Selection, UnboundedSender<Value>)>,
}

impl Table {
    pub(super) fn new(database: &Value, name: &Value, replicas: u64) -> Self {
        let replicas: Value = (0..replicas).map(|number| format!("server_{number}")).collect();
        let config = json!({
            "db": database,
            "name": name,
            "durability": "hard",
            "write_acks": "majority",
            "primary_key": "id",
            "shards": [{ "replicas": replicas, "nonvoting_replicas": [] }],
        });
        Table { config, documents: BTreeMap::new(), fault: None, changefeeds: Vec::new() }
    }

    /// The document, or `null`.
    pub(super) fn get(&self, id: &str) -> Result<Value, Failure> {
        if id.len() > ID_BYTES_MAX {
            return Err(Failure(QUERY_LOGIC, format!("the id has {} bytes", id.len())));
        }
        Ok(self.documents.get(id).cloned().unwrap_or_default())
    }

    /// Stores a document, or removes it if `new` is `null`. Returns the counts of the response.
    pub(super) fn replace(&mut self, id: &str, mut new: Value) -> Result<Value, Failure> {
        if let Some(Value::String(base64)) = new.pointer_mut("/value/data") {
            *base64 = in_lines(base64);
        }
        let old = self.get(id)?;
        if old == new {
            return Ok(counts("unchanged"));
        }
        let change = json!({ "old_val": old, "new_val": new });
        match self.fault.take() {
            None => self.report(id, &change),
            Some(Fault::FeedOverflow) => self.report(id, &json!({ "error": "skipped 1 elements" })),
            Some(Fault::NoPrimary) => {
                return Err(Failure(OP_FAILED, "primary replica not available".into()));
            }
            Some(Fault::NotCommitted) => {
                self.report(id, &change);
                return Err(Failure(OP_INDETERMINATE, "lost contact with primary replica".into()));
            }
        }
        if new.is_null() {
            self.documents.remove(id);
            return Ok(counts("deleted"));
        }
        self.documents.insert(id.to_owned(), new);
        Ok(counts(if old.is_null() { "inserted" } else { "replaced" }))
    }

    pub(super) fn changefeed(&mut self, selection: Selection) -> UnboundedReceiver<Value> {
        let (sender, receiver) = unbounded_channel();
        self.changefeeds.push((selection, sender));
        receiver
    }

    pub(super) fn open_changefeeds(&self) -> usize {
        self.changefeeds.iter().filter(|(_, sender)| !sender.is_closed()).count()
    }

    fn report(&mut self, id: &str, item: &Value) {
        self.changefeeds
            .retain(|(ids, sender)| !ids.contains(id) || sender.send(item.clone()).is_ok());
    }
}

/// The result of a write of one document.
fn counts(outcome: &str) -> Value {
    let outcomes = ["deleted", "errors", "inserted", "replaced", "skipped", "unchanged"];
    outcomes.into_iter().map(|name| (name, u8::from(name == outcome))).collect()
}

fn in_lines(base64: &str) -> String {
    let whole: String = base64.lines().collect();
    let lines: Vec<_> = whole.as_bytes().chunks(LINE_BYTES).map(String::from_utf8_lossy).collect();
    lines.join("\r\n")
}
