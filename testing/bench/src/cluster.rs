//! Compares three of our nodes with three members of etcd on one machine and disk, and measures how long a failover
//! takes.

pub(crate) mod fail_over;
pub(crate) mod members;
pub(crate) mod nodes;
pub(crate) mod table;

use std::path::PathBuf;
use std::time::Duration;

use crate::peers::etcd_server;
use crate::versus::{Figures, Runs};
use crate::{own_server, setting};
use fail_over::FailOver;
use members::{Together, until_serving};
use nodes::Nodes;
use tenure_bench::crowd::{self, Held};
use tenure_bench::spread::{median, micros};
use tenure_bench::tenure::Tenure;
use tenure_bench::{BenchError, cycles, floor, hand_over, held, on_own_thread};

/// How a user starts this benchmark.
const COMMAND: &str = "cargo xtask bench --cluster";
/// Nodes of ours, and members of etcd.
pub(crate) const MEMBERS: usize = 3;

/// What to measure, and how long to take.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Our program.
    pub program: PathBuf,
    /// A directory on the disk that all servers write to.
    pub disk: PathBuf,
    /// Runs of each kind, taken in turns; the median counts.
    pub rounds: usize,
    /// How long one run lasts, after its warm-up.
    pub period: Duration,
    /// One run of cycles for each number of clients.
    pub clients: Vec<usize>,
    /// How often the leader is killed.
    pub leader_kills: usize,
}

/// The figures; prints as Markdown tables.
#[derive(Debug, Clone)]
pub struct Findings {
    /// Command, day, machine and versions.
    setting: String,
    fdatasync_us: f64,
    tenure: Figures,
    etcd: Figures,
    memory: Option<Memory>,
    fail_over: Option<FailOver>,
}

/// Memory that held locks use in a node.
#[derive(Debug, Clone, Copy)]
struct Memory {
    /// In a single node.
    alone: Held,
    /// In the node of the cluster that grew most.
    together: Held,
}

/// Runs the measurement. Blocks until it is done; all servers end with it.
///
/// # Errors
/// If a server does not start or closes the connection. The error contains its output.
pub fn run(plan: &Plan) -> Result<Findings, BenchError> {
    let setting = setting::describe(COMMAND, &[setting::ETCD], plan.rounds);
    on_own_thread(async || {
        let alone = held_alone(plan).await?;
        let nodes = start(plan).await?;
        let tenure = Together::new(nodes.members()?);
        until_serving(tenure.members()).await?;
        let together = held_together(&tenure, alone).await?;
        let (fdatasync_us, [ours, etcd]) = beside_etcd(plan, &tenure).await?;
        drop(nodes);
        // New nodes: one with a large log would take long to restart, and that is not what is measured.
        let fail_over = fail_over::run(&mut start(plan).await?, plan.leader_kills).await?;
        Ok(Findings {
            setting,
            fdatasync_us,
            tenure: ours,
            etcd,
            memory: alone.zip(together).map(|(alone, together)| Memory { alone, together }),
            fail_over,
        })
    })
}

async fn start(plan: &Plan) -> Result<Nodes, BenchError> {
    Nodes::start(&plan.program, &plan.disk, MEMBERS).await
}

async fn held_alone(plan: &Plan) -> Result<Option<Held>, BenchError> {
    let (_server, options) = own_server::start(&plan.program, &plan.disk, "disk").await?;
    held(&Tenure::find(&options)?, &options).await
}

/// Acquires as many locks as the single node held, all at one node.
async fn held_together(
    tenure: &Together<Tenure>,
    alone: Option<Held>,
) -> Result<Option<Held>, BenchError> {
    let Some(Held { locks, .. }) = alone else { return Ok(None) };
    let held = crowd::hold(&tenure.members()[0], &tenure.processes(), locks).await?;
    let most = |a: &Held, b: &Held| a.bytes_per_lock.total_cmp(&b.bytes_per_lock);
    Ok(held.and_then(|held| held.into_iter().max_by(most)))
}

/// Runs each kind of measurement with both systems before the next kind, so that a slow minute affects both.
async fn beside_etcd(
    plan: &Plan,
    tenure: &Together<Tenure>,
) -> Result<(f64, [Figures; 2]), BenchError> {
    let (_servers, etcd): (Vec<_>, Vec<_>) =
        etcd_server::start(&plan.disk, MEMBERS).await?.into_iter().unzip();
    let etcd = Together::new(etcd);
    until_serving(etcd.members()).await?;
    let mut syncs = Vec::new();
    let [mut ours, mut theirs] = [Runs::of(&plan.clients), Runs::of(&plan.clients)];
    for round in 1..=plan.rounds {
        eprintln!("round {round} of {}", plan.rounds);
        let sync = floor::fdatasync(&plan.disk).map_err(BenchError::io("measuring fdatasync"))?;
        syncs.push(micros(sync));
        for (index, clients) in plan.clients.iter().enumerate() {
            ours.cycles[index].push(cycles::run(tenure, *clients, plan.period).await?);
            theirs.cycles[index].push(cycles::run(&etcd, *clients, plan.period).await?);
        }
        ours.hand_overs.push(hand_over::run(tenure, plan.period).await?);
        theirs.hand_overs.push(hand_over::run(&etcd, plan.period).await?);
    }
    Ok((median(syncs), [ours.median(), theirs.median()]))
}
