//! The background work of a server, by the time at which it is due. `coordinator/maintenance.rs` does it.

use std::time::Duration;

use tenure_core::LockName;
use tenure_runtime::Moment;
use tenure_store::{Key, Revision};

use crate::locks::stored::record::{lock_key, lock_of};
use crate::timers::Timers;

/// Gives each server another order, so that it usually sees the write of another before it would make the same.
pub(crate) const MAINTENANCE_JITTER: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(crate) struct MaintenanceTimers {
    /// When records need their next [checkpoint](crate::checkpoint).
    pub(crate) checkpoints: Timers,
    /// Locks whose known state may be wrong although the watch will report no change.
    pub(crate) rereads: Timers<LockName>,
    /// When to check whether a page is still needed.
    pub(crate) pages: Timers<Key>,
    /// Records of idle locks, ended sessions and deleted rows.
    pub(crate) deletions: Timers<RecordName, Deletion>,
    /// When to store the [deleted token](crate::deleted_tokens).
    pub(crate) announcement: Timers<()>,
}

/// The conditions of a deletion.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deletion {
    pub(crate) revision: Revision,
    /// What the deleted token must have reached.
    pub(crate) token: u64,
}

impl From<Revision> for Deletion {
    fn from(revision: Revision) -> Self {
        Deletion { revision, token: 0 }
    }
}

/// A lock is named without its key, because a server keeps the names of all idle locks anyway.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RecordName {
    Lock(LockName),
    Other(Key),
}

impl RecordName {
    pub(crate) fn into_key(self) -> Key {
        match self {
            RecordName::Lock(name) => lock_key(&name),
            RecordName::Other(key) => key,
        }
    }
}

impl From<LockName> for RecordName {
    fn from(name: LockName) -> Self {
        RecordName::Lock(name)
    }
}

impl From<Key> for RecordName {
    fn from(key: Key) -> Self {
        lock_of(&key).map_or(RecordName::Other(key), RecordName::Lock)
    }
}

impl MaintenanceTimers {
    /// Seeing the same revision again does not postpone its deletion.
    pub(crate) fn schedule_deletion(
        &self,
        record: impl Into<RecordName>,
        deletion: impl Into<Deletion>,
        at: Moment,
    ) {
        let deletion = deletion.into();
        self.deletions.update(record.into(), |timer| {
            timer.filter(|(_, known)| known.revision == deletion.revision).or(Some((at, deletion)))
        });
    }

    /// Does not postpone an announcement.
    pub(crate) fn schedule_announcement(&self, at: Moment) {
        self.announcement
            .update((), |timer| Some((timer.map_or(at, |(known, ())| known.min(at)), ())));
    }

    /// Keeps the deletion of a revision above `order`.
    pub(crate) fn cancel_deletion(&self, record: impl Into<RecordName>, order: u64) {
        self.deletions.update(record.into(), |timer| {
            timer.filter(|(_, known)| known.revision.order() > order)
        });
    }
}
