//! A node: opening its files, starting its threads, and stopping.

mod clustered;
mod open_progress;
#[cfg(test)]
mod snapshot_tests;
#[cfg(test)]
mod tests;
mod threads;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use openraft::{Config, SnapshotPolicy, StepDownPolicy};
use parking_lot::Mutex;
use tenure_core::Time;
use tokio::sync::{oneshot, watch};

use crate::cluster::config::Cluster;
use crate::cluster::context::LEADER_TIMEOUT;
use crate::cluster::handle::ClusterHandle;
use crate::disk::{Directory, Disk};
use crate::error::OpenError;
use crate::fault::Fault;
use crate::feed::Feed;
use crate::metrics::Metrics;
use crate::monitor::Monitor;
use crate::options::{Options, Storage};
use crate::proposer::Proposer;
use crate::queue::CommandQueue;
use crate::raft::applier::{Applier, Raft};
use crate::raft::log_store::LogStore;
use crate::raft::log_writer::LogWriter;
use crate::raft::network::Network;
use crate::raft::state::AppliedState;
use crate::raft::state_files::{IN_PLACE_RECORDS_MAX, StateFiles};
use crate::raft::state_machine::StateMachine;
use crate::runtime::{blocking, random, timeout};
use crate::snapshot::{self, Snapshots};
use crate::status::{Durability, Health};
use crate::stored_state::{UNFINISHED_RESTORE, check_no_gap, read_snapshot};
use crate::versions::Versions;
use crate::wal::identity::{IDENTITY_FILE, IdentityFile};
use crate::wal::record::{FIRST_NODE, Member};
use crate::wal::segment::Identity;
use crate::wal::{SEGMENT_BYTES, Wal};
use threads::LogThread;

/// How long a stop waits for the disk, and then again for the threads.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
/// Time between two heartbeats of a leader.
const HEARTBEAT_MILLIS: u64 = 250;
/// How long opening waits for the first write. If the disk takes longer, the node is open but not ready.
const FIRST_WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// A running node.
pub(crate) struct Node {
    pub(crate) state_machine: Arc<StateMachine>,
    pub(crate) monitor: Arc<Monitor>,
    /// The handle to the tasks of a cluster node. `None` on a single node.
    pub(crate) cluster: Option<ClusterHandle>,
    pub(crate) versions: Arc<Versions>,
    stopping: Arc<AtomicBool>,
    ended: watch::Receiver<bool>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

/// The parts of a node before it runs.
struct NodeParts {
    store: LogStore,
    state_machine: Arc<StateMachine>,
    stamp: Time,
    snapshot_log_bytes: u64,
    identity: Identity,
    cluster: Option<Cluster>,
    versions: Arc<Versions>,
    // For error messages.
    dir: PathBuf,
}

impl Node {
    /// Starts a node.
    pub(crate) async fn start(options: Options) -> Result<Self, OpenError> {
        let start_fault = options.start_fault.clone();
        let node = match options.storage.clone() {
            Storage::Memory => Self::run(in_memory(options)?).await?,
            Storage::Disk(dir) => {
                open_progress::log_progress(&dir.clone(), Self::read(dir, options)).await?
            }
        };
        node.until_open(&start_fault).await
    }

    async fn read(dir: PathBuf, options: Options) -> Result<Self, OpenError> {
        // Opening reads, fills and syncs files, which may take long.
        let parts = open_blocking(move || {
            let disk = Arc::new(Directory::open(&dir)?);
            on_disk(disk, dir, SEGMENT_BYTES, IN_PLACE_RECORDS_MAX, options)
        });
        Self::run(parts.await?).await
    }

    /// Starts a node on another implementation of the disk. Its state is copied for every snapshot, however small.
    #[cfg(any(test, feature = "simulated"))]
    pub(crate) async fn start_on(
        disk: Arc<dyn Disk>,
        segment_bytes: u64,
        options: Options,
    ) -> Result<Self, OpenError> {
        let start_fault = options.start_fault.clone();
        let parts = move || on_disk(disk, "disk".into(), segment_bytes, 0, options);
        Self::run(open_blocking(parts).await?).await?.until_open(&start_fault).await
    }

