//! What is known of rows without reading them: their number, and the rows of each topic and session.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;

use parking_lot::Mutex;
use tenure_core::{RequestKey, SessionId, TableName, TableView, Topic};
use tenure_store::{Key, Page, Prefix, Revision};

use crate::options::Scope;
use crate::rows::record::{RowContent, RowRecord, parts_of};

#[derive(Debug)]
pub(crate) struct RowIndex {
    scope: Scope,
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
    /// By the hash of each key. The watch, reads and responses to own writes arrive in any order.
    newest: BTreeMap<u64, RowState>,
    /// The number of rows in each table that has any.
    tables: HashMap<TableName, usize>,
    topics: HashMap<TopicHash, BTreeSet<Key>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct RowState {
    order: u64,
    exists: bool,
    topic: Option<TopicHash>,
}

/// Stands for a topic in one table. A collision only costs reads, because readers check the topic of each row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct TopicHash([u8; 6]);

impl TopicHash {
    pub(super) fn of(table: &TableName, topic: &Topic) -> Self {
        let hash = RequestKey::of(&[table.as_str().as_bytes(), topic.as_str().as_bytes()]);
        // Six bytes fit into the padding of a `RowState`.
        let [short @ .., _, _] = hash.short().to_le_bytes();
        TopicHash(short)
    }
}

impl RowCounts {
    fn set(&mut self, key: &Key, order: u64, exists: bool, topic: Option<&Topic>) {
        let Some((table, _)) = parts_of(key) else { return };
        let newest = self.newest.entry(hash_of(key)).or_default();
        if order < newest.order {
            return;
        }
        let topic = topic.map(|topic| TopicHash::of(&table, topic));
        let before = std::mem::replace(newest, RowState { order, exists, topic });
        if before.topic != topic {
            self.change_topic(key, before.topic, topic);
        }
        if before.exists != exists {
            let rows = self.tables.remove(&table).unwrap_or(0);
            let rows = if exists { rows + 1 } else { rows.saturating_sub(1) };
            if rows > 0 {
                self.tables.insert(table, rows);
            }
        }
    }

    fn change_topic(&mut self, key: &Key, from: Option<TopicHash>, to: Option<TopicHash>) {
        if let Some(from) = from
            && let Some(keys) = self.topics.get_mut(&from)
            && keys.remove(key)
            && keys.is_empty()
        {
            self.topics.remove(&from);
        }
        if let Some(to) = to {
            self.topics.entry(to).or_default().insert(key.clone());
        }
    }
}

fn hash_of(key: &Key) -> u64 {
    RequestKey::of(&[key.as_str().as_bytes()]).short()
}

impl RowIndex {
    pub(super) fn new(scope: Scope) -> Self {
        RowIndex { scope, known: Mutex::default() }
    }

    /// Updates what is known of a row. Returns whether no later revision is known.
    pub(super) fn observe(&self, key: &Key, revision: Revision, record: &RowRecord) -> bool {
        let (exists, topic) = match &record.content {
            // Only a server knows all rows of a topic.
            RowContent::Row(row) => (true, row.topic.as_ref().filter(|_| self.scope == Scope::All)),
            RowContent::Deleted { .. } => (false, None),
        };
        let known = &mut *self.known.lock();
        for counts in known.recount.iter_mut().chain([&mut known.counts]) {
            counts.set(key, revision.order(), exists, topic);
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
        known.counts.newest.get(&hash_of(key)).is_some_and(|row| row.order == revision.order())
    }

    /// Forgets a deleted row, unless it was written after `revision`.
    pub(crate) fn forget_tombstone(&self, key: &Key, revision: Revision) {
        let (newest, hash) = (&mut self.known.lock().counts.newest, hash_of(key));
        if newest.get(&hash).is_some_and(|row| !row.exists && row.order <= revision.order()) {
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
        let own = [TableName::of_incidents(), TableName::of_redis_port()];
        tables.values().sum::<usize>() - own.iter().filter_map(|it| tables.get(it)).sum::<usize>()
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

    pub(super) fn count_with(&self, topic: TopicHash) -> usize {
        self.known.lock().counts.topics.get(&topic).map_or(0, BTreeSet::len)
    }

    /// The keys that a list would return if the database had only the rows of this topic.
    pub(super) fn keys_with(&self, topic: TopicHash, prefix: &Prefix, page: &Page) -> Vec<Key> {
        let known = self.known.lock();
        let Some(keys) = known.counts.topics.get(&topic) else { return Vec::new() };
        let after = page.after.as_ref().map(Key::as_str).filter(|after| *after >= prefix.as_str());
        let from = after.map_or(Bound::Included(prefix.as_str()), Bound::Excluded);
        let keys = keys.range::<str, _>((from, Bound::Unbounded));
        keys.take_while(|key| key.has(prefix)).take(page.limit).cloned().collect()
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
            counts.set(&key, order, exists, None);
            counts.tables.values().sum::<usize>()
        };
        let rows = [(1, true), (2, false), (1, true), (3, true)].map(|(at, is)| rows_after(at, is));
        assert_eq!(rows, [1, 0, 0, 1]);
    }
}
