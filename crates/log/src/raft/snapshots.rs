//! Making, storing and installing snapshots of the state machine.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::snapshot_content::SnapshotSource;
use super::state::AppliedState;
use super::state_files::{Fingerprint, StateFiles, size_in_records};
use super::state_machine::StateMachine;
use crate::metrics::Operation;
use crate::runtime::Instant;
use crate::snapshot::{Meta, Snapshot};

/// Pause before another attempt to store a snapshot.
const SAVE_RETRY_DELAY: Duration = Duration::from_secs(5);

impl StateMachine {
    fn snapshot(&self, files: &StateFiles) -> io::Result<Snapshot> {
        if self.in_place_once.swap(false, Ordering::AcqRel) {
            return Ok(self.snapshot_in_place(files));
        }
        self.snapshot_now(files)
    }

    /// Makes a snapshot of the current state. Blocks writers only if the state is small.
    pub(crate) fn snapshot_now(&self, files: &StateFiles) -> io::Result<Snapshot> {
        let _alone = self.snapshot_lock.lock();
        if size_in_records(&self.state.read().machine) <= files.in_place_records_max {
            return Ok(self.snapshot_in_place(files));
        }
        let copied = self.snapshot_from_copy(files);
        match copied {
            Err(error) if !self.monitor.is_stopping() => {
                // The files may be damaged, but the state in memory is sound: blocking writers is better than no snapshot.
                self.monitor.metrics.failed(Operation::Read);
                tracing::error!(
                    event = "snapshot_not_copied",
                    %error,
                    "cannot build a snapshot from the files, so requests pause for it: check the disk"
                );
                Ok(self.snapshot_in_place(files))
            }
            copied => copied,
        }
    }

    /// Makes a snapshot from the state in memory. Writers wait until it is serialized.
    pub(crate) fn snapshot_in_place(&self, files: &StateFiles) -> Snapshot {
        let state = self.state.read();
        let meta = state.meta(files.snapshots.log());
        Snapshot { meta, state: Arc::new(state.machine.snapshot()) }
    }

    /// Makes a snapshot of the current state from a second copy, while writers continue.
    pub(crate) fn snapshot_from_copy(&self, files: &StateFiles) -> io::Result<Snapshot> {
        let state = self.state.read();
        let (meta, fingerprint) =
            (state.meta(files.snapshots.log()), Fingerprint::of(&state.machine));
        drop(state);
        let copy = files.copy(meta.last, fingerprint, || self.monitor.is_stopping())?;
        Ok(Snapshot { meta, state: Arc::new(copy.snapshot()) })
    }

    /// Makes a snapshot and stores it. Returns its metadata.
    pub(super) fn save_snapshot(&self) -> io::Result<Meta> {
        let files = self.files()?;
        let begun = Instant::now();
        let logged = self.monitor.metrics.log_bytes();
        let snapshot = self.snapshot(&files)?;
        let purge = self.store_snapshot(&files, &snapshot)?;
        // Bytes logged since the start of this snapshot count towards the next one.
        self.monitor.metrics.log_compacted(logged);
        self.monitor.metrics.snapshot_taken(begun.elapsed());
        *self.purge_upto.lock() = purge;
        self.monitor.queue.wake();
        Ok(snapshot.meta)
    }

    // openraft shuts down at the first storage error, so this retries until it succeeds or the node stops.
    fn store_snapshot(&self, files: &StateFiles, snapshot: &Snapshot) -> io::Result<Option<u64>> {
        loop {
            match files.snapshots.save(snapshot) {
                Ok(purge) => {
                    self.monitor.metrics.set_snapshot_bytes(snapshot.state.len());
                    return Ok(purge);
                }
                Err(error) => {
                    self.monitor.metrics.failed(Operation::Snapshot);
                    tracing::error!(
                        event = "snapshot_failed",
                        %error,
                        "cannot write a snapshot, trying again: check the disk and its free space"
                    );
                    if self.monitor.pause(SAVE_RETRY_DELAY) {
                        return Err(error);
                    }
                }
            }
        }
    }

    /// Stores a snapshot that another node sent, and replaces the state by it.
    pub(super) fn install(&self, files: &StateFiles, meta: Meta, bytes: Vec<u8>) -> io::Result<()> {
        let snapshot = Snapshot { meta: meta.received(), state: Arc::new(bytes) };
        let state = AppliedState::restore(&snapshot).map_err(io::Error::other)?;
        self.store_snapshot(files, &snapshot)?;
        self.install_state(state);
        Ok(())
    }
}

impl SnapshotSource for StateMachine {
    // If the snapshot cannot be read, a new one is made for openraft's next attempt.
    fn read_snapshot(&self, meta: &Meta) -> io::Result<Snapshot> {
        let snapshots = &self.files()?.snapshots;
        let snapshot = snapshots.of(meta);
        // If there is a newer one, openraft requests that next.
        if let Err(error) = &snapshot
            && snapshots.newest_meta().as_ref() == Some(meta)
        {
            self.monitor.metrics.failed(Operation::Read);
            tracing::error!(
                event = "snapshot_not_read",
                %error,
                "cannot read the snapshot, making a new one: check the disk"
            );
            self.save_snapshot()?;
        }
        snapshot
    }
}