    async fn run(parts: NodeParts) -> Result<Self, OpenError> {
        let path = parts.dir.clone();
        let failed = |what, error| OpenError::Io { what, path: path.clone(), error };
        let (state_machine, monitor) =
            (parts.state_machine.clone(), parts.state_machine.monitor.clone());
        let versions = parts.versions.clone();
        let stopping = Arc::new(AtomicBool::new(false));
        let (started, start) = oneshot::channel();
        let (end, ended) = watch::channel(false);
        let (cluster, requests) = parts.cluster.is_some().then(ClusterHandle::new).unzip();
        let work = LogThread { parts, requests, stopping: stopping.clone(), started, end };
        let threads = threads::start(work, monitor.clone()).map_err(|error| {
            monitor.stop();
            failed("start a thread for", error)
        })?;
        let threads = Mutex::new(threads);
        let node = Node { state_machine, monitor, cluster, versions, stopping, ended, threads };
        match start.await {
            Ok(started) => started.map(|()| node),
            Err(_) => Err(failed("start", io::Error::other("its thread ended"))),
        }
    }

    async fn until_open(self, fault: &watch::Sender<Option<Fault>>) -> Result<Self, OpenError> {
        let mut status = self.monitor.health.watch();
        let ready = status.wait_for(|status| status.ready);
        if self.cluster.is_some() {
            clustered::until_ready(ready, &self, fault).await?;
        } else {
            // The node also opens with a slow or full disk: its status shows that.
            drop(timeout(FIRST_WRITE_TIMEOUT, ready).await);
        }
        Ok(self)
    }

    /// Resolves when the node has ended, by itself or after a stop.
    pub(crate) async fn ended(&self) {
        // The sender is dropped if the thread has panicked.
        drop(self.ended.clone().wait_for(|ended| *ended).await);
    }

    /// Stops the node: answers accepted commands, records the time and releases the files. Takes a bounded time even if
    /// the disk does not respond.
    pub(crate) async fn stop(&self) {
        self.begin_stop();
        let mut ended = self.ended.clone();
        if timeout(STOP_TIMEOUT, ended.wait_for(|ended| *ended)).await.is_err() {
            tracing::error!(
                event = "stop_forced",
                "the disk does not respond, so the server stops without waiting for it: check the disk"
            );
            self.monitor.stop();
            drop(timeout(STOP_TIMEOUT, ended.wait_for(|ended| *ended)).await);
        }
        self.monitor.stop();
        self.monitor.queue.close();
        self.state_machine.close();
        let threads = std::mem::take(&mut *self.threads.lock());
        let join = move || {
            // A thread that is blocked in a system call is abandoned. A panic was reported when it happened.
            for thread in threads.into_iter().filter(JoinHandle::is_finished) {
                drop(thread.join());
            }
        };
        blocking(join).await;
    }

    fn begin_stop(&self) {
        self.monitor.health.change(|flags| flags.stopping = true);
        self.stopping.store(true, Ordering::Release);
        self.monitor.queue.wake();
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.begin_stop();
        self.monitor.stop();
        self.state_machine.close();
    }
}

async fn open_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, OpenError> + Send + 'static,
) -> Result<T, OpenError> {
    let error = || io::Error::other("it panicked");
    let panicked = || Err(OpenError::Io { what: "open", path: PathBuf::new(), error: error() });
    blocking(work).await.unwrap_or_else(panicked)
}

fn monitor(durability: Durability, node: u64) -> Arc<Monitor> {
    let metrics = Arc::new(Metrics::new());
    let health = Arc::new(Health::new(durability, node, metrics.clone()));
    Arc::new(Monitor::new(health, Arc::new(CommandQueue::default()), metrics))
}

fn in_memory(options: Options) -> Result<NodeParts, OpenError> {
    if options.cluster.is_some() {
        let why = "a cluster node needs storage on disk: without it, it would lose its votes and committed entries".into();
        return Err(OpenError::Cluster { dir: "memory".into(), why });
    }
    let monitor = monitor(Durability::Memory, FIRST_NODE);
    // Revisions begin again with every process, so a cursor of another process must not be valid.
    let epoch_base = random() >> 32 << 16;
    let feed = Feed::new(options.changes_kept, options.changes_max, epoch_base);
    let store = LogStore::in_memory(monitor.metrics.clone());
    let snapshots = Snapshots::Memory(Mutex::default());
    // There are no files to make a copy from.
    let files = StateFiles { snapshots, log: store.clone(), in_place_records_max: usize::MAX };
    let state_machine =
        StateMachine::new(AppliedState::default(), feed, monitor, options.observer, files);
    let snapshot_log_bytes = options.snapshot_log_bytes;
    Ok(NodeParts {
        store,
        state_machine: Arc::new(state_machine),
        stamp: Time::ZERO,
        snapshot_log_bytes,
        identity: Identity { log: 0, node: FIRST_NODE },
        cluster: None,
        versions: Arc::new(Versions::new(options.program, options.format_version)),
        dir: "memory".into(),
    })
}

