//! What is known of rows without reading them: their number, and the rows of each session.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use parking_lot::Mutex;
use tenure_core::{RequestKey, SessionId, TableName, TableView};
use tenure_store::{Key, Revision};

use crate::rows::record::{RowContent, RowRecord, parts_of};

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
}

#[derive(Debug, Default)]
struct RowCounts {
    /// By the hash of each key: the newest revision, and whether the row exists in it. The watch, reads and responses to
    /// own writes arrive in any order.
    newest: BTreeMap<u64, (u64, bool)>,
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
    /// Updates what is known of a row. Returns whether no later revision is known.
    pub(super) fn observe(&self, key: &Key, revision: Revision, record: &RowRecord) -> bool {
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
            RowContent::Deleted { session, .. } => {
                if let Some(id) = session
                    && let Some(keys) = known.bound.get_mut(id)
                {
                    keys.remove(key);
                }
            }
        }
        known.counts.newest.get(&hash_of(key)).is_some_and(|(order, _)| *order == revision.order())
    }

    /// Forgets a deleted row, unless it was written after `revision`.
    pub(crate) fn forget_tombstone(&self, key: &Key, revision: Revision) {
        let (newest, hash) = (&mut self.known.lock().counts.newest, hash_of(key));
        if newest.get(&hash).is_some_and(|(order, exists)| !exists && *order <= revision.order()) {
            newest.remove(&hash);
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
