//! The state machine's data as of one log entry, and its conversion to and from snapshots.

use openraft::{LogId, SnapshotMeta, StoredMembership};
use tenure_core::{BadSnapshot, Machine};

use super::types::{entry_id, log_id, members, membership};
use crate::injected_bug::{InjectedBug, has_bug};
use crate::snapshot::{Meta, Snapshot};
use crate::wal::record::Member;

pub(super) type Membership = StoredMembership<u64, Member>;

/// The lock rules' state, with the last applied entry and the cluster's members as of that entry.
#[derive(Default)]
pub(crate) struct AppliedState {
    pub(crate) machine: Machine,
    pub(super) applied: Option<LogId<u64>>,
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
        let from = self.membership.log_id().map(entry_id);
        let id = last.map_or_else(
            || "empty".into(),
            |last| format!("{}-{}-{}", last.term, last.node, last.index),
        );
        let members = (from, members(self.membership.membership()));
        Meta { log, last, members, id }
    }
}

/// Converts a snapshot's metadata to openraft's type.
pub(crate) fn to_raft_meta(meta: &Meta) -> SnapshotMeta<u64, Member> {
    let (from, members) = &meta.members;
    SnapshotMeta {
        last_log_id: meta.last.map(log_id),
        last_membership: StoredMembership::new(from.map(log_id), membership(members)),
        snapshot_id: meta.name().to_owned(),
    }
}

/// Converts openraft's metadata back. `log` is the id of the log that will store the snapshot.
pub(super) fn from_raft_meta(meta: &SnapshotMeta<u64, Member>, log: u64) -> Meta {
    let from = meta.last_membership.log_id().map(entry_id);
    Meta {
        log,
        last: meta.last_log_id.map(entry_id),
        members: (from, members(meta.last_membership.membership())),
        id: meta.snapshot_id.clone(),
    }
}
