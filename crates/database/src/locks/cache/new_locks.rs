//! Lets a server create the record of a new lock without reading it first.
//!
//! A server observes all records, so a name that it does not know almost never has one. If it has, the creation conflicts. The
//! read would also give the floor of the tokens, but a recent read of another key of the same partition serves as well. A record
//! is deleted an hour after its last write, so that read came after the last write of any record that is gone by now.

use std::time::Duration;

use tenure_core::long_timer;
use tenure_runtime::Moment;
use tenure_store::Key;

use crate::locks::Locks;
use crate::locks::cache::entry::LockEntry;
use crate::locks::cache::snapshot::RecordSnapshot;
use crate::locks::stored::content::RecordContent;
use crate::locks::stored::record::lock_key;
use crate::options::Scope;

/// Half of [`ABSENCE_TRUSTED_FOR`](crate::conditional_write::ABSENCE_TRUSTED_FOR), which leaves time for the write.
const FLOOR_AGE_MAX: Duration = Duration::from_secs(30);

impl Locks {
    pub(crate) fn note_floor(&self, key: &Key, floor: u64, read_at: Moment) {
        if self.context.scope == Scope::All
            && !self.context.reads_may_be_stale
            && let Some(partition) = self.context.store.partition(key)
        {
            self.recent_floors.lock().insert(partition, (floor, read_at));
        }
    }

    /// The state of a lock without a record, if nothing is known of it. It counts as read before the command that has arrived
    /// at this time, so only a write confirms it.
    pub(crate) fn assume_absent(
        &self,
        entry: &LockEntry,
        received_at: Moment,
    ) -> Option<RecordSnapshot> {
        let state = entry.state.lock();
        if state.last_snapshot().is_some()
            || !state.remembered.is_empty()
            || self.index.lock().idle.contains_key(&entry.name)
        {
            return None;
        }
        drop(state);
        let partition = self.context.store.partition(&lock_key(&entry.name))?;
        let (floor, read_at) = *self.recent_floors.lock().get(&partition)?;
        let is_recent = self.context.now().since(read_at) < long_timer(FLOOR_AGE_MAX);
        let content = || RecordContent::empty(self.context.first_ticket());
        (is_recent && read_at < received_at)
            .then(|| self.new_snapshot(None, content(), floor, read_at))
    }
}
