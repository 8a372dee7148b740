//! The state machine as openraft drives it: apply entries, build and install snapshots.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::{Stream, TryStreamExt};
use openraft::RaftSnapshotBuilder;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};

use super::snapshot_content::SnapshotContent;
use super::state::{Membership, from_raft_meta, to_raft_meta};
use super::state_machine::StateMachine;
use super::types::{LogId, Types};
use crate::runtime::blocking_io;
use crate::snapshot::Meta;

/// The handle of a running openraft node.
pub(crate) type Raft = openraft::Raft<Types, Applier>;

type RaftSnapshot = SnapshotOf<Types, SnapshotContent>;

/// openraft's handle of the state machine. Clones share the state.
#[derive(Clone)]
pub(crate) struct Applier(pub(crate) Arc<StateMachine>);

impl RaftStateMachine<Types> for Applier {
    type SnapshotData = SnapshotContent;
    type SnapshotBuilder = Applier;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, Membership)> {
        let state = self.0.state.read();
        Ok((state.applied, state.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        let log = self.0.files()?.log.clone();
        while let Some((entry, responder)) = entries.try_next().await? {
            let id = entry.log_id;
            // Other nodes can commit it earlier. Recovery takes a snapshot beyond the end of the log for damage.
            log.written(id.index).await?;
            self.0.apply(entry);
            log.note_applied(id);
            responder.into_iter().for_each(|responder| responder.send(()));
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Applier {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types>,
        content: SnapshotContent,
    ) -> io::Result<()> {
        let bytes = content.fetch().await?;
        let (state_machine, files) = (self.0.clone(), self.0.files()?);
        let meta = from_raft_meta(meta, files.snapshots.log());
        blocking_io(move || state_machine.install(&files, meta, bytes)).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<RaftSnapshot>> {
        let newest = self.0.files().ok().and_then(|files| files.snapshots.newest_meta());
        Ok(newest.map(|meta| stored_snapshot(&self.0, meta)))
    }
}

impl RaftSnapshotBuilder<Types> for Applier {
    type SnapshotData = SnapshotContent;

    async fn build_snapshot(&mut self) -> io::Result<RaftSnapshot> {
        let state_machine = self.0.clone();
        self.0.is_building_snapshot.store(true, Ordering::Release);
        let saved = blocking_io(move || state_machine.save_snapshot()).await;
        self.0.is_building_snapshot.store(false, Ordering::Release);
        Ok(stored_snapshot(&self.0, saved?))
    }
}

fn stored_snapshot(state_machine: &Arc<StateMachine>, meta: Meta) -> RaftSnapshot {
    RaftSnapshot {
        meta: to_raft_meta(&meta),
        snapshot: SnapshotContent::Stored(state_machine.clone(), meta),
    }
}
