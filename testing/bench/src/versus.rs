//! Compares our server over HTTP with etcd and Redis, at the same time on the same machine.

pub mod clients;
pub mod one_connection;
pub mod system_calls;
mod table;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tenure_bench::cycles::{self, Cycles};
use tenure_bench::floor::{self, Floor};
use tenure_bench::hand_over::{self, HandOver};
use tenure_bench::tenure::Tenure;
use tenure_bench::{BenchError, Options, Report, held, listeners, on_own_thread, waiting};

use crate::peers::etcd::Etcd;
use crate::peers::etcd_server;
use crate::peers::launch::{Launched, place};
use crate::peers::redis::Redis;
use crate::{idle_programs, own_server, setting};

/// How a user starts this benchmark.
const COMMAND: &str = "cargo xtask bench --http";

/// What to compare, and how long to take.
#[derive(Debug, Clone)]
pub struct Match {
    /// Our program.
    pub program: PathBuf,
    /// A directory on the disk that all servers write to.
    pub disk: PathBuf,
    /// Runs of each kind, taken in turns; the median counts.
    pub rounds: usize,
    /// How long one run lasts.
    pub period: Duration,
    /// One run of cycles for each number of clients.
    pub clients: Vec<usize>,
    /// Locks that are held at once for the figure of memory.
    pub held_locks: usize,
}

/// Figures of all servers; prints as a Markdown table.
#[derive(Debug, Clone)]
pub struct Comparison {
    /// Command, day, machine and versions.
    pub setting: String,
    /// Ours, with everything that is only measured with it.
    pub tenure: Report,
    /// The share of a processor that our server uses for programs that only keep their sessions alive.
    pub(crate) idle_share: f64,
    pub(crate) etcd: Figures,
    pub(crate) redis: Figures,
}

/// What is measured with every server.
#[derive(Debug, Clone)]
pub(crate) struct Figures {
    pub(crate) cycles: Vec<Cycles>,
    /// `None` for a server without a queue.
    pub(crate) hand_over: Option<HandOver>,
}

/// Starts the three servers, measures them in turns, and ends them. Blocks until it is done.
///
/// # Errors
/// If a server does not start or closes the connection. The error contains its output.
pub fn run(plan: &Match) -> Result<Comparison, BenchError> {
    let setting = setting::describe(COMMAND, &[setting::ETCD, setting::REDIS], plan.rounds);
    on_own_thread(async || {
        let (ours, options) = own_server::start(&plan.program, &plan.disk, "disk").await?;
        let tenure = Tenure::find(&options)?;
        let held =
            held(&tenure, &Options { held_locks: plan.held_locks, ..options.clone() }).await?;
        let waiting = waiting(&tenure, &options).await?;
        let members = etcd_server::start(&plan.disk, 1).await?;
        let (_etcd_server, etcd) = members.into_iter().next().expect("one was asked for");
        let (_redis_server, redis) = start_redis(&plan.disk).await?;
        let (floor, runs) = take_turns(plan, &tenure, &etcd, &redis).await?;
        let beside = listeners::run(&tenure, plan.period, plan.rounds).await?;
        drop(ours);
        let (ours, options) = own_server::start(&plan.program, &plan.disk, "disk").await?;
        eprintln!("{} idle programs", idle_programs::PROGRAMS);
        let idle_share = idle_programs::measure(&options.url, ours.process())?;
        let [own, etcd, redis] = runs.map(Runs::median);
        let hand_over = own.hand_over.expect("our server has a queue");
        let url = "Tenure".to_owned();
        let tenure = Report {
            url,
            rounds: plan.rounds,
            floor,
            cycles: own.cycles,
            hand_over,
            beside,
            held,
            waiting,
        };
        Ok(Comparison { setting, tenure, idle_share, etcd, redis })
    })
}

/// All runs of one server.
pub(crate) struct Runs {
    /// For each number of clients.
    pub(crate) cycles: Vec<Vec<Cycles>>,
    pub(crate) hand_overs: Vec<HandOver>,
}

impl Runs {
    /// No runs yet, for these numbers of clients.
    pub(crate) fn of(clients: &[usize]) -> Self {
        Runs { cycles: vec![Vec::new(); clients.len()], hand_overs: Vec::new() }
    }

    pub(crate) fn median(self) -> Figures {
        let hand_over = (!self.hand_overs.is_empty()).then(|| HandOver::median(&self.hand_overs));
        Figures { cycles: self.cycles.iter().map(|runs| Cycles::median(runs)).collect(), hand_over }
    }
}

/// Runs each kind of measurement with all servers before the next kind, so that a slow minute affects all of them.
async fn take_turns(
    plan: &Match,
    tenure: &Tenure,
    etcd: &Etcd,
    redis: &Redis,
) -> Result<(Floor, [Runs; 3]), BenchError> {
    let mut floors = Vec::new();
    let mut all = [0; 3].map(|_| Runs::of(&plan.clients));
    for round in 1..=plan.rounds {
        eprintln!("round {round} of {}", plan.rounds);
        floors.push(floor::measure(&tenure.server, Some(&plan.disk), plan.period).await?);
        for (index, clients) in plan.clients.iter().enumerate() {
            all[0].cycles[index].push(cycles::run(tenure, *clients, plan.period).await?);
            all[1].cycles[index].push(cycles::run(etcd, *clients, plan.period).await?);
            all[2].cycles[index].push(cycles::run(redis, *clients, plan.period).await?);
        }
        all[0].hand_overs.push(hand_over::run(tenure, plan.period).await?);
        all[1].hand_overs.push(hand_over::run(etcd, plan.period).await?);
    }
    Ok((Floor::median(&floors), all))
}

pub(crate) async fn start_redis(disk: &Path) -> Result<(Launched, Redis), BenchError> {
    let (address, data) = place(disk)?;
    let mut command = Command::new("redis-server");
    command.args(["--bind", "127.0.0.1", "--port", &address.port().to_string(), "--save", ""]);
    command.args(["--appendonly", "yes", "--appendfsync", "always"]);
    command.arg("--dir").arg(data.path());
    let launched = Launched::start(command, address, data).await?;
    let process = launched.process();
    Ok((launched, Redis { address, password: None, process }))
}
