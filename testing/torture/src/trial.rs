//! Runs one history, from the start of the nodes to the verdict.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use reqwest::Method;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::check::{Counts, Violation, find_violations};
use crate::clients::{Clients, Load};
use crate::cluster::{Cluster, Site};
use crate::database::DatabaseKind;
use crate::error::Error;
use crate::fault::{Fault, finish_upgrade};
use crate::history::{DatabaseLimits, Event, History};
use crate::holders::Holders;
use crate::linearizability;

/// How long the clients work before the first fault.
const WARM_UP: Duration = Duration::from_secs(3);
/// Time between two faults, in milliseconds.
const REST: std::ops::Range<u64> = 2_000..5_000;
/// The same for faults that must [come alone](Fault::comes_alone): 10 s after the servers have replaced a silent connection.
const LONG_REST: std::ops::Range<u64> = 13_000..14_000;
/// No fault begins within this time before the end.
const LAST_CALM: Duration = Duration::from_secs(4);

/// How to run a history.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Determines all random choices, but not the timing.
    pub seed: u64,
    /// The kind of fault.
    pub fault: Fault,
    /// The number of nodes at the start.
    pub nodes: u64,
    /// The database that the nodes share; `None`: they have the built-in storage.
    pub database: Option<DatabaseKind>,
    /// Whether etcd, ZooKeeper or Redis has only one member.
    pub unreplicated: bool,
    /// The number of holders that use the library, if the fault [has any](Fault::has_holders).
    pub holders: u32,
    /// Between two new locks at one node, beside the holders.
    pub new_lock_interval: Duration,
    /// Whether the holders are the only load.
    pub only_holders: bool,
    /// Whether the clients use one lock, and keep it busy at the first node.
    pub has_busy_lock: bool,
    /// How much longer a sync takes during [`Fault::DbSlow`].
    pub sync_delay: Duration,
    /// What is added to the round trip between two nodes.
    pub round_trip: Option<Duration>,
    /// How long the clients work.
    pub seconds: u64,
    /// The program `tenure`.
    pub program: PathBuf,
    /// An earlier version of it. Nodes change between the two at each restart, and end with an upgrade.
    pub old_program: Option<PathBuf>,
    /// A bug that all nodes have.
    pub injected_bug: Option<String>,
    /// The result of [`linearizability::build_checker`].
    pub checker: PathBuf,
    /// An empty directory for all files.
    pub work: PathBuf,
    /// Whether each node has its own network namespace. This requires root in a separate namespace.
    pub apart: bool,
}

impl Plan {
    /// Each failover of Redis can lose acknowledged writes.
    fn may_lose_writes(&self) -> bool {
        let hits_leader = matches!(self.fault, Fault::DbKillLeader | Fault::DbFreezeLeader);
        self.fault.loses_writes() || (hits_leader && self.database == Some(DatabaseKind::Redis))
    }

    fn load(&self) -> Load {
        match (self.has_busy_lock, self.may_lose_writes()) {
            (true, _) => Load::BusyLock,
            // Rows are not restored.
            (false, true) => Load::Locks,
            (false, false) => Load::LocksAndRows,
        }
    }

    fn limits(&self) -> Option<DatabaseLimits> {
        let kind = self.database?;
        let is_crash = matches!(self.fault, Fault::DbKill | Fault::DbHang | Fault::DbMixed);
        Some(DatabaseLimits {
            has_stale_reads: kind == DatabaseKind::Zookeeper,
            restart_is_failover: kind == DatabaseKind::Redis
                || (kind == DatabaseKind::Postgres && is_crash)
                || self.fault.loses_writes(),
        })
    }

    /// After a crash that loses nothing, the pause for a killed server would fill the history. The old program has no pause.
    fn skips_pauses(&self) -> bool {
        let counts_as_loss = self.limits().is_some_and(|it| it.restart_is_failover);
        counts_as_loss
            && self.fault.hits_servers_too()
            && !self.may_lose_writes()
            && self.old_program.is_none()
    }

    fn site(&self) -> Site {
        Site {
            program: self.program.clone(),
            old_program: self.old_program.clone(),
            injected_bug: self.injected_bug.clone(),
            work: self.work.clone(),
            apart: self.apart,
            disks: self.fault.disks(),
            other_clocks: self.fault == Fault::Clock,
            proxied: self.fault == Fault::Proxy,
            database: self.database,
            relayed: matches!(self.fault, Fault::DbSilence | Fault::DbMixed),
            unreplicated: self.unreplicated,
            fails_over: self.fault.is_of_member() || self.fault.loses_writes(),
            loses_writes: self.fault.loses_writes(),
            skips_pauses: self.skips_pauses(),
            sync_delay: self.sync_delay,
            round_trip: self.round_trip,
        }
    }

    /// Whether a history is void unless the storage was back within 4 s at least once.
    fn must_be_covered(&self) -> bool {
        match self.fault {
            // Some databases need longer for each restart.
            Fault::DbRestart | Fault::DbKill => false,
            // Its followers wait for `syncLimit`.
            Fault::DbFreezeLeader => self.database != Some(DatabaseKind::Zookeeper),
            fault => fault.comes_alone(),
        }
    }
}

/// The result of a history.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Outcome {
    /// The seed.
    pub seed: u64,
    /// The kind of fault.
    pub fault: Fault,
    /// The number of nodes at the start.
    pub nodes: u64,
    /// What happened.
    pub counts: Counts,
    /// Why the history is void, if it is.
    pub void: Option<String>,
    /// Whether Porcupine has accepted the history.
    pub is_linearizable: bool,
    /// The broken guarantees, as text.
    pub violations: Vec<String>,
}

