//! Decodes committed records for the checks of the simulation.

use tenure_core::{Change, LockView, Revision, Row, SessionEnd, SessionId};
use tenure_runtime::Moment;
use tenure_store::Key;

use crate::locks::record::{LockRecord, lock_of};
use crate::locks::snapshot::RecordSnapshot;
use crate::rows::record::row_written;
use crate::sessions::entry::unknown_session;
use crate::sessions::record::{SessionRecord, session_of};

/// A record as it was written.
#[derive(Clone, Debug)]
pub enum Inspected {
    /// The record of a lock.
    Lock {
        /// The lock as of the write. Grants of sessions have no time left in it, since that is not part of this
        /// record.
        view: Box<LockView>,
        /// What the write changed.
        changes: Vec<Change>,
    },
    /// The record of a session.
    Session {
        /// The session.
        id: SessionId,
        /// How it ended, if it did.
        ended: Option<SessionEnd>,
    },
    /// The record of a row.
    Row {
        /// The revision of the row, or of its deletion.
        revision: Revision,
        /// The row; `None`: it was deleted.
        row: Option<Row>,
    },
}

/// Decodes a value. `None`: the record belongs to no lock, session or row.
pub fn inspect(key: &str, value: &[u8]) -> Option<Inspected> {
    let key = Key::new(key).ok()?;
    if let Some(id) = session_of(&key) {
        let record = SessionRecord::decode(value).ok()?;
        return Some(Inspected::Session { id, ended: record.ended });
    }
    if let Some((revision, row)) = row_written(&key, value) {
        return Some(Inspected::Row { revision, row });
    }
    let name = lock_of(&key)?;
    let record = LockRecord::decode(value).ok()?;
    let changes = record.changes.clone();
    let snapshot = RecordSnapshot {
        expected: tenure_store::Expected::Absent,
        format: record.format,
        record: Some(record.into()),
        floor: 0,
        token_floor: 0,
        initial_time: tenure_core::Time::ZERO,
        first_ticket: 0,
        seen_at: Moment::default(),
        age: std::time::Duration::ZERO,
        read_at: Moment::default(),
    };
    let mut machine = snapshot.open().ok()?;
    let now = machine.now();
    for id in machine.sessions_named() {
        machine.attach_session(&unknown_session(id).session, now);
    }
    Some(Inspected::Lock { view: Box::new(machine.lock(&name)), changes })
}
