//! What the seed determines before a run begins.

use std::time::Duration;

use crate::client::{LibraryBug, TaskLimits, WorkloadKind};
use crate::deployment::ClientNetwork;
use crate::engine::Scope;
use crate::rng::Rng;
use crate::store::Faults;
use crate::world::{Clock, Pauses, World};

/// How long a cluster has no majority in a blackout.
pub(super) const BLACKOUT: Duration = Duration::from_secs(600);

/// Which faults a run has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultLevel {
    /// None.
    None,
    /// A minority of the servers fails, and nothing else. Clients use the default TTL, and must be served all the time.
    Minority,
    /// Any, at any time. Clients may lose their locks.
    All,
}

/// What kind of runs are drawn.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The largest error of a clock's rate, in millionths. Two clocks differ by twice that at most; the rules allow for
    /// one percent.
    pub clocks_apart: u64,
    /// Whether the database may return stale reads, as some databases do.
    pub stale_reads: bool,
    /// Whether the database loses its last writes in failovers. Then only tokens are checked.
    pub lost_writes: bool,
    /// Whether nodes of a cluster lose their disks again and again, and are added under the same id.
    pub lost_disks: bool,
    /// Which faults there are.
    pub faults: FaultLevel,
    /// Whether operators break grants and end sessions.
    pub operators: bool,
    /// Whether some clients request several locks at once.
    pub many: bool,
    /// Whether clients write rows and follow their changes, instead of taking locks.
    pub tables: bool,
    /// Whether the rows that they write are resources.
    pub resources: bool,
    /// The number of nodes of one cluster; `None` for servers over a database.
    pub nodes: Option<usize>,
    /// The bug that is injected into the library.
    pub library_bug: Option<LibraryBug>,
}

impl Default for Plan {
    fn default() -> Self {
        Plan {
            clocks_apart: 5_000,
            stale_reads: false,
            lost_writes: false,
            lost_disks: false,
            faults: FaultLevel::All,
            operators: true,
            many: true,
            tables: false,
            resources: false,
            nodes: None,
            library_bug: None,
        }
    }
}

/// The parameters of one run.
#[derive(Clone, Debug)]
pub(super) struct Drawn {
    pub(super) level: FaultLevel,
    pub(super) scopes: Vec<Scope>,
    pub(super) clients: usize,
    pub(super) tasks: u32,
    pub(super) limits: TaskLimits,
    pub(super) library_bug: Option<LibraryBug>,
    pub(super) tables: bool,
    pub(super) resources: bool,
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
    /// The same for failovers of the database that lose writes.
    pub(super) failovers: Option<Duration>,
    /// The same for silences of servers.
    pub(super) silences: Option<Duration>,
    /// The same for actions of an operator.
    pub(super) operators: Option<Duration>,
    /// The same for changes of a cluster.
    pub(super) changes: Option<Duration>,
    /// The same for lost disks of nodes that keep their id.
    pub(super) lost_disks: Option<Duration>,
    /// When the nodes of a cluster lose each other for ten minutes.
    pub(super) blackout: Option<Duration>,
    clocks_apart: u64,
}

