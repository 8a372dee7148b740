//! One run: a seed determines the servers, the faults and the clients. Then the faults end, and everything must come to
//! rest.

mod final_checks;
mod nemesis;
mod plan;
mod roster;
mod state;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use crate::check::{Checker, Detection, Violation};
use crate::client::{Client, ClientJournal, WorkloadKind, tables_of_resources, tables_of_rows};
use crate::deployment::{ClientNetwork, Deployment, Url};
use crate::engine::{EngineFactory, Scope};
use crate::log_capture::LogCapture;
use crate::store::SimStore;
use crate::world::{Node, Pauses, World};
use parking_lot::Mutex;
use state::{RunState, start_server};
use tenure_core::FormatVersion;

pub use plan::{FaultLevel, Plan};

/// How long clients may take to finish after the end of the faults, in true time: the longest wait, and several TTLs.
const REST_MAX: Duration = Duration::from_secs(120);
/// How long the last grants may take to expire, in true time: the longest TTL, and the longest delay of a request.
const LAST_LIVES_MAX: Duration = Duration::from_secs(30);

/// How long grants may pause after a loss of writes, in true time.
const PAUSE_MAX: Duration = Duration::from_secs(45);

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Report {
    /// Its seed.
    pub seed: u64,
    /// The first violation.
    pub violation: Option<Violation>,
    /// How often each kind of event happened.
    pub counts: BTreeMap<&'static str, u64>,
    /// The number of steps, and a hash of all choices.
    pub fingerprint: (u64, u64),
    /// Simulated time.
    pub simulated: Duration,
    /// The end of the trace, if it was recorded.
    pub trace: Vec<String>,
}

/// Runs a seed.
pub fn run(seed: u64, plan: &Plan, traced: bool) -> Report {
    let (world, factory) = (World::new(seed, traced), plan.engines());
    let checker = Checker::new(world.clone(), factory.clone());
    match plan.faults {
        FaultLevel::None => checker.expect_punctuality(),
        FaultLevel::OneFault if plan.old_primary => {}
        FaultLevel::Minority | FaultLevel::OneFault => checker.expect_liveness(),
        FaultLevel::All => {}
    }
    if plan.lost_writes {
        checker.expect_lost_writes();
    }
    if plan.restores {
        checker.expect_restores();
    }
    factory.enter(&world, &checker);
    let state = (world.clone(), checker.clone(), factory.clone());
    let result = catch_unwind(AssertUnwindSafe(move || {
        let (world, checker, factory) = state;
        let log_capture = traced.then(|| LogCapture(world.clone()).into());
        let _captured = log_capture.as_ref().map(tracing::dispatcher::set_default);
        RunState::new(world, checker, factory, plan).execute();
    }));
    if let Err(panic) = result {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        checker.report("bug", format!("panic: {}", text.unwrap_or_default()));
    }
    world.end();
    factory.leave();
    Report {
        seed,
        violation: checker.violation(),
        counts: world.counts(),
        fingerprint: world.fingerprint(),
        simulated: Duration::from_micros(world.now()),
        trace: world.trace(),
    }
}

impl RunState {
    fn new(world: World, checker: Checker, factory: Arc<dyn EngineFactory>, plan: &Plan) -> Self {
        let drawn = world.with_rng(|rng| plan.draw(rng));
        world.log(|| format!("{drawn:?}"));
        world.set_pauses(drawn.pauses.clone());
        let witness = checker.clone();
        let faults = drawn.faults.clone();
        let store =
            SimStore::new(world.clone(), faults.clone(), move |commit| witness.committed(commit));
        let nodes: Vec<Node> = (0..drawn.scopes.len())
            .map(|n| world.add_node(&format!("server {n}"), drawn.clock(&world)))
            .collect();
        let has_pauses = drawn.pauses.one_in > 0 || drawn.level == FaultLevel::OneFault;
        // A cluster responds some time after the moment that the log records.
        let exact = !has_pauses && factory.cluster().is_none();
        let (shared, network) = (drawn.shared_servers(), drawn.client_network.clone());
        let deployment = Deployment::new(world.clone(), checker.clone(), nodes, shared, network);
        let deployment = deployment.with(has_pauses, exact);
        if let Some(interval) = drawn.balancer {
            deployment.start_balancer(interval);
        }
        let mut state = RunState {
            world,
            checker,
            store,
            deployment,
            factory,
            scopes: drawn.scopes.clone(),
            clients: Vec::new(),
            faults_enabled: Arc::new(Mutex::new(true)),
            is_healed: Arc::default(),
            lasts: drawn.lasts,
            dark_until: drawn.blackout.map_or(Duration::ZERO, |at| at + plan::BLACKOUT),
            drawn: drawn.clone(),
            faults,
        };
        state.prepare();
        for number in 0..state.scopes.len() {
            state.start_server(number);
        }
        state.add_clients(&drawn);
        nemesis::start(&state, &drawn);
        state
    }