/// Runs a history. Its calls, the output of the nodes and the pictures of violations stay in the work directory.
///
/// # Errors
/// If the test itself fails.
pub fn run(plan: &Plan) -> Result<Outcome, Error> {
    let history = record(plan)?;
    let path = plan.work.join("history.json");
    write_down(&history, &path)?;
    let counts = Counts::of(&history);
    let uncovered =
        (plan.must_be_covered() && counts.covered == 0).then(|| "each fault took too long".into());
    let idle = match plan.has_busy_lock {
        true => counts.too_few_grants(),
        false => counts.void(plan.seconds, plan.fault.is_silent()).filter(|_| !plan.only_holders),
    };
    let void = idle.or(uncovered);
    let mut violations =
        if plan.only_holders { Vec::new() } else { linearizability::check(&plan.checker, &path)? };
    let is_linearizable = violations.is_empty();
    violations.extend(find_violations(&history).iter().map(Violation::to_string));
    let list = plan.work.join("violations.log");
    let written = std::fs::write(&list, violations.join("\n"));
    written.map_err(|error| Error::new(list.display().to_string(), error))?;
    let Plan { seed, fault, nodes, .. } = *plan;
    Ok(Outcome { seed, fault, nodes, counts, void, is_linearizable, violations })
}

fn record(plan: &Plan) -> Result<History, Error> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.map_err(|error| Error::new("a runtime", error))?;
    let mut cluster = Cluster::start(plan.site(), plan.nodes, runtime.handle().clone())?;
    let starts_with_holders = plan.fault.has_holders() && !plan.fault.loses_writes();
    let mut holders = starts_with_holders
        .then(|| cluster.block_on(Holders::start(&cluster.http, plan)))
        .transpose()?;
    let mut cursor = "0".to_owned();
    if let Some(limits) = plan.limits() {
        cluster.http.recorder.event(Event::Database(limits));
        cursor = latest_cursor(&cluster)?;
    } else {
        cluster.watch();
    }
    if let Some(database) = cluster.database.as_ref().filter(|_| plan.fault == Fault::DbFull) {
        // Before the clients begin, so that the servers have as few connections as on a quiet day.
        database.refuse_connections()?;
    }
    let clients = (!plan.only_holders)
        .then(|| Clients::start(runtime.handle(), &cluster.http, plan.seed, &cursor, plan.load()));
    if let Some(database) = cluster.database.as_ref().filter(|_| plan.fault.loses_writes()) {
        // The database keeps an early state of the clients' locks, and nothing of the holders.
        std::thread::sleep(WARM_UP);
        database.begin_to_lag()?;
        holders = Some(cluster.block_on(Holders::start(&cluster.http, plan))?);
    }
    inject_faults(plan, &mut cluster)?;
    if plan.old_program.is_some() {
        cluster.http.recorder.event(Event::Fault { what: "upgrade".to_owned() });
        finish_upgrade(&mut cluster)?;
        cluster.http.recorder.event(Event::Healed);
        std::thread::sleep(LAST_CALM);
    }
    cluster.http.recorder.event(Event::FaultsEnded);
    if let Some(holders) = holders {
        cluster.block_on(holders.finish());
        cluster.record_false_alerts("writes_lost", "G14")?;
        if plan.fault.keeps_connections() {
            cluster.record_false_alerts("store_silent", "G13")?;
        }
    }
    if let Some(clients) = clients {
        cluster.block_on(clients.finish());
    }
    Ok(cluster.http.recorder.take())
}

/// Over a database, the feed has no beginning.
fn latest_cursor(cluster: &Cluster) -> Result<String, Error> {
    let list = cluster.block_on(cluster.http.look(1, Method::GET, "/v1/locks", Value::Null));
    let cursor = list.as_ref().and_then(|list| list["cursor"].as_str());
    cursor.map(str::to_owned).ok_or(Error::new("listing locks", "no cursor"))
}

fn inject_faults(plan: &Plan, cluster: &mut Cluster) -> Result<(), Error> {
    let until = Instant::now() + Duration::from_secs(plan.seconds);
    let mut rng = fastrand::Rng::with_seed(plan.seed);
    let rest = if plan.fault.comes_alone() { LONG_REST } else { REST };
    if !plan.fault.loses_writes() {
        std::thread::sleep(WARM_UP);
    }
    while until.saturating_duration_since(Instant::now()) > LAST_CALM {
        cluster.http.recorder.event(Event::Fault { what: plan.fault.name() });
        plan.fault.inject(cluster, &mut rng)?;
        cluster.await_all_ready()?;
        cluster.http.recorder.event(Event::Healed);
        std::thread::sleep(Duration::from_millis(rng.u64(rest.clone())));
        if plan.fault.loses_writes() {
            // There is no further replica.
            break;
        }
    }
    std::thread::sleep(until.saturating_duration_since(Instant::now()));
    Ok(())
}

/// Writes a line for each event and each call.
fn write_down(history: &History, path: &Path) -> Result<(), Error> {
    let failed = |error: std::io::Error| Error::new(path.display().to_string(), error);
    let mut file = BufWriter::new(File::create(path).map_err(failed)?);
    let mut line = |text: serde_json::Result<String>| {
        let text = text.map_err(std::io::Error::other)?;
        writeln!(file, "{text}")
    };
    let events = history.events.iter().map(serde_json::to_string);
    events
        .chain(history.calls.iter().map(serde_json::to_string))
        .try_for_each(&mut line)
        .map_err(failed)?;
    file.flush().map_err(failed)
}
