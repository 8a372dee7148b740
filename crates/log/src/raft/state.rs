//! The state machine's data as of one log entry, and its conversion to and from snapshots.

use openraft::type_config::alias::{SnapshotMetaOf, StoredMembershipOf};
use openraft::{SnapshotMeta, StoredMembership};
use tenure_core::{BadSnapshot, Machine};

use super::types::{LogId, Types, entry_id, log_id, members, membership};
use crate::injected_bug::{InjectedBug, has_bug};
use crate::snapshot::{Meta, Snapshot};
use crate::wal::record::EntryId;

pub(super) type Membership = StoredMembershipOf<Types>;

/// The lock rules' state, with the last applied entry and the cluster's members as of that entry.
#[derive(Default)]
pub(crate) struct AppliedState {
    pub(crate) machine: Machine,
    pub(super) applied: Option<LogId>,
    pub(super) membership: Membership,
}

impl AppliedState {
    /// Restores a snapshot.
    pub(crate) fn restore(snapshot: &Snapshot) -> Result<Self, BadSnapshot> {
        let machine = Machine::restore(&snapshot.state)?;
        let (from, members) = &snapshot.meta.members;
        Ok(AppliedState {
            machine,
            applied: snapshot.meta.last.map(log_id),
            membership: StoredMembership::new(from.map(log_id), membership(members)),
        })
    }

    /// The metadata of a snapshot of this state.
    pub(super) fn meta(&self, log: u64) -> Meta {
        let mut last = self.applied.map(entry_id);
        if has_bug(InjectedBug::CountsEntriesTwice)
            && let Some(last) = &mut last
        {
            last.index -= 1;
        }
        meta_of(log, last, &self.membership)
    }
}

/// Converts a snapshot's metadata to openraft's type.
pub(crate) fn to_raft_meta(meta: &Meta) -> SnapshotMetaOf<Types> {
    let (from, members) = &meta.members;
    SnapshotMeta {
        last_log_id: meta.last.map(log_id),
        last_membership: StoredMembership::new(from.map(log_id), membership(members)),
    }
}

/// Converts openraft's metadata back. `log` is the id of the log that will store the snapshot.
pub(super) fn from_raft_meta(meta: &SnapshotMetaOf<Types>, log: u64) -> Meta {
    meta_of(log, meta.last_log_id.map(entry_id), &meta.last_membership)
}

fn meta_of(log: u64, last: Option<EntryId>, membership: &Membership) -> Meta {
    let name = |last: EntryId| format!("{}-{}-{}", last.term, last.node, last.index);
    let members = (membership.log_id().map(entry_id), members(membership.membership()));
    Meta { log, last, members, id: last.map_or_else(|| "empty".into(), name) }
}
