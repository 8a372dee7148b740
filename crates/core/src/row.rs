//! The rule of tables: whether a write may happen, and the row after it. The rule is a pure function of the
//! stored row and the write, so every backend decides in the same way.

use std::fmt;

use arcstr::ArcStr;
use serde::{Deserialize, Serialize};

use crate::answer::Refusal;
use crate::caller::Caller;
use crate::id::{RequestKey, Revision, SessionHandle, SessionId};
use crate::limits;
use crate::text::{BadText, RequestId, RowKey, TableName, Topic};

/// The name of a row: its table and its key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RowName {
    table: TableName,
    key: RowKey,
}

impl RowName {
    /// An error if both are too long together.
    pub fn new(table: TableName, key: RowKey) -> Result<Self, BadText> {
        let (bytes, max) = (table.as_str().len() + key.as_str().len(), limits::ROW_NAME_BYTES_MAX);
        if bytes > max { Err(BadText::TooLong { bytes, max }) } else { Ok(RowName { table, key }) }
    }

    /// Its table.
    pub fn table(&self) -> &TableName {
        &self.table
    }

    /// Its key.
    pub fn key(&self) -> &RowKey {
        &self.key
    }
}

/// `table/key`, to which the prefixes of API keys apply.
impl fmt::Display for RowName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.table, self.key)
    }
}

impl fmt::Debug for RowName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// The value of a row: JSON as the client wrote it. The rules do not read it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RowValue(ArcStr);

impl RowValue {
    /// An error if the JSON is too long or nested too deeply.
    pub fn new(json: impl AsRef<str>) -> Result<Self, BadText> {
        let (json, max) = (json.as_ref(), limits::VALUE_BYTES_MAX);
        if json.len() > max {
            return Err(BadText::TooLong { bytes: json.len(), max });
        }
        let (levels, max) = (nesting_depth(json), limits::VALUE_LEVELS_MAX);
        if levels > max {
            return Err(BadText::TooDeep { levels, max });
        }
        Ok(RowValue(ArcStr::from(json)))
    }

    /// The JSON.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for RowValue {
    // The value may be secret and must not appear in logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RowValue({} bytes)", self.0.len())
    }
}

/// The deepest nesting of lists and objects in a JSON text.
fn nesting_depth(json: &str) -> usize {
    let (mut open, mut most) = (0_usize, 0);
    let (mut in_text, mut is_escaped) = (false, false);
    for byte in json.bytes() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => in_text = !in_text,
            b'[' | b'{' if !in_text => {
                open += 1;
                most = most.max(open);
            }
            b']' | b'}' if !in_text => open = open.saturating_sub(1),
            _ => {}
        }
    }
    most
}

/// A stored row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// What it has.
    pub value: RowValue,
    /// The revision of its last write.
    pub revision: Revision,
    /// The topic.
    pub topic: Option<Topic>,
    /// The session with which the row ends.
    pub session: Option<SessionId>,
    /// Hash of the id of the request that wrote it, so that a retry gets the same answer.
    pub request: Option<RequestKey>,
    /// Whether that request created the row.
    pub created: bool,
}

impl Row {
    /// Bytes that count towards [`limits::ROWS_BYTES_MAX`].
    pub(crate) fn bytes(&self) -> usize {
        self.value.as_str().len()
    }
}

/// The precondition of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// The row does not exist.
    Absent,
    /// The row exists.
    Present,
    /// The row has this revision.
    At(Revision),
}

/// What a write does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Put {
    /// Sets the value. Without a topic or session, the row keeps the one that it has.
    Value {
        /// The new value.
        value: RowValue,
        /// The new topic.
        topic: Option<Topic>,
        /// The session with which the row ends.
        session: Option<SessionHandle>,
    },
    /// Deletes the row.
    Nothing,
}

/// Writes or deletes a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteRow {
    /// The client that sends the request.
    pub caller: Caller,
    /// Which row.
    pub name: RowName,
    /// The precondition.
    pub condition: Condition,
    /// The new content.
    pub put: Put,
    /// The request id.
    pub request: Option<RequestId>,
}

/// The result of a successful write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowWritten {
    /// The revision of the write.
    pub revision: Revision,
    /// Whether the row did not exist before.
    pub created: bool,
}

/// What a permitted write does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RowDecision {
    /// Stores this row; `None`: deletes it.
    Write(Option<Row>),
    /// Changes nothing: the request was executed before, and this was its result.
    Repeated(RowWritten),
}

