//! What the seed determines before a run begins.

use std::sync::Arc;
use std::time::Duration;

use crate::client::{LibraryBug, TaskLimits, WorkloadKind};
use crate::deployment::ClientNetwork;
use crate::engine::{ClusterBug, Clusters, Databases, EngineFactory, Founder, InjectedBug, Scope};
use crate::rng::Rng;
use crate::store::{DriverBug, Faults};
use crate::world::{Clock, Pauses, World};

/// How long a cluster has no majority in a blackout.
pub(super) const BLACKOUT: Duration = Duration::from_secs(600);
/// The latest time at which a clock starts, in microseconds.
const CLOCK_OFFSET_MAX: u64 = 1_000_000_000_000;

/// Which faults a run has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultLevel {
    /// None.
    None,
    /// A minority of the servers fails, and nothing else. Clients use the default TTL, and must be served all the time.
    Minority,
    /// One passing fault at a time, on any link. Clients use the default TTL and grace, and must be served all the time.
    OneFault,
    /// Any, at any time. Clients may lose their locks.
    All,
}

impl FaultLevel {
    fn demands_service(self) -> bool {
        matches!(self, FaultLevel::Minority | FaultLevel::OneFault)
    }
}

/// What kind of runs are drawn.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The largest error of a clock's rate, in millionths. Two clocks differ by twice that at most; the rules allow for
    /// one percent.
    pub clocks_apart: u64,
    /// Whether the database may return stale reads, as some databases do.
    pub stale_reads: bool,
    /// Whether the database loses its last writes in failovers, or single records. Then only G2 and G14 are checked.
    pub lost_writes: bool,
    /// Whether the database loses its last writes in failovers, and reports that. Then no lock may have two holders. With
    /// [`FaultLevel::OneFault`], all servers stay up, no holder may stop, and no job may run twice.
    pub restores: bool,
    /// With restores and [`FaultLevel::OneFault`]: whether the old primary goes on serving some servers. Then holders may stop.
    pub old_primary: bool,
    /// Whether the database shows commits before they are durable, and crashes while its disk hangs.
    pub unsynced_commits: bool,
    /// Whether many clients share few connections to a slow database, so that their requests form batches.
    pub crowded: bool,
    /// Whether nodes of a cluster lose their disks again and again, and are added under the same id.
    pub lost_disks: bool,
    /// Whether the servers enroll as nodes of the Redis port.
    pub roster: bool,
    /// Which faults there are.
    pub faults: FaultLevel,
    /// Whether operators break grants and end sessions.
    pub operators: bool,
    /// Whether some clients request several locks at once.
    pub many: bool,
    /// What clients do. Beside those of rows and resources, others follow the changes.
    pub workload: WorkloadKind,
    /// The number of nodes of one cluster; `None` for servers over a database.
    pub nodes: Option<usize>,
    /// Whether the cluster begins as one node.
    pub grows: bool,
    /// The bug that is injected into the database engine.
    pub database_bug: Option<InjectedBug>,
    /// The bug that is injected into the nodes of a cluster.
    pub cluster_bug: Option<ClusterBug>,
    /// The bug that is injected into the library.
    pub library_bug: Option<LibraryBug>,
    /// The bug that is injected into the simulated driver.
    pub driver_bug: Option<DriverBug>,
}

impl Default for Plan {
    fn default() -> Self {
        Plan {
            clocks_apart: 5_000,
            stale_reads: false,
            lost_writes: false,
            restores: false,
            old_primary: false,
            unsynced_commits: false,
            crowded: false,
            lost_disks: false,
            roster: false,
            faults: FaultLevel::All,
            operators: true,
            many: true,
            workload: WorkloadKind::Locks,
            nodes: None,
            grows: false,
            database_bug: None,
            cluster_bug: None,
            library_bug: None,
            driver_bug: None,
        }
    }
}