fn on_disk(
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    segment_bytes: u64,
    in_place_records_max: usize,
    options: Options,
) -> Result<NodeParts, OpenError> {
    let node = options.cluster.as_ref().map(|cluster| cluster.node);
    let identity_file = identity_file(&*disk, &dir, node.unwrap_or(FIRST_NODE))?;
    let identity = identity_file.identity();
    if node.is_some_and(|node| node != identity.node) {
        let why = format!(
            "it has the data of node {}: check --node-id and --data. Each node needs its own directory, which is empty at \
             first, even after a restore on another node",
            identity.node
        );
        return Err(OpenError::Cluster { dir, why });
    }
    let monitor = monitor(Durability::Disk, identity.node);
    let versions = Arc::new(Versions::new(options.program, options.format_version));
    let (state, mut found) = read_snapshot(&*disk, &dir, &identity_file, versions.format_max())?;
    monitor
        .metrics
        .set_snapshot_bytes(found.newest.as_ref().map_or(0, |newest| newest.state.len()));
    let (wal, log) = Wal::open(disk.clone(), &dir, identity_file, segment_bytes, monitor.clone())?;
    check_no_gap(&dir, &mut found, wal.durable())?;
    remove_damaged(&*disk, &dir, &found.damaged)?;
    let covered = found.newest.as_ref().and_then(|newest| newest.meta.last).map(|id| id.index);
    let uncovered = log.appended.iter().filter(|(last, _)| Some(*last) > covered);
    monitor.metrics.logged(uncovered.map(|(_, bytes)| bytes).sum());
    let store = LogStore::on_disk(wal, monitor.metrics.clone());
    let feed = Feed::new(options.changes_kept, options.changes_max, 0);
    let newest = found.newest.map(|newest| newest.meta);
    let snapshots = Snapshots::on_disk(disk, identity.log, newest);
    let files = StateFiles { snapshots, log: store.clone(), in_place_records_max };
    let state_machine = StateMachine::new(state, feed, monitor, options.observer, files);
    let (state_machine, snapshot_log_bytes) = (Arc::new(state_machine), options.snapshot_log_bytes);
    let (stamp, cluster) = (log.stamp, options.cluster);
    Ok(NodeParts {
        store,
        state_machine,
        stamp,
        snapshot_log_bytes,
        identity,
        cluster,
        versions,
        dir,
    })
}

fn remove_damaged(disk: &dyn Disk, dir: &Path, snapshots: &[OpenError]) -> Result<(), OpenError> {
    for damaged in snapshots {
        tracing::warn!(
            event = "snapshot_damaged",
            %damaged,
            "a corrupt snapshot is removed, and no data is lost: check the disk"
        );
        if let OpenError::Damaged { file, .. } = damaged {
            snapshot::remove(disk, file).map_err(|error| OpenError::Io {
                what: "remove a snapshot in",
                path: dir.to_owned(),
                error,
            })?;
        }
    }
    Ok(())
}

// Opens the identity of the log, or creates a new one.
fn identity_file(disk: &dyn Disk, dir: &Path, node: u64) -> Result<IdentityFile, OpenError> {
    let failed = |what| move |error| OpenError::Io { what, path: dir.join(IDENTITY_FILE), error };
    let files = disk.list().map_err(failed("look for"))?;
    let file = dir.join(IDENTITY_FILE);
    if files.iter().any(|(name, _)| name == UNFINISHED_RESTORE) {
        return Err(OpenError::UnfinishedRestore { dir: dir.into() });
    }
    if files.iter().any(|(name, _)| name == IDENTITY_FILE) {
        return IdentityFile::open(disk, dir);
    }
    let is_log_file = |name: &str| {
        crate::wal::segment::segment_number(name).is_some()
            || snapshot::snapshot_index(name).is_some()
    };
    if files.iter().any(|(name, _)| is_log_file(name)) {
        let why = "it is missing, although the directory has other data files".into();
        return Err(OpenError::Damaged { file, offset: 0, why });
    }
    let identity = Identity { log: random(), node };
    IdentityFile::create(disk, identity).map_err(failed("write"))
}

