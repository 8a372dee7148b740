//! The replicated log in a simulated runtime: nodes with their own disks, connected by an unreliable network.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tenure_core::{Change, FormatVersion, Machine, WallTime};
use tenure_log::{
    Cluster, FaultDisk, InjectedBug, Log, OpenError, Options, Program, Simulation, Sleep, Transport,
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
pub const CLUSTER_BUGS: [InjectedBug; 21] = [
    InjectedBug::AcknowledgesUnsynced,
    InjectedBug::CommitsUnwritten,
    InjectedBug::SkipsLostReplies,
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
    InjectedBug::TrustsOldMemberLists,
    InjectedBug::IgnoresCallers,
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
/// How often a node starts without an upgrade to the latest program.
const OLDER_PROGRAMS_PER_MILLE: u64 = 300;

/// The longest time for which a node is cut off during its replay: enough for an election and some grants.
const REPLAY_CUT_MAX: Duration = Duration::from_secs(8);
/// The longest time until a member calls a node 1 that depends on that call.
const FIRST_CALL_DELAY_MAX: Duration = Duration::from_secs(2);

/// How the first node starts, if a cluster begins as one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Founder {
    /// Without the settings of a cluster. It gets them later, and invites its peers.
    SingleNode,
    /// With itself as its only peer. An operator adds the others.
    ClusterOfOne,
}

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
    settings: Arc<Mutex<Settings>>,
}

type Members = Arc<Mutex<BTreeMap<NodeId, Member>>>;

/// What a run has chosen for its nodes.
#[derive(Default)]
struct Settings {
    /// The program of the nodes that start; `None`: a random one for each.
    format: Option<FormatVersion>,
    /// `None`: node 1 lists all peers, as the others do.
    founder: Option<Founder>,
    /// Whether node 1 has lost a disk.
    has_founder_lost_disk: bool,
    /// Whether nodes take no snapshots, so that a new one replays the whole log.
    keeps_whole_log: bool,
    /// The nodes that are cut off when they apply their next entry.
    replays_to_cut: BTreeSet<NodeId>,
}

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
        let (network, settings) = (Network::new(world.clone(), MESSAGE_DELAY_MAX), Arc::default());
        let runtime = ClusterRuntime {
            network: network.clone(),
            settings: Arc::clone(&settings),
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
            network,
            members,
            settings,
        });
    }

    fn set_format(&self, format: FormatVersion) {
        self.state().settings.lock().format = Some(format);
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
        let (founder, keeps_whole_log) = {
            let settings = self.settings.lock();
            (settings.founder.filter(|_| number == 1), settings.keeps_whole_log)
        };
        let known = if founder.is_some() { 1 } else { size };
        let peers = (1..=known).chain([number]).map(|node| (node, node.to_string())).collect();
        let cluster = match founder {
            Some(Founder::SingleNode) => None,
            _ => Some(Cluster { node: number, peers, transport: self.transport(number).await }),
        };
        let options = Options {
            snapshot_log_bytes: if keeps_whole_log { 1 << 30 } else { SNAPSHOT_LOG_BYTES },
            changes_max: CHANGES_KEPT,
            cluster,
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

    /// An empty node 1 that lists only itself forms a second cluster if no member can call it, so it never starts cut off.
    async fn transport(&self, number: u64) -> Arc<dyn Transport> {
        let needs_call = {
            let settings = self.settings.lock();
            number == 1 && settings.founder.is_some() && settings.has_founder_lost_disk
        };
        if !needs_call {
            return Arc::new(self.network.of(number));
        }
        self.world.count("starts with outdated peers after a lost disk");
        let delay = self.world.with_rng(|rng| rng.span(Duration::ZERO, FIRST_CALL_DELAY_MAX));
        Arc::new(self.network.once_called(number, delay).await)
    }

    /// Returns a node after a crash: any part of its unsynced data may be lost, and its program may be a later one.
    fn after_crash(&self, id: NodeId) -> Member {
        let (mut members, settings) = (self.members.lock(), self.settings.lock());
        // A node that joins later must know the version that the first one has reached by then.
        let joins_later = settings.founder.is_some() && id.0 > 0;
        let member = members.entry(id).or_insert_with(|| Member {
            // The nodes of the cluster are the first that a run adds.
            number: id.0 as u64 + 1,
            disk: FaultDisk::default(),
            format_max: if joins_later {
                FormatVersion::LATEST
            } else {
                FormatVersion::OLDEST_WRITTEN
            },
        });
        member.format_max =
            member.format_max.max(settings.format.unwrap_or_else(|| self.random_format()));
        member.disk = member.disk.after_crash(|| self.world.with_rng(|rng| rng.chance(500)));
        member.clone()
    }

    fn random_format(&self) -> FormatVersion {
        match self.world.with_rng(|rng| rng.chance(OLDER_PROGRAMS_PER_MILLE)) {
            true => FormatVersion::OLDEST_WRITTEN,
            false => FormatVersion::LATEST,
        }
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

    /// Lets the cluster begin as one node.
    pub fn begin_with(&self, founder: Founder) {
        let state = self.state();
        let mut settings = state.settings.lock();
        settings.founder = Some(founder);
        settings.keeps_whole_log = state.world.with_rng(|rng| rng.chance(700));
    }

    /// From its next start on, node 1 lists all peers.
    pub fn give_founder_its_peers(&self) {
        self.state().settings.lock().founder = None;
    }

    /// Cuts a new node off from all others for a while, once it has begun to replay the log.
    pub fn cut_off_replay(&self, id: NodeId) {
        self.state().settings.lock().replays_to_cut.insert(id);
    }

    /// Gives a node another disk, and the latest program, for its next start. Returns the disk that it had.
    pub fn swap_disk(&self, id: NodeId, disk: FaultDisk) -> FaultDisk {
        if self.number(id) == 1 {
            self.state().settings.lock().has_founder_lost_disk = true;
        }
        let member = Member { number: self.number(id), disk, format_max: FormatVersion::LATEST };
        self.state().members.lock().insert(id, member).expect("the node has run").disk
    }
}

struct ClusterRuntime {
    world: World,
    checker: Checker,
    members: Members,
    network: Network,
    settings: Arc<Mutex<Settings>>,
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
        if format < FormatVersion::OLDEST_WRITTEN && !changes.is_empty() {
            let what = format!("node {} made {changes:?} at format version {format}", id.0 + 1);
            self.checker.report("G4", what);
        }
        if self.settings.lock().replays_to_cut.remove(&id) {
            self.world.count("replays cut off");
            let span = self.world.with_rng(|rng| rng.span(Duration::ZERO, REPLAY_CUT_MAX));
            self.network.isolate(self.members.lock()[&id].number, span);
        }
        if self.history.has_raised(format) {
            self.world.count("format versions raised");
        }
        if self.history.applied(id, machine, changes) {
            self.world.count("entries skipped by a snapshot");
        }
    }
}
