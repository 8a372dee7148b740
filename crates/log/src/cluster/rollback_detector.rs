//! Detects that a node's data was replaced by an older copy.
//!
//! A node restored from an old snapshot of its machine has lost committed entries but keeps its identity. The leader
//! knows how far its log was, and tells it when they connect. Until the node has caught up it votes only for candidates
//! that have the lost entries: otherwise a majority could lose them. The leader sends it what it lacks.
//!
//! If no leader was left that knew, the histories of two nodes may differ in committed entries. A node that sees this
//! in a leader's message stops following it and serves no clients: one of the two runs on an older copy, and only the
//! operator knows which.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::raft::state_machine::StateMachine;
use crate::wal::position::LogPosition;
use crate::wal::record::EntryId;

/// Whether an entry of a leader's log contradicts one that was applied here. The leader of a term has all entries that
/// were applied in this and in earlier terms, and the terms in a log never decrease.
fn diverges(term: u64, led: EntryId, applied: EntryId) -> bool {
    term >= applied.term && led.index.cmp(&applied.index) != led.cmp(&applied)
}

/// What this node is known to have lost, and whether its history differs from that of the other nodes.
pub(crate) struct RollbackDetector {
    state_machine: Arc<StateMachine>,
    lost: Mutex<Option<LogPosition>>,
    has_diverged: AtomicBool,
}

impl RollbackDetector {
    /// A detector that has no report of a leader yet.
    pub(crate) fn new(state_machine: Arc<StateMachine>) -> Self {
        RollbackDetector {
            state_machine,
            lost: Mutex::default(),
            has_diverged: AtomicBool::new(false),
        }
    }

    /// Whether the leader of a term, whose log has these entries, has everything that was applied here, as far as they
    /// show. False for good once a leader did not.
    pub(super) fn check_history(
        &self,
        term: u64,
        led: impl IntoIterator<Item = EntryId>,
        applied: Option<EntryId>,
    ) -> bool {
        let Some(applied) = applied else { return !self.has_diverged() };
        let has_diverged = led.into_iter().any(|led| diverges(term, led, applied));
        if has_diverged && !self.has_diverged.swap(true, Ordering::Relaxed) {
            tracing::error!(
                event = "entries_forgotten",
                entry = applied.index,
                "this node has applied a write that the leader does not have, so one side was started with an older \
                 copy of its data. If this node has the old data, replace it; if the others do, restore a backup"
            );
        }
        !self.has_diverged()
    }

    /// Whether a leader with a different history was seen.
    pub(super) fn has_diverged(&self) -> bool {
        self.has_diverged.load(Ordering::Relaxed)
    }

    /// Takes the leader's report of how far this node's log has been.
    pub(super) fn report_known_position(&self, known: LogPosition) {
        let Some(now) =
            self.state_machine.log_position().filter(|now| now.has_rolled_back_from(known))
        else {
            return;
        };
        tracing::error!(
            event = "data_is_old",
            entries = known.end - now.end,
            "this node's data is older than before (restored snapshot?): its vote is restricted until it has caught up"
        );
        *self.lost.lock() = Some(known);
    }

    /// Whether this node's vote is unrestricted: it has lost nothing that it is known to have had, and its history is
    /// that of the other nodes.
    pub(super) fn can_vote(&self) -> bool {
        let mut lost = self.lost.lock();
        if let Some(known) = *lost
            && self.state_machine.log_position().is_some_and(|now| now.has_recovered(known))
        {
            *lost = None;
        }
        lost.is_none() && !self.has_diverged()
    }

    /// Whether this node can vote for a candidate whose log ends with this entry. A candidate that has the lost entries
    /// may need this vote.
    pub(super) fn can_vote_for(&self, last: Option<EntryId>) -> bool {
        let has_all = |known: LogPosition| last.is_some_and(|last| known.is_covered_by(last));
        self.can_vote() || !self.has_diverged() && self.lost.lock().is_some_and(has_all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_without_an_applied_entry_is_detected() {
        let entry = |term, index| EntryId { term, node: 0, index };
        let applied = entry(5, 100);
        for (term, led) in
            [(6, entry(6, 100)), (6, entry(6, 7)), (6, entry(4, 100)), (5, entry(4, 101))]
        {
            assert!(diverges(term, led, applied), "{led:?}");
        }
        for led in [entry(5, 100), entry(5, 7), entry(4, 99), entry(5, 101), entry(6, 101)] {
            assert!(!diverges(6, led, applied), "{led:?}");
        }
        assert!(
            !diverges(4, entry(4, 100), applied),
            "the leader was deposed and does not know it yet"
        );
    }
}
