//! The bytes of a snapshot, as openraft passes them between the state machine and the network.

use std::io;
use std::sync::Arc;

use crate::runtime::blocking_io;
use crate::snapshot::{Meta, Snapshot};

/// Reads a stored snapshot. Blocks.
pub(crate) trait SnapshotSource: Send + Sync {
    /// The snapshot with this metadata.
    fn read_snapshot(&self, meta: &Meta) -> io::Result<Snapshot>;
}

/// The encoded state in a snapshot.
pub(crate) enum SnapshotContent {
    /// Not read yet: openraft asks for it in the task that applies entries, and the receiver may be down for long.
    Stored(Arc<dyn SnapshotSource>, Meta),
    /// From another node.
    Received(Vec<u8>),
}

impl SnapshotContent {
    /// Returns the bytes without blocking the log's thread.
    pub(crate) async fn fetch(self) -> io::Result<Vec<u8>> {
        match self {
            SnapshotContent::Stored(source, meta) => {
                let snapshot = blocking_io(move || source.read_snapshot(&meta)).await?;
                Ok(Arc::unwrap_or_clone(snapshot.state))
            }
            SnapshotContent::Received(bytes) => Ok(bytes),
        }
    }
}