/// The parameters of one run.
#[derive(Clone, Debug)]
pub(super) struct Drawn {
    pub(super) level: FaultLevel,
    pub(super) scopes: Vec<Scope>,
    pub(super) has_roster: bool,
    pub(super) clients: usize,
    pub(super) tasks: u32,
    pub(super) limits: TaskLimits,
    pub(super) library_bug: Option<LibraryBug>,
    pub(super) workload: WorkloadKind,
    pub(super) lasts: Duration,
    /// When half of the tasks are done, no client does anything until then: longer than anything idle is stored.
    pub(super) long_rest: Option<Duration>,
    pub(super) pauses: Pauses,
    pub(super) faults: Faults,
    pub(super) client_network: ClientNetwork,
    /// The interval of the load balancer's health checks; `None`: clients have the address of each server.
    pub(super) balancer: Option<Duration>,
    /// The longest time between two crashes of servers; `None`: they do not crash.
    pub(super) crashes: Option<Duration>,
    /// The same for clients.
    pub(super) client_crashes: Option<Duration>,
    /// The same for outages of the database, or of links between nodes.
    pub(super) outages: Option<Duration>,
    /// The same for lost writes of the database.
    pub(super) lost_writes: Option<Duration>,
    /// The same for crashes of the database.
    pub(super) database_crashes: Option<Duration>,
    /// Whether a lost write can be a deleted record. With other faults, a server that has missed the record's creation
    /// could then repeat a token.
    pub(super) deletes_records: bool,
    pub(super) has_old_primary: bool,
    /// The longest time between two silences of servers.
    pub(super) silences: Option<Duration>,
    /// The same for actions of an operator.
    pub(super) operators: Option<Duration>,
    /// The same for changes of a cluster.
    pub(super) changes: Option<Duration>,
    /// The same for lost disks of nodes that keep their id.
    pub(super) lost_disks: Option<Duration>,
    /// When the nodes of a cluster lose each other for ten minutes.
    pub(super) blackout: Option<Duration>,
    /// When an operator begins to upgrade the servers.
    pub(super) upgrade: Option<Duration>,
    /// Whether the servers start with the oldest format version that is written. Only its tokens rise whatever is lost.
    pub(super) has_oldest_format: bool,
    /// Set if the cluster begins as one node.
    pub(super) founder: Option<Founder>,
    clocks_apart: u64,
    /// How much the clocks differ at the beginning at most, in microseconds.
    dates_apart: u64,
}