impl WriteRow {
    /// Decides on the write, given the stored row. `revision` is the revision that the write will have.
    pub fn rule(&self, found: Option<&Row>, revision: Revision) -> Result<RowDecision, Refusal> {
        let request = self.request_key();
        if let Some(row) = found.filter(|row| request.is_some() && row.request == request) {
            return self.repeated(row);
        }
        match (self.condition, found) {
            (Condition::Absent, Some(row)) => {
                return Err(Refusal::RowExists { revision: row.revision });
            }
            (Condition::Present | Condition::At(_), None) => return Err(Refusal::RowAbsent),
            // A row that does not exist cannot be deleted, whatever the precondition.
            (Condition::Absent, None) if self.put == Put::Nothing => {
                return Err(Refusal::RowAbsent);
            }
            (Condition::At(expected), Some(row)) if row.revision != expected => {
                return Err(Refusal::RowConflict { revision: row.revision });
            }
            _ => {}
        }
        let Put::Value { value, topic, session } = &self.put else {
            return Ok(RowDecision::Write(None));
        };
        Ok(RowDecision::Write(Some(Row {
            value: value.clone(),
            revision,
            topic: topic.clone().or_else(|| found?.topic.clone()),
            session: session.map(|handle| handle.id).or_else(|| found?.session),
            request,
            created: found.is_none(),
        })))
    }

    fn repeated(&self, row: &Row) -> Result<RowDecision, Refusal> {
        let is_same = match &self.put {
            Put::Value { value, topic, session } => {
                let session = session.map(|handle| handle.id);
                *value == row.value
                    && (topic.is_none() || *topic == row.topic)
                    && (session.is_none() || session == row.session)
            }
            Put::Nothing => false,
        };
        if !is_same {
            return Err(Refusal::RequestIdReused);
        }
        Ok(RowDecision::Repeated(RowWritten { revision: row.revision, created: row.created }))
    }

    fn request_key(&self) -> Option<RequestKey> {
        let text = self.request.as_ref()?.as_str();
        Some(RequestKey::of(&[b"row", self.caller.key.as_str().as_bytes(), text.as_bytes()]))
    }
}

/// Takes unique ids from the counter of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TakeIds {
    /// The client that sends the request.
    pub caller: Caller,
    /// The table.
    pub table: TableName,
    /// Number of ids, 1 to [`limits::IDS_MAX`].
    pub count: u64,
    /// The request id.
    pub request: Option<RequestId>,
}

/// A range of unique ids that begins with `first`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ids {
    /// The first id.
    pub first: u64,
    /// Number of ids.
    pub count: u64,
}

/// The id counter of a table. It gives each id once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdCounter {
    last: u64,
    /// The latest request and its ids, to recognise a retry.
    taken: Option<(RequestKey, Ids)>,
}

impl IdCounter {
    /// Continues after this id.
    pub fn after(last: u64) -> Self {
        IdCounter { last, taken: None }
    }

    /// The latest id; 0: none yet.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// Leaves out the next `count` ids.
    pub fn skip(&mut self, count: u64) {
        self.last += count;
    }

    /// Takes ids. A retry of the latest request gets the same ids; a retry of an earlier one gets new ids.
    pub fn take(&mut self, take: &TakeIds) -> Result<Ids, Refusal> {
        let text = take.request.as_ref().map(|request| request.as_str().as_bytes());
        let key = take.caller.key.as_str().as_bytes();
        let request = text.map(|text| RequestKey::of(&[b"ids", key, text]));
        if let Some((_, ids)) = self.taken.filter(|(by, _)| Some(*by) == request) {
            return if ids.count == take.count { Ok(ids) } else { Err(Refusal::RequestIdReused) };
        }
        if take.count == 0 || take.count > limits::IDS_MAX {
            return Err(Refusal::Invalid { field: "count", why: "must be 1 to 1,000,000" });
        }
        let ids = Ids { first: self.last + 1, count: take.count };
        // Ids stay below 2⁵³, so that every JSON reader keeps them exact.
        if ids.first + ids.count > limits::TOKEN_END {
            let max = limits::TOKEN_END;
            return Err(Refusal::Limit(crate::DeniedBy { limit: "ids", max }));
        }
        self.last += take.count;
        self.taken = request.map(|request| (request, ids));
        Ok(ids)
    }
}