impl Plan {
    pub(super) fn draw(&self, rng: &mut Rng) -> Drawn {
        let seconds = Duration::from_secs;
        let (has_faults, is_minority) =
            (self.faults == FaultLevel::All, self.faults == FaultLevel::Minority);
        let scopes = self.draw_scopes(rng);
        let mut faults = if has_faults { Faults::draw(rng) } else { Faults::none() };
        if self.stale_reads {
            faults.stale_by = rng.span(Duration::from_millis(50), seconds(8));
        }
        if self.tables {
            // A feed is only as complete as the watch of the database.
            faults.swallowed = 0;
        }
        let every = |rng: &mut Rng, spans: [u64; 3]| {
            let drawn = *rng.pick(&spans);
            (has_faults && drawn > 0).then(|| seconds(drawn))
        };
        // Not in a cluster: its nodes exchange so many messages meanwhile that the run would take too long, and they
        // store nothing idle for a limited time.
        let can_rest = self.nodes.is_none() && !is_minority && !self.lost_writes;
        let long_rest = (can_rest && rng.chance(80)).then(|| seconds(3 * 3600));
        let can_black_out = has_faults && self.nodes.is_some();
        let blackout = (can_black_out && rng.chance(30)).then(|| rng.span(seconds(5), seconds(40)));
        let dark = if blackout.is_some() { BLACKOUT } else { Duration::ZERO };
        let one_in = if has_faults { *rng.pick(&[0, 200, 1_000, 4_000]) } else { 0 };
        // Health checks during a long rest would take most of the steps.
        let is_balanced = !self.tables && long_rest.is_none() && rng.chance(400);
        // Two operators would lose the disks of a majority.
        let can_change = self.nodes > Some(1) && !self.lost_disks;
        Drawn {
            level: self.faults,
            scopes,
            clients: usize::try_from(rng.between(2, 5)).expect("a few"),
            tasks: u32::try_from(rng.between(3, 8)).expect("a few")
                * if self.tables || is_minority { 3 } else { 1 },
            limits: self.task_limits(),
            library_bug: self.library_bug,
            tables: self.tables,
            resources: self.resources,
            lasts: seconds(if is_minority { 60 } else { 90 })
                + long_rest.unwrap_or_default()
                + dark,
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
            silences: if self.tables { None } else { every(rng, [0, 0, 30]) },
            failovers: self.lost_writes.then_some(seconds(10)),
            crashes: every(rng, [0, 15, 40]),
            client_crashes: every(rng, [0, 0, 20]),
            outages: every(rng, if self.nodes.is_some() { [0, 8, 25] } else { [0, 0, 40] }),
            changes: if can_change { every(rng, [0, 15, 40]) } else { None },
            lost_disks: self.lost_disks.then_some(seconds(6)),
            operators: if self.operators { every(rng, [0, 0, 10]) } else { None },
            clocks_apart: self.clocks_apart,
        }
    }

    /// The servers, and after them the programs with an engine of their own.
    fn draw_scopes(&self, rng: &mut Rng) -> Vec<Scope> {
        let servers = usize::try_from(rng.between(1, 3)).expect("a few");
        let programs = usize::try_from(rng.below(3)).expect("a few");
        match (self.nodes, self.faults) {
            (Some(nodes), _) => vec![Scope::All; nodes],
            (None, FaultLevel::Minority) => vec![Scope::All; 3],
            (None, _) => [vec![Scope::All; servers], vec![Scope::Own; programs]].concat(),
        }
    }

    fn task_limits(&self) -> TaskLimits {
        match self.faults {
            // Over a database, the first of several locks is idle while the request waits for the next one.
            FaultLevel::Minority => TaskLimits::long(self.many && self.nodes.is_some()),
            FaultLevel::None | FaultLevel::All => TaskLimits::short(self.many),
        }
    }
}

impl Drawn {
    /// The number of servers that have an address.
    pub(super) fn shared_servers(&self) -> usize {
        self.scopes.iter().filter(|scope| **scope == Scope::All).count()
    }

    /// What a client does. Of those without an engine of their own, the first writes and the second reads.
    pub(super) fn workload(&self, world: &World, number: usize) -> WorkloadKind {
        let writer = if self.resources { WorkloadKind::Resources } else { WorkloadKind::Rows };
        let programs = self.scopes.iter().filter(|scope| **scope == Scope::Own).count();
        match number.checked_sub(programs) {
            _ if !self.tables => WorkloadKind::Locks,
            Some(0) => writer,
            Some(1) => WorkloadKind::Changes,
            _ if world.with_rng(|rng| rng.chance(300)) => WorkloadKind::Changes,
            _ => writer,
        }
    }

    /// A clock that starts at a random time and runs at a rate within the limits of this run.
    pub(super) fn clock(&self, world: &World) -> Clock {
        world.with_rng(|rng| {
            let offset = rng.below(1_000_000_000_000);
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
