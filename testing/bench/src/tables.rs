//! Measures tables, changes and row locks: writes of rows compared with the database's own client, how fast changes
//! reach a thousand subscribers and how soon one of them, and locks of rows compared with two plain statements.

mod delay;
mod fan_out;
mod resources;
mod row_locks;
mod row_writes;
mod subscriber;
mod table;
#[cfg(test)]
mod tests;
mod writer;

use std::path::PathBuf;
use std::time::Duration;

use crate::databases::{Subject, each};
use crate::{own_server, setting};
use delay::Delay;
use fan_out::FanOut;
use row_locks::RowLocks;
use row_writes::RowWrites;
use tenure_bench::tenure::Tenure;
use tenure_bench::{BenchError, on_own_thread};

/// How a user starts this benchmark.
const COMMAND: &str = "cargo xtask bench --tables";

/// What to measure, and how long to take.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Our program.
    pub program: PathBuf,
    /// A directory on the disk that our server and SQLite write to.
    pub disk: PathBuf,
    /// The databases. The measurement leaves its rows there.
    pub urls: Vec<String>,
    /// Runs of each kind, taken in turns; the median counts.
    pub rounds: usize,
    /// How long one run lasts, after its warm-up.
    pub period: Duration,
    /// Streams of changes that are open at once.
    pub subscribers: usize,
}

/// The figures; prints as Markdown tables.
#[derive(Debug, Clone)]
pub struct Findings {
    /// Command, day, machine and versions.
    setting: String,
    writes: Vec<RowWrites>,
    locks: Vec<RowLocks>,
    fan_out: FanOut,
    delay: Delay,
}

/// Runs the measurement. Blocks until it is done.
///
/// # Errors
/// If a server or a database does not start, cannot be reached or rejects a request.
pub fn run(plan: &Plan) -> Result<Findings, BenchError> {
    let setting = setting::describe(COMMAND, &setting::DATABASES, plan.rounds);
    on_own_thread(async || {
        let (mut writes, mut locks) = (Vec::new(), Vec::new());
        let (mut fan_outs, mut delays) = (Vec::new(), Vec::new());
        let mut subjects = Vec::new();
        for text in &plan.urls {
            subjects.push(Subject::open(text).await?);
        }
        let grounds = resources::grounds(plan).await?;
        for round in 1..=plan.rounds {
            eprintln!("round {round} of {}", plan.rounds);
            writes.push(row_writes::round(&subjects, plan.period).await?);
            locks.push(row_locks::round(&grounds, plan.period).await?);
            fan_outs.push(fan_out(plan).await?);
            delays.push(delay(plan).await?);
        }
        Ok(Findings {
            setting,
            writes: each(writes).iter().map(|runs| RowWrites::median(runs)).collect(),
            locks: each(locks).iter().map(|runs| RowLocks::median(runs)).collect(),
            fan_out: FanOut::median(&fan_outs),
            delay: Delay::median(&delays),
        })
    })
}

async fn fan_out(plan: &Plan) -> Result<FanOut, BenchError> {
    let (_server, options) = own_server::start(&plan.program, &plan.disk, "disk").await?;
    fan_out::run(&Tenure::find(&options)?, plan.subscribers, plan.period).await
}

async fn delay(plan: &Plan) -> Result<Delay, BenchError> {
    let (_server, options) = own_server::start(&plan.program, &plan.disk, "memory").await?;
    delay::run(&Tenure::find(&options)?.server, plan.period).await
}
