//! The options of a node.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tenure_core::{Change, FormatVersion};
use tokio::sync::watch;

use crate::cluster::config::Cluster;
use crate::fault::Fault;
use crate::versions::Program;

/// Called with the changes of each batch, in commit order, right after it was applied, but not for changes that are
/// replayed at the start. Runs on the log's thread and must not block.
pub type Observer = Arc<dyn Fn(&[Change]) + Send + Sync>;

/// The options of a node.
#[derive(Clone)]
pub struct Options {
    /// Where the log is stored.
    pub storage: Storage,
    /// A snapshot is taken after this many bytes of log, or after as many as the size of the last snapshot if that was
    /// large. The default is 64 MiB.
    pub snapshot_log_bytes: u64,
    /// How long changes are kept for readers that resume. The default is 1 hour.
    pub changes_kept: Duration,
    /// How many changes are kept, approximately. The default is 1,000,000.
    pub changes_max: usize,
    /// Called for every change.
    pub observer: Option<Observer>,
    /// The cluster that the node belongs to. Needs a log on disk.
    pub cluster: Option<Cluster>,
    /// Gets the reason while the opening of a cluster node waits for other nodes.
    pub start_fault: watch::Sender<Option<Fault>>,
    /// What the node reports of its program.
    pub program: Program,
    /// The highest format version to which the log rises. The default is the highest that all nodes know. The log
    /// always rises to [`FormatVersion::OLDEST_WRITTEN`].
    pub format_version: Option<FormatVersion>,
}

/// Where the log is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Storage {
    /// In this directory, which is created if needed. Commands are acknowledged once they are on disk.
    Disk(PathBuf),
    /// In memory. The log ends with the process.
    Memory,
}

impl Options {
    /// The default options for a log in a directory.
    pub fn disk(path: impl Into<PathBuf>) -> Self {
        Self::new(Storage::Disk(path.into()))
    }

    /// The default options for a log in memory.
    pub fn memory() -> Self {
        Self::new(Storage::Memory)
    }

    fn new(storage: Storage) -> Self {
        Options {
            storage,
            snapshot_log_bytes: 64 << 20,
            changes_kept: Duration::from_secs(3600),
            changes_max: 1_000_000,
            observer: None,
            cluster: None,
            start_fault: watch::Sender::default(),
            program: Program::default(),
            format_version: None,
        }
    }
}