impl Plan {
    /// The options of the program `tenure-sim` for this plan, without those for injected bugs.
    pub fn options(&self) -> String {
        let flags = [
            (self.workload == WorkloadKind::NestedLocks, "--nested"),
            (self.workload == WorkloadKind::Jobs, "--jobs"),
            (self.workload == WorkloadKind::RedisKeys, "--redis-keys"),
            (self.workload == WorkloadKind::Rows, "--tables"),
            (self.workload == WorkloadKind::Resources, "--resources"),
            (self.faults == FaultLevel::None, "--calm"),
            (self.faults == FaultLevel::Minority, "--minority"),
            (self.faults == FaultLevel::OneFault, "--one-fault"),
            (self.stale_reads, "--stale"),
            (self.lost_writes, "--lost-writes"),
            (self.restores, "--restores"),
            (self.old_primary, "--old-primary"),
            (self.unsynced_commits, "--unsynced"),
            (self.crowded, "--crowded"),
            (self.lost_disks, "--lost-disks"),
            (self.roster, "--roster"),
            (self.grows, "--growing"),
            (!self.many, "--single"),
        ];
        let flags = flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, it)| it.to_owned());
        let cluster = self.nodes.map(|nodes| format!("--cluster {nodes}"));
        flags.chain(cluster).collect::<Vec<_>>().join(" ")
    }

    pub(super) fn engines(&self) -> Arc<dyn EngineFactory> {
        match self.nodes {
            Some(nodes) => Arc::new(Clusters::new(nodes as u64, self.cluster_bug)),
            None => Arc::new(Databases::new(self.database_bug)),
        }
    }

    pub(super) fn draw(&self, rng: &mut Rng) -> Drawn {
        let seconds = Duration::from_secs;
        let has_faults = self.faults == FaultLevel::All;
        let is_live = self.faults.demands_service();
        let scopes = self.draw_scopes(rng);
        let (faults, has_tables) = (self.draw_store_faults(rng), has_tables(self.workload));
        let every = |rng: &mut Rng, spans: [u64; 3]| {
            let drawn = *rng.pick(&spans);
            (has_faults && drawn > 0).then(|| seconds(drawn))
        };
        // Not in a cluster: its nodes exchange so many messages meanwhile that the run would take too long, and they
        // store nothing idle for a limited time.
        let can_rest =
            self.nodes.is_none() && !is_live && !self.loses_writes() && !self.has_upgrades();
        let long_rest = (can_rest && !self.crowded && rng.chance(80)).then(|| seconds(3 * 3600));
        let can_black_out = has_faults && self.nodes.is_some();
        let blackout = (can_black_out && rng.chance(30)).then(|| rng.span(seconds(5), seconds(40)));
        let is_upgraded = has_faults && self.has_upgrades() && !self.lost_writes && rng.chance(600);
        let dark = if blackout.is_some() { BLACKOUT } else { Duration::ZERO };
        let one_in = if has_faults { *rng.pick(&[0, 200, 1_000, 4_000]) } else { 0 };
        // Health checks during a long rest would take most of the steps.
        let can_balance = !has_tables && long_rest.is_none();
        // A balancer prolongs each outage by its health checks.
        let is_balanced = can_balance && self.faults != FaultLevel::OneFault && rng.chance(400);
        // Two operators would lose the disks of a majority.
        let can_change = self.nodes > Some(1) && !self.lost_disks;
        Drawn {
            level: self.faults,
            has_roster: self.roster,
            scopes,
            clients: self.draw_clients(rng),
            tasks: u32::try_from(rng.between(3, 8)).expect("a few") * self.tasks_factor(),
            limits: TaskLimits { renewal_margin: self.renewal_margin(), ..self.task_limits() },
            library_bug: self.library_bug,
            workload: self.workload,
            lasts: seconds(if is_live { 60 } else { 90 }) + long_rest.unwrap_or_default() + dark,
            blackout,
            long_rest,
            pauses: Pauses { one_in, longest: seconds(25) },
            faults,
            client_network: if has_faults {
                ClientNetwork::draw(rng)
            } else {
                ClientNetwork::good()
            },
            balancer: is_balanced.then(|| rng.span(Duration::from_millis(500), seconds(2))),
            silences: if has_tables { None } else { every(rng, [0, 0, 30]) },
            lost_writes: self.time_between_losses(),
            database_crashes: (self.unsynced_commits && has_faults).then_some(seconds(10)),
            deletes_records: !has_faults && !self.restores,
            has_old_primary: self.old_primary,
            crashes: every(rng, [0, 15, 40]),
            client_crashes: every(rng, [0, 0, 20]),
            outages: every(rng, if self.nodes.is_some() { [0, 8, 25] } else { [0, 0, 40] }),
            changes: if can_change { every(rng, [0, 15, 40]) } else { None },
            lost_disks: self.lost_disks.then_some(seconds(6)),
            operators: if self.operators { every(rng, [0, 0, 10]) } else { None },
            upgrade: is_upgraded.then(|| rng.span(seconds(1), seconds(20))),
            has_oldest_format: is_upgraded || self.lost_writes,
            founder: self.grows.then(|| *rng.pick(&[Founder::SingleNode, Founder::ClusterOfOne])),
            clocks_apart: self.clocks_apart,
            dates_apart: self.draw_dates_apart(rng),
        }
    }

    pub(super) fn loses_writes(&self) -> bool {
        self.lost_writes || self.restores
    }

    /// The promise after lost writes does not cover a renewal at a server that has missed the expiry of the grant.
    fn renewal_margin(&self) -> Option<Duration> {
        match self.faults {
            FaultLevel::OneFault if self.old_primary => Some(Duration::from_secs(10)),
            FaultLevel::All if self.restores => Some(Duration::ZERO),
            _ => None,
        }
    }

    /// The runs with one fault at a time have their own schedule. With restores, most pauses must have time to end.
    fn time_between_losses(&self) -> Option<Duration> {
        let seconds = match self.faults {
            FaultLevel::OneFault => return None,
            _ if self.restores => 45,
            FaultLevel::All => 10,
            FaultLevel::None | FaultLevel::Minority => 25,
        };
        self.loses_writes().then(|| Duration::from_secs(seconds))
    }

    /// Whether an operator may upgrade the servers under this workload. Its clients take no long rest.
    fn has_upgrades(&self) -> bool {
        use WorkloadKind::{Jobs, NestedLocks, RedisKeys};
        matches!(self.workload, NestedLocks | Jobs | RedisKeys)
    }

    fn tasks_factor(&self) -> u32 {
        match self.workload {
            _ if self.faults.demands_service() => 3,
            WorkloadKind::Locks | WorkloadKind::NestedLocks => 1,
            WorkloadKind::Jobs | WorkloadKind::RedisKeys => 2,
            WorkloadKind::Rows | WorkloadKind::Resources | WorkloadKind::Changes => 3,
        }
    }

    fn draw_clients(&self, rng: &mut Rng) -> usize {
        let clients = if self.crowded { rng.between(10, 14) } else { rng.between(2, 5) };
        usize::try_from(clients).expect("a few")
    }

    fn draw_store_faults(&self, rng: &mut Rng) -> Faults {
        let mut faults =
            if self.faults == FaultLevel::All { Faults::draw(rng) } else { Faults::none() };
        if self.faults == FaultLevel::OneFault && rng.chance(500) {
            // As in PostgreSQL.
            faults.counts_per_key = true;
            faults.calls_max = 8;
        }
        if self.stale_reads {
            faults.stale_by = rng.span(Duration::from_millis(50), Duration::from_secs(8));
        }
        if self.unsynced_commits {
            faults.sync = rng.span(Duration::from_millis(1), Duration::from_millis(30));
            faults.driver_bug = self.driver_bug;
        }
        if self.restores {
            (faults.reports_losses, faults.driver_bug) = (true, self.driver_bug);
        }
        if self.crowded {
            faults.slow = Duration::from_millis(30);
            (faults.calls_max, faults.batch_keys_max) = *rng.pick(&[(1, 128), (2, 128), (2, 3)]);
        }
        if has_tables(self.workload) {
            // A feed is only as complete as the watch of the database.
            faults.swallowed = 0;
        }
        faults
    }

    /// Jobs allow for a difference of a minute between dates. Tokens allow for 30 s if a lost one is remembered by no server.
    fn draw_dates_apart(&self, rng: &mut Rng) -> u64 {
        match self.workload {
            WorkloadKind::Jobs => *rng.pick(&[1, 1, 500_000, 10_000_000]),
            _ if self.restores && self.faults == FaultLevel::All => 30_000_000,
            _ => CLOCK_OFFSET_MAX,
        }
    }

    /// The servers, and after them the programs with an engine of their own.
    fn draw_scopes(&self, rng: &mut Rng) -> Vec<Scope> {
        let servers = usize::try_from(rng.between(1, 3)).expect("a few");
        let programs = usize::try_from(rng.below(3)).expect("a few");
        match (self.nodes, self.faults) {
            (Some(nodes), _) => vec![Scope::All; nodes],
            (None, FaultLevel::Minority) => vec![Scope::All; 3],
            // A simulated program has no event stream, whose watch tells a real one that its records have gone back.
            (None, FaultLevel::None) if self.lost_writes => vec![Scope::All; servers],
            (None, FaultLevel::OneFault) if self.restores => vec![Scope::All; servers],
            (None, _) => [vec![Scope::All; servers], vec![Scope::Own; programs]].concat(),
        }
    }

    fn task_limits(&self) -> TaskLimits {
        match self.faults {
            // Over a database, the first of several locks is idle while the request waits for the next one.
            FaultLevel::Minority => TaskLimits::long(self.many && self.nodes.is_some()),
            FaultLevel::OneFault => TaskLimits {
                has_grace: true,
                ..TaskLimits::long(self.many && self.nodes.is_some())
            },
            FaultLevel::None if self.lost_writes => TaskLimits::outlasting_two_ttls(self.many),
            FaultLevel::None | FaultLevel::All => TaskLimits::short(self.many),
        }
    }
}

