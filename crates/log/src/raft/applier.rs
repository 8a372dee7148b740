//! The state machine as openraft drives it: apply entries, build and install snapshots.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use openraft::storage::RaftStateMachine;
use openraft::{
    AnyError, LogId, OptionalSend, RaftSnapshotBuilder, SnapshotMeta, StorageError, StorageIOError,
};

use super::snapshot_stream::SnapshotStream;
use super::state::{Membership, from_raft_meta, to_raft_meta};
use super::state_machine::StateMachine;
use super::types::{RaftEntry, Types};
use crate::outcome::Reply;
use crate::runtime::blocking_io;
use crate::snapshot::Meta;
use crate::wal::record::Member;

/// openraft's handle of the state machine. Clones share the state.
#[derive(Clone)]
pub(crate) struct Applier(pub(crate) Arc<StateMachine>);

impl RaftStateMachine<Types> for Applier {
    type SnapshotBuilder = Applier;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogId<u64>>, Membership), StorageError<u64>> {
        let state = self.0.state.read();
        Ok((state.applied, state.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Vec<Reply>>, StorageError<u64>>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        Ok(entries.into_iter().map(|entry| self.0.apply(entry)).collect())
    }

    async fn get_snapshot_builder(&mut self) -> Applier {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<SnapshotStream>, StorageError<u64>> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta<u64, Member>,
        mut snapshot: Box<SnapshotStream>,
    ) -> Result<(), StorageError<u64>> {
        let failed = |error: io::Error| -> StorageError<u64> {
            StorageIOError::write_snapshot(Some(meta.signature()), AnyError::new(&error)).into()
        };
        snapshot.fetch().await.map_err(failed)?;
        let (state_machine, files) = (self.0.clone(), self.0.files().map_err(failed)?);
        let (log, meta) = (files.log.clone(), from_raft_meta(meta, files.snapshots.log()));
        let installed =
            blocking_io(move || state_machine.install(&files, meta, (*snapshot).into()));
        installed.await.map_err(|error| {
            log.end_coverage();
            failed(error)
        })
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<openraft::Snapshot<Types>>, StorageError<u64>> {
        let newest = self.0.files().ok().and_then(|files| files.snapshots.newest_meta());
        Ok(newest.map(|meta| stored_snapshot(&self.0, meta)))
    }
}

impl RaftSnapshotBuilder<Types> for Applier {
    async fn build_snapshot(&mut self) -> Result<openraft::Snapshot<Types>, StorageError<u64>> {
        let state_machine = self.0.clone();
        self.0.is_building_snapshot.store(true, Ordering::Release);
        let saved = blocking_io(move || state_machine.save_snapshot()).await;
        self.0.is_building_snapshot.store(false, Ordering::Release);
        let meta =
            saved.map_err(|error| StorageIOError::write_snapshot(None, AnyError::new(&error)))?;
        Ok(stored_snapshot(&self.0, meta))
    }
}

fn stored_snapshot(state_machine: &Arc<StateMachine>, meta: Meta) -> openraft::Snapshot<Types> {
    let of = to_raft_meta(&meta);
    openraft::Snapshot {
        meta: of,
        snapshot: Box::new(SnapshotStream::stored(state_machine.clone(), meta)),
    }
}
