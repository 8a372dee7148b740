//! Compares the Rust library with the `redis` crate: the tasks of one program share one connection.

use std::time::Duration;

use tenure_bench::contender::Contender;
use tenure_bench::cycles::{self, Cycles, WARM_UP};
use tenure_bench::hand_over::{self, HandOver};
use tenure_bench::process::Process;
use tenure_bench::spread::{median, micros};
use tenure_bench::{BenchError, Options, on_own_thread};
use tokio::time::sleep;

use super::{Match, start_redis};
use crate::library::Library;
use crate::markdown::{grouped, milliseconds, table};
use crate::peers::redis::MultiplexedRedis;
use crate::{own_server, setting};

/// How a user starts this benchmark.
const COMMAND: &str = "cargo xtask bench --library";
/// Tasks of the program, each with its own lock.
const TASKS: usize = 64;
/// Requests of the program that wait for another lock than the busy one.
const IDLE_WAITERS: usize = 1_000;

/// One run of one library.
struct Run {
    cycles: Cycles,
    /// Processor time of this whole process for one cycle, so that a library's own threads count.
    client_us: f64,
}

/// Starts both servers, measures them in alternation, and ends them. Blocks until it is done.
///
/// # Errors
/// If a server does not start or rejects a request.
pub fn run(plan: &Match) -> Result<String, BenchError> {
    let setting = setting::describe(COMMAND, &[setting::REDIS], plan.rounds);
    on_own_thread(async || {
        let (_own_server, options) = own_server::start(&plan.program, &plan.disk, "disk").await?;
        let (_redis_server, redis) = start_redis(&plan.disk).await?;
        let library = Library::connect(&options).await?;
        let redis = MultiplexedRedis::connect(&redis).await?;
        let (mut own, mut theirs) = (Vec::new(), Vec::new());
        for round in 1..=plan.rounds {
            eprintln!("round {round} of {}", plan.rounds);
            own.push(measure(&library, plan.period).await?);
            theirs.push(measure(&redis, plan.period).await?);
        }
        let heading = [
            &format!("{TASKS} tasks, one connection"),
            "cycles/s",
            "median ms",
            "p99 ms",
            "client CPU, µs per cycle",
            "server CPU, µs per cycle",
        ];
        let rows = [row("Tenure, Rust library", &own), row("Redis, `redis` crate", &theirs)];
        let busy = busy_lock(&options, plan).await?;
        Ok([table(&heading, 1, rows), busy, setting].join("\n\n"))
    })
}

/// The sentence about one contended lock, alone and beside idle waiters.
async fn busy_lock(options: &Options, plan: &Match) -> Result<String, BenchError> {
    let library = Library::connect(options).await?;
    let rounds = async || {
        let mut runs = Vec::new();
        for _ in 0..plan.rounds {
            runs.push(hand_over::run(&library, plan.period).await?);
        }
        Ok::<_, BenchError>(grouped(HandOver::median(&runs).per_second))
    };
    let alone = rounds().await?;
    let beside = library.beside_waiters(IDLE_WAITERS, rounds()).await?;
    let idle = grouped(IDLE_WAITERS as f64);
    Ok(format!(
        "A busy lock has {alone} hand-overs a second, and {beside} beside {idle} idle waiters."
    ))
}

async fn measure(contender: &impl Contender, period: Duration) -> Result<Run, BenchError> {
    let own_time = || Process(std::process::id()).cpu_time().unwrap_or_default();
    let used = async {
        sleep(WARM_UP).await;
        let before = own_time();
        sleep(period).await;
        own_time().saturating_sub(before)
    };
    let (cycles, used) = tokio::join!(cycles::run(contender, TASKS, period), used);
    let cycles = cycles?;
    Ok(Run { cycles, client_us: micros(used) / (cycles.per_second * period.as_secs_f64()) })
}

/// The median of each figure.
fn row(name: &str, runs: &[Run]) -> Vec<String> {
    let cycles = Cycles::median(&runs.iter().map(|run| run.cycles).collect::<Vec<_>>());
    let client_us = median(runs.iter().map(|run| run.client_us).collect());
    let server_us = cycles.cpu_seconds_per_10000.map(|seconds| seconds * 1e6 / 10_000.0);
    vec![
        name.to_owned(),
        grouped(cycles.per_second),
        milliseconds(cycles.latency.p50_us),
        milliseconds(cycles.latency.p99_us),
        format!("{client_us:.1}"),
        server_us.map_or("–".to_owned(), |us| format!("{us:.1}")),
    ]
}
