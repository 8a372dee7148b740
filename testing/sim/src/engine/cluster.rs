//! The replicated log in a simulated runtime: nodes with their own disks, connected by an unreliable network.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tenure_core::{Change, FormatVersion, Machine, WallTime};
use tenure_log::{
    Cluster, FaultDisk, InjectedBug, Log, OpenError, Options, Program, Simulation, Sleep,
};
use tenure_service::Backend;

use super::entry_history::EntryHistory;
use super::record::RecordDecoder;
use super::{EngineFactory, Scope};
use crate::check::Checker;
use crate::network::Network;
use crate::store::SimStore;
use crate::world::{Node, NodeId, World};

/// Every bug that can be injected into a cluster.
pub const CLUSTER_BUGS: [InjectedBug; 18] = [
    InjectedBug::AcknowledgesUnsynced,
    InjectedBug::CommitsUnwritten,
    InjectedBug::ForgetsVotes,
    InjectedBug::TruncatesInMemoryOnly,
    InjectedBug::CountsEntriesTwice,
    InjectedBug::VotesForIncompleteLogs,
    InjectedBug::ReadsWithoutMajority,
    InjectedBug::RunsClockFast,
    InjectedBug::AcceptsBatchesTwice,
    InjectedBug::ReusesIncarnations,
    InjectedBug::ReportsUnknownAsFailed,
    InjectedBug::SettlesCurrentTerm,
    InjectedBug::ReportsSkippedAsFailed,
    InjectedBug::NeverTicks,
    InjectedBug::ReadsStaleState,
    InjectedBug::HidesGaps,
    InjectedBug::IgnoresLogIds,
    InjectedBug::RejectsReplacements,
];

/// The size of a log segment: so small that a run has several.
const SEGMENT_BYTES: u64 = 64 * 1024;
/// After this many bytes of log, a node takes a snapshot.
const SNAPSHOT_LOG_BYTES: u64 = 1024;
/// Changes that a node keeps for readers of the feed: so few that some fall behind.
const CHANGES_KEPT: usize = 12;
/// The difference between the id of a node and the id of its replacement.
const REPLACEMENT_ID_OFFSET: u64 = 10;
/// The longest normal delay of a message between nodes.
const MESSAGE_DELAY_MAX: Duration = Duration::from_millis(12);
/// The oldest program that a node may run. The checks of waiting clients need its commands.
const OLDEST_FORMAT: FormatVersion = FormatVersion::NESTING;
/// How often a node starts without an upgrade to the latest program.
const OLDER_PROGRAMS_PER_MILLE: u64 = 300;

/// The nodes of one run.
pub struct Clusters {
    size: u64,
    has_bug: Option<InjectedBug>,
    state: Mutex<Option<ClusterState>>,
}

/// What survives the crash of a node's process.
#[derive(Clone)]
struct ClusterState {
    world: World,
    checker: Checker,
    network: Network,
    members: Members,
}

type Members = Arc<Mutex<BTreeMap<NodeId, Member>>>;

/// The id, the disk and the program of a node.
#[derive(Clone)]
struct Member {
    number: u64,
    disk: FaultDisk,
    /// The highest format version that its program knows.
    format_max: FormatVersion,
}

impl Clusters {
    /// Creates this many nodes, all with the same injected bug or with none.
    pub fn new(size: u64, has_bug: Option<InjectedBug>) -> Self {
        Clusters { size, has_bug, state: Mutex::default() }
    }

    /// The network between the nodes.
    pub fn network(&self) -> Network {
        self.state().network
    }

    fn state(&self) -> ClusterState {
        self.state.lock().clone().expect("a run has begun")
    }
}

/// The cluster itself reports what it applies, so there is nothing to decode.
impl RecordDecoder for Clusters {}

impl EngineFactory for Clusters {
    fn enter(&self, world: &World, checker: &Checker) {
        let history = EntryHistory::new(checker.clone());
        let members = Members::default();
        let runtime = ClusterRuntime {
            world: world.clone(),
            checker: checker.clone(),
            members: members.clone(),
            history,
            has_bug: self.has_bug,
        };
        tenure_log::simulate(Some(Rc::new(runtime)));
        *self.state.lock() = Some(ClusterState {
            world: world.clone(),
            checker: checker.clone(),
            network: Network::new(world.clone(), MESSAGE_DELAY_MAX),
            members,
        });
    }

    fn cluster(&self) -> Option<&Clusters> {
        Some(self)
    }

    fn leave(&self) {
        tenure_log::simulate(None);
        *self.state.lock() = None;
    }

    fn open(
        &self,
        node: Node,
        _: SimStore,
        _: Scope,
    ) -> BoxFuture<'static, Option<Arc<dyn Backend>>> {
        let (state, size) = (self.state(), self.size);
        async move { state.open(&node, size).await }.boxed()
    }
}

