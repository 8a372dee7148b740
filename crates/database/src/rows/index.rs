//! What is known of rows without reading them: their number, the rows of each session, and the records of deleted
//! rows.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::{RequestKey, SessionId, TableName, TableView};
use tenure_runtime::Moment;
use tenure_store::{Key, Revision};

use crate::rows::record::{RowContent, RowRecord, parts_of};

/// Most records of deleted rows that are kept for later deletion. The oldest ones are left to the next start of a
/// server.
const TOMBSTONES_MAX: usize = 1_000_000;

#[derive(Debug, Default)]
pub(crate) struct RowIndex {
    known: Mutex<KnownRows>,
}

#[derive(Debug, Default)]
struct KnownRows {
    counts: RowCounts,
    /// Replaces `counts` after a read of all records, which lacks the rows that were lost or removed unnoticed.
    recount: Option<RowCounts>,
    bound: HashMap<SessionId, BTreeSet<Key>>,
    /// Oldest first.
    deleted: VecDeque<(Moment, Key, Revision)>,
}

impl KnownRows {
    fn pop_tombstone(&mut self) -> Option<(Key, Revision)> {
        let (_, key, revision) = self.deleted.pop_front()?;
        if self.counts.newest.get(&hash_of(&key)) == Some(&(revision.order(), false)) {
            self.counts.newest.remove(&hash_of(&key));
        }
        Some((key, revision))
    }
}

#[derive(Debug, Default)]
struct RowCounts {
    /// By the hash of each key: the newest revision, and whether the row exists in it. The watch, reads and responses to
    /// own writes arrive in any order.
    newest: HashMap<u64, (u64, bool)>,
    /// The number of rows in each table that has any.
    tables: HashMap<TableName, usize>,
}

impl RowCounts {
    fn set(&mut self, key: &Key, order: u64, exists: bool) {
        let newest = self.newest.entry(hash_of(key)).or_default();
        if order < newest.0 || std::mem::replace(newest, (order, exists)).1 == exists {
            return;
        }
        let Some((table, _)) = parts_of(key) else { return };
        let rows = self.tables.remove(&table).unwrap_or(0);
        let rows = if exists { rows + 1 } else { rows.saturating_sub(1) };
        if rows > 0 {
            self.tables.insert(table, rows);
        }
    }
}

fn hash_of(key: &Key) -> u64 {
    RequestKey::of(&[key.as_str().as_bytes()]).short()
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
        let known = &mut *self.known.lock();
        for counts in known.recount.iter_mut().chain([&mut known.counts]) {
            counts.set(key, revision.order(), matches!(record.content, RowContent::Row(_)));
        }
        match &record.content {
            RowContent::Row(row) => {
                if let Some(id) = row.session {
                    known.bound.entry(id).or_default().insert(key.clone());
                }
            }
            RowContent::Deleted { revision: last, session, .. } => {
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
                    known.pop_tombstone();
                }
            }
        }
    }

    /// All records will be observed next.
    pub(crate) fn begin_recount(&self) {
        self.known.lock().recount = Some(RowCounts::default());
    }

    /// Forgets the rows that were not observed since [`Self::begin_recount`].
    pub(crate) fn end_recount(&self) {
        let mut known = self.known.lock();
        if let Some(counts) = known.recount.take() {
            known.counts = counts;
        }
    }

    /// The number of rows that clients have written.
    pub(crate) fn count(&self) -> usize {
        let tables = &self.known.lock().counts.tables;
        tables.values().sum::<usize>() - tables.get(&TableName::of_incidents()).unwrap_or(&0)
    }

    /// The tables with rows that clients cannot reach directly.
    pub(crate) fn internal_tables(&self) -> Vec<TableView> {
        let known = self.known.lock();
        let internal = known.counts.tables.iter().filter(|(table, _)| !table.is_of_users());
        internal.map(|(table, rows)| TableView { table: table.clone(), rows: *rows }).collect()
    }

    /// The number of rows in a table.
    pub(super) fn count_in(&self, table: &TableName) -> usize {
        self.known.lock().counts.tables.get(table).copied().unwrap_or(0)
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
        known.pop_tombstone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_observation_does_not_bring_a_row_back() {
        let (mut counts, key) = (RowCounts::default(), Key::new("rows/t/a").unwrap());
        let mut rows_after = |order, exists| {
            counts.set(&key, order, exists);
            counts.tables.values().sum::<usize>()
        };
        let rows = [(1, true), (2, false), (1, true), (3, true)].map(|(at, is)| rows_after(at, is));
        assert_eq!(rows, [1, 0, 0, 1]);
    }
}
