//! The changes of a replicated log, in order, whichever node applied them first.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tenure_core::{Change, FormatVersion, LockName, Machine, Revision, RowChange};

use super::record::{LockRecord, RowContent, RowRecord};
use crate::check::Checker;
use crate::world::NodeId;

/// All changes so far. If a node makes another change with the same revision, the nodes have diverged.
pub(super) struct EntryHistory {
    checker: Checker,
    changes: Mutex<BTreeMap<Revision, Change>>,
    /// The last revision that each node applied.
    places: Mutex<BTreeMap<NodeId, Revision>>,
    /// The highest format version of any node.
    format: Mutex<FormatVersion>,
}

impl EntryHistory {
    pub(super) fn new(checker: Checker) -> Self {
        checker.expect_all_at_once();
        EntryHistory {
            checker,
            changes: Mutex::default(),
            places: Mutex::default(),
            format: Mutex::default(),
        }
    }

    /// A node applied an entry. Returns whether it skipped others since the last one, because it got a snapshot or was
    /// restarted.
    pub(super) fn applied(&self, node: NodeId, machine: &Machine, changes: &[Change]) -> bool {
        let before = self.places.lock().insert(node, machine.revision()).unwrap_or_default();
        let skipped = machine.revision().0 - before.0.min(machine.revision().0);
        self.report_changes(machine, changes);
        skipped > changes.len() as u64
    }

    /// A node has this format version. Returns whether it is the first with it, after an upgrade.
    pub(super) fn has_raised(&self, format: FormatVersion) -> bool {
        let mut highest = self.format.lock();
        let before = *highest;
        *highest = before.max(format);
        FormatVersion::OLDEST_WRITTEN <= before && before < format
    }

    fn report_changes(&self, machine: &Machine, changes: &[Change]) {
        let news: Vec<&Change> = changes.iter().filter(|change| self.is_new(change)).collect();
        // Reported first, because the end of a session by an operator explains why its locks are free.
        for change in &news {
            if let Change::SessionEnded { id, reason, .. } = change {
                self.checker.session_ended(*id, reason);
            }
        }
        let mut locks: BTreeMap<&LockName, Vec<Change>> = BTreeMap::new();
        for change in news {
            match change {
                Change::Lock(lock) => locks.entry(&lock.name).or_default().push(change.clone()),
                Change::Row(row) => self.checker.row_written(&row.name, Some(record_of_row(row))),
                Change::SessionEnded { .. } => {}
            }
        }
        for (name, changes) in locks {
            self.checker.lock_written(name.as_str(), LockRecord::of(&machine.lock(name), &changes));
        }
        self.checker.locks_written();
    }

    fn is_new(&self, change: &Change) -> bool {
        let mut changes = self.changes.lock();
        let Some(known) = changes.get(&change.revision()) else {
            changes.insert(change.revision(), change.clone());
            return true;
        };
        if known != change {
            let what = format!("two nodes have diverged: {known:?} and {change:?}");
            self.checker.report("G4", what);
        }
        false
    }
}

fn record_of_row(change: &RowChange) -> RowRecord {
    let row = change.value.as_ref().map(|value| RowContent {
        value: value.as_str().to_owned(),
        topic: change.topic.clone(),
        session: change.session,
    });
    RowRecord { revision: change.revision, row }
}