impl ClusterState {
    async fn open(&self, node: &Node, size: u64) -> Option<Arc<dyn Backend>> {
        let Member { number, disk, format_max } = self.after_crash(node.id());
        let cluster = Cluster {
            node: number,
            peers: (1..=size).chain([number]).map(|node| (node, node.to_string())).collect(),
            transport: Arc::new(self.network.of(number)),
        };
        let options = Options {
            snapshot_log_bytes: SNAPSHOT_LOG_BYTES,
            changes_max: CHANGES_KEPT,
            cluster: Some(cluster),
            program: Program { version: None, format_max },
            ..Options::disk("simulated")
        };
        match Log::open_simulated(disk, SEGMENT_BYTES, options).await {
            Ok(log) => Some(Arc::new(log)),
            Err(
                error @ (OpenError::Damaged { .. }
                | OpenError::Foreign { .. }
                | OpenError::NewerFormat { .. }),
            ) => {
                self.checker.report("G4", format!("node {number} rejects its own data: {error}"));
                None
            }
            Err(_) => None,
        }
    }

    /// Returns a node after a crash: any part of its unsynced data may be lost, and its program may be a later one.
    fn after_crash(&self, id: NodeId) -> Member {
        let mut members = self.members.lock();
        let member = members.entry(id).or_insert_with(|| Member {
            // The nodes of the cluster are the first that a run adds.
            number: id.0 as u64 + 1,
            disk: FaultDisk::default(),
            format_max: OLDEST_FORMAT,
        });
        member.format_max = member.format_max.max(self.random_format());
        member.disk = member.disk.after_crash(|| self.world.with_rng(|rng| rng.chance(500)));
        member.clone()
    }

    fn random_format(&self) -> FormatVersion {
        let older_count = FormatVersion::LATEST.get() - OLDEST_FORMAT.get();
        self.world.with_rng(|rng| match rng.chance(OLDER_PROGRAMS_PER_MILLE) {
            true => FormatVersion::new(OLDEST_FORMAT.get() + rng.below(older_count)),
            false => FormatVersion::LATEST,
        })
    }
}

impl Clusters {
    /// The current id of a node.
    pub fn number(&self, id: NodeId) -> u64 {
        self.state().members.lock().get(&id).map_or(id.0 as u64 + 1, |member| member.number)
    }

    /// Replaces a node that is down by an empty one. Returns its new id.
    pub fn replace(&self, id: NodeId) -> u64 {
        let number = self.number(id) + REPLACEMENT_ID_OFFSET;
        let member =
            Member { number, disk: FaultDisk::default(), format_max: FormatVersion::LATEST };
        self.state().members.lock().insert(id, member);
        number
    }

    /// Gives a node another disk, and the latest program, for its next start. Returns the disk that it had.
    pub fn swap_disk(&self, id: NodeId, disk: FaultDisk) -> FaultDisk {
        let member = Member { number: self.number(id), disk, format_max: FormatVersion::LATEST };
        self.state().members.lock().insert(id, member).expect("the node has run").disk
    }
}

struct ClusterRuntime {
    world: World,
    checker: Checker,
    members: Members,
    history: EntryHistory,
    has_bug: Option<InjectedBug>,
}

impl Simulation for ClusterRuntime {
    fn now(&self) -> Duration {
        Duration::from_micros(self.world.clock())
    }

    fn wall(&self) -> WallTime {
        WallTime(self.world.clock() / 1_000)
    }

    fn random(&self) -> u64 {
        self.world.with_rng(crate::rng::Rng::next_u64)
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        // A task that a crashing node starts is dropped.
        if let Some(node) = self.world.current_node() {
            node.spawn(task);
        }
    }

    fn sleep_until(&self, at: Duration) -> Sleep {
        let at = u64::try_from(at.as_micros()).expect("a span of a run");
        Box::pin(match self.world.current_node() {
            Some(node) => node.sleep_until(at),
            None => self.world.sleep_until(at),
        })
    }

    fn has_bug(&self) -> Option<InjectedBug> {
        self.has_bug
    }

    fn on_apply(&self, machine: &Machine, changes: &[Change]) {
        let Some(node) = self.world.current_node() else { return };
        let (id, now) = (node.id(), machine.now());
        self.world.log(|| format!("node {} is at {now:?} and made {changes:?}", id.0 + 1));
        let (format, known) = (machine.format(), self.members.lock()[&id].format_max);
        if format > known {
            let what = format!("node {} knows format version {known}, and got {format}", id.0 + 1);
            self.checker.report("G4", what);
        }
        if self.history.has_raised(format) {
            self.world.count("format versions raised");
        }
        if self.history.applied(id, machine, changes) {
            self.world.count("entries skipped by a snapshot");
        }
    }
}
