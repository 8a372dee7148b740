//! What is known of rows without reading them: their number, the rows of each session, and the records of deleted
//! rows.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::{RequestKey, SessionId};
use tenure_runtime::Moment;
use tenure_store::{Key, Revision};

use crate::rows::record::{RowContent, RowRecord};

/// Most records of deleted rows that are kept for later deletion. The oldest ones are left to the next start of a
/// server.
const TOMBSTONES_MAX: usize = 1_000_000;

#[derive(Debug, Default)]
pub(crate) struct RowIndex {
    known: Mutex<KnownRows>,
}

#[derive(Debug, Default)]
struct KnownRows {
    /// Hashes of the keys of existing rows.
    present: HashSet<u64>,
    bound: HashMap<SessionId, BTreeSet<Key>>,
    /// Oldest first.
    deleted: VecDeque<(Moment, Key, Revision)>,
}

impl RowIndex {
    /// Updates what is known of a row.
    pub(super) fn observe(
        &self,
        key: &Key,
        revision: Revision,
        record: &RowRecord,
        now: Moment,
        revision_floor: u64,
    ) {
        let number = RequestKey::of(&[key.as_str().as_bytes()]).short();
        let mut known = self.known.lock();
        match &record.content {
            RowContent::Row(row) => {
                known.present.insert(number);
                if let Some(id) = row.session {
                    known.bound.entry(id).or_default().insert(key.clone());
                }
            }
            RowContent::Deleted { revision: last, session, .. } => {
                known.present.remove(&number);
                if let Some(id) = session
                    && let Some(keys) = known.bound.get_mut(id)
                {
                    keys.remove(key);
                }
                // A new row starts above this floor. The record can go only if that is not below the last revision.
                if last.0 <= revision_floor {
                    known.deleted.push_back((now, key.clone(), revision));
                }
                if known.deleted.len() > TOMBSTONES_MAX {
                    known.deleted.pop_front();
                }
            }
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.known.lock().present.len()
    }

    /// The number of rows that are bound to a session.
    pub(crate) fn count_of(&self, id: SessionId) -> usize {
        self.known.lock().bound.get(&id).map_or(0, BTreeSet::len)
    }

    /// Adds a row that still has to be deleted with a session.
    pub(super) fn bind(&self, key: Key, id: SessionId) {
        self.known.lock().bound.entry(id).or_default().insert(key);
    }

    /// Removes and returns the rows that are bound to a session.
    pub(super) fn take_rows_of(&self, id: SessionId) -> BTreeSet<Key> {
        self.known.lock().bound.remove(&id).unwrap_or_default()
    }

    /// Removes and returns the record of a row that was deleted at least `kept` ago.
    pub(super) fn take_tombstone(&self, now: Moment, kept: Duration) -> Option<(Key, Revision)> {
        let mut known = self.known.lock();
        known.deleted.front().filter(|(seen, ..)| *seen + kept <= now)?;
        known.deleted.pop_front().map(|(_, key, revision)| (key, revision))
    }
}