    /// Tells the engines and the checker what they must know before the first server starts.
    fn prepare(&self) {
        let behind = u64::try_from(self.faults.stale_by.as_micros()).expect("a span of a run");
        self.checker.expect_reads_behind(behind);
        if self.drawn.has_oldest_format {
            self.factory.set_format(FormatVersion::OLDEST_WRITTEN);
        }
        if let Some(founder) = self.drawn.founder {
            self.factory.cluster().expect("only a cluster grows").begin_with(founder);
        }
        if self.drawn.lost_writes.is_some() && self.drawn.level == FaultLevel::None {
            self.checker.expect_agreement_within(*self.drawn.limits.ttls.end() * 2);
        }
        match self.drawn.workload {
            WorkloadKind::Jobs => {
                let clock = |server| self.deployment.server(server).lock().node.clock();
                self.checker.expect_jobs((0..self.scopes.len()).map(clock).collect(), behind);
            }
            WorkloadKind::NestedLocks => {
                let servers = (0..self.scopes.len()).filter(|n| self.scopes[*n] == Scope::All);
                let servers = servers.map(|n| self.deployment.server(n).lock().node.id()).collect();
                self.checker.expect_deadlocks(match (self.factory.cluster(), self.drawn.level) {
                    (Some(_), _) => Detection::Complete,
                    (None, FaultLevel::None) => Detection::AtServers(servers),
                    (None, _) => Detection::Optional,
                });
            }
            WorkloadKind::RedisKeys => self.checker.expect_redis_keys(),
            _ => {}
        }
    }

    /// Adds the clients of the servers, and one client in each program with its own engine.
    fn add_clients(&mut self, drawn: &plan::Drawn) {
        let own = (0..self.scopes.len()).filter(|n| self.scopes[*n] == Scope::Own);
        let shared = drawn.balancer.map_or(Url::All, |_| Url::Balancer);
        let urls: Vec<Url> = own.map(Url::One).chain(vec![shared; drawn.clients]).collect();
        for (number, url) in urls.into_iter().enumerate() {
            let node = match url {
                Url::One(server) => self.deployment.server(server).lock().node.clone(),
                _ => self.world.add_node(&format!("client {number}"), drawn.clock(&self.world)),
            };
            let rest = drawn.long_rest.map(|until| (drawn.tasks / 2, until));
            let workload = drawn.workload_of(&self.world, number);
            let followed = match drawn.workload {
                WorkloadKind::Resources => tables_of_resources(),
                _ => tables_of_rows().collect(),
            };
            let journal = ClientJournal {
                workload,
                followed,
                tasks_left: drawn.tasks,
                rest,
                // Readers never finish, so the run does not wait for them.
                is_done: workload == WorkloadKind::Changes,
                ..ClientJournal::default()
            };
            let journal = Arc::new(Mutex::new(journal));
            let (deployment, limits) = (self.deployment.clone(), drawn.limits.clone());
            let bug = drawn.library_bug;
            let client = Client { number, node, deployment, url, limits, bug, journal };
            self.clients.push(Arc::new(Mutex::new(client.clone())));
            client.start();
        }
    }

    /// Starts an engine on a server's node, and repeats that until the database allows it.
    fn start_server(&self, number: usize) {
        start_server(&self.deployment, &self.store, &self.factory, number, self.scopes[number]);
    }

    fn execute(&self) {
        let rosters = roster::Rosters::start(self);
        let failed = || self.checker.violation().is_some();
        let done = || self.clients.iter().all(|client| client.lock().journal.lock().is_done);
        let is_light = || Duration::from_micros(self.world.now()) > self.dark_until;
        self.run_for(self.lasts, || failed() || (done() && is_light()));
        self.end_faults();
        self.cluster_is_healed();
        // A client that has not finished by then is stuck.
        self.run_for(REST_MAX, || failed() || done());
        if failed() {
            return;
        }
        if !done() {
            let journals: Vec<_> =
                self.clients.iter().map(|c| format!("{:?}", c.lock().journal.lock())).collect();
            return self.checker.report("G5", format!("clients never came to rest: {journals:?}"));
        }
        if self.faults.reports_losses {
            self.run_for(PAUSE_MAX, failed);
        }
        self.last_lives_end();
        self.run_for(REST_MAX, || rosters.are_settled());
        if !rosters.are_settled() {
            return self.checker.report("roster", "the servers never agreed on it".to_owned());
        }
        if self.drawn.workload == WorkloadKind::Jobs {
            self.jobs_run();
        }
        if self.drawn.has_tables() { self.tables_are_settled() } else { self.locks_are_free() }
    }

    /// Waits until delayed writes have arrived and abandoned grants have expired. In a cluster nothing is delayed for
    /// long.
    fn last_lives_end(&self) {
        let at_rest = || self.factory.cluster().is_some() && self.checker.is_nothing_held();
        self.run_for(LAST_LIVES_MAX, || self.checker.violation().is_some() || at_rest());
    }

    /// Lets the world run for this much true time, or until `enough` returns true.
    fn run_for(&self, span: Duration, enough: impl Fn() -> bool) {
        let micros = u64::try_from(span.as_micros()).expect("a span of a run");
        self.world.run(self.world.now() + micros, enough);
    }

    fn end_faults(&self) {
        *self.faults_enabled.lock() = false;
        self.world.log(|| "the faults end".to_owned());
        self.world.set_pauses(Pauses::default());
        self.store.set_faults(self.faults.ended());
        self.deployment.set_client_network(ClientNetwork::good());
        nemesis::silence::set(&self.deployment, &*self.factory, BTreeSet::new());
        if let Some(cluster) = self.factory.cluster() {
            cluster.network().set_breaks(0);
        }
        for client in &self.clients {
            client.lock().journal.lock().tasks_left = 0;
        }
    }
}