impl Drawn {
    /// The number of servers that have an address.
    pub(super) fn shared_servers(&self) -> usize {
        self.scopes.iter().filter(|scope| **scope == Scope::All).count()
    }

    pub(super) fn has_tables(&self) -> bool {
        has_tables(self.workload)
    }

    /// What a client does. Of those without an engine of their own, the first writes and the second reads.
    pub(super) fn workload_of(&self, world: &World, number: usize) -> WorkloadKind {
        let programs = self.scopes.iter().filter(|scope| **scope == Scope::Own).count();
        match number.checked_sub(programs) {
            _ if !self.has_tables() => self.workload,
            Some(0) => self.workload,
            Some(1) => WorkloadKind::Changes,
            _ if world.with_rng(|rng| rng.chance(300)) => WorkloadKind::Changes,
            _ => self.workload,
        }
    }

    /// A clock that starts at a random time and runs at a rate within the limits of this run.
    pub(super) fn clock(&self, world: &World) -> Clock {
        world.with_rng(|rng| {
            let offset = CLOCK_OFFSET_MAX - self.dates_apart + rng.below(self.dates_apart);
            let (slowest, fastest) = (1_000_000 - self.clocks_apart, 1_000_000 + self.clocks_apart);
            // A safety margin that is too small fails at the ends of the range.
            let rate = match rng.below(4) {
                0 => slowest,
                1 => fastest,
                _ => rng.between(slowest, fastest),
            };
            Clock { offset, rate }
        })
    }
}

fn has_tables(workload: WorkloadKind) -> bool {
    matches!(workload, WorkloadKind::Rows | WorkloadKind::Resources)
}