async fn run_single_node(
    parts: NodeParts,
    stopping: Arc<AtomicBool>,
    started: oneshot::Sender<Result<(), OpenError>>,
) {
    let format = parts.versions.allowed();
    let NodeParts { store, state_machine, stamp, snapshot_log_bytes, identity, dir, .. } = parts;
    let starting = async {
        let raft =
            start_raft(identity.node, Network(None), store, state_machine.clone(), &dir).await?;
        initialize_single_node(&raft, identity, &dir).await?;
        Ok(raft)
    };
    let raft = match starting.await {
        Ok(raft) => raft,
        Err(error) => return drop(started.send(Err(error))),
    };
    drop(started.send(Ok(())));
    Proposer::new(raft.clone(), state_machine, stopping, snapshot_log_bytes, stamp)
        .run(format)
        .await;
    close(&raft).await;
}

async fn close(raft: &Raft) {
    if let Err(error) = raft.shutdown().await {
        tracing::error!(
            event = "log_not_closed",
            %error,
            "the storage did not stop cleanly: check the disk"
        );
    }
}

async fn start_raft(
    node: u64,
    network: Network,
    store: LogStore,
    state_machine: Arc<StateMachine>,
    dir: &Path,
) -> Result<Raft, OpenError> {
    let has_peers = network.0.is_some();
    // openraft binds a vote to a leader for its longest election timeout.
    let vote_lease = u64::try_from(LEADER_TIMEOUT.as_millis()).expect("a short time");
    let config = Config {
        cluster_name: "tenure".into(),
        heartbeat_interval: HEARTBEAT_MILLIS,
        enable_heartbeat: has_peers,
        election_timeout_min: vote_lease - 1,
        election_timeout_max: vote_lease,
        // `cluster/pre_vote.rs` decides when there is an election, also after a restart.
        enable_elect: false,
        enable_leader_restore: Some(false),
        removed_leader_step_down: StepDownPolicy::After(0),
        // A node that was given an older copy of its data gets again what it lacks.
        allow_log_reversion: Some(true),
        // The proposer requests snapshots by the size of the log, and purges the log up to the older snapshot.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        ..Config::default()
    };
    let config = Arc::new(config.validate().map_err(|error| not_replayed(dir, error))?);
    let no_thread = |error| OpenError::Io { what: "start a thread for", path: dir.into(), error };
    let writer = LogWriter::start(store, node, has_peers).map_err(no_thread)?;
    let started = Raft::new(node, config, network, writer, Applier(state_machine)).await;
    let raft = started.map_err(|error| not_replayed(dir, error))?;
    // Its metrics are those of an empty node until it answers requests.
    raft.with_raft_state(|_| ()).await.map_err(|error| not_replayed(dir, error))?;
    Ok(raft)
}

fn not_replayed(dir: &Path, error: impl std::error::Error) -> OpenError {
    let error = io::Error::other(error.to_string());
    OpenError::Io { what: "replay", path: dir.into(), error }
}

/// Makes a new log a cluster of one node, and has that node elect itself. Rejects the data of a node that has other members.
async fn initialize_single_node(
    raft: &Raft,
    identity: Identity,
    dir: &Path,
) -> Result<(), OpenError> {
    let Identity { node, log } = identity;
    let is_new = !raft.is_initialized().await.map_err(|error| not_replayed(dir, error))?;
    if is_new {
        let members = std::collections::BTreeMap::from([(node, Member::alone(log))]);
        raft.initialize(members).await.map_err(|error| not_replayed(dir, error))?;
    }
    let members = raft.with_raft_state(|state| state.membership_state.effective().clone()).await;
    let members = members.map_err(|error| not_replayed(dir, error))?;
    if members.nodes().all(|(id, _)| *id == node) {
        if !is_new {
            raft.trigger().elect(false).await.map_err(|error| not_replayed(dir, error))?;
        }
        return Ok(());
    }
    let why = format!(
        "it has the data of node {node} in a cluster of {}, and cannot be used by a single node: start it with \
         --node-id and --peers, or convert it with `tenure cluster restore`",
        members.nodes().count()
    );
    Err(OpenError::Cluster { dir: dir.into(), why })
}
