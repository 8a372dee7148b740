//! Compares the cost of a cycle alone and beside idle holders, at a server with default settings.

pub(crate) mod holders;

use std::time::{Duration, Instant};

use tenure_bench::contender::Contender;
use tenure_bench::spread::median;
use tenure_bench::tenure::Tenure;
use tenure_bench::{BenchError, Latency, cycles, on_own_thread};

use crate::markdown::{self, grouped, milliseconds};
use crate::versus::Match;
use crate::{servers, setting};
use holders::{Holders, INTERVAL};

const ROUNDS_MAX: usize = 3;
const HEADING: [&str; 8] =
    ["storage", "idle holders", "idle CPU %", "CPU µs", "× alone", "p50 ms", "× alone", "p99 ms"];

/// What one client's cycles cost.
#[derive(Clone, Copy)]
struct Cost {
    /// The share of one processor that the server uses without them.
    idle_share: f64,
    /// The server's processor time for a cycle, less that share.
    cpu_us: f64,
    latency: Latency,
}

/// Measures the built-in storage and each database, and returns a table.
///
/// # Errors
/// If a server fails, or a holder loses its lock.
pub fn run(plan: &Match, urls: &[String], holders: usize) -> Result<String, BenchError> {
    let (rounds, mut rows) = (plan.rounds.min(ROUNDS_MAX), Vec::new());
    let setting =
        setting::describe("cargo xtask bench --idle", &plan.program, &[setting::POSTGRES], rounds);
    for url in std::iter::once(None).chain(urls.iter().map(|url| Some(url.as_str()))) {
        let driver = url.and_then(|url| url.split(':').next());
        let storage = markdown::database_name(driver.unwrap_or("built-in"));
        let [alone, beside] = on_own_thread(async || {
            let (_server, tenure) = servers::start_with_defaults(&plan.program, url).await?;
            let (mut alone, mut beside) = (Vec::new(), Vec::new());
            for round in 1..=rounds {
                eprintln!("{storage}: round {round} of {rounds}");
                alone.push(Cost::measure(&tenure).await?);
                let holders = Holders::start(&tenure.server, holders).await;
                let cost = Cost::measure(&tenure).await;
                holders.end()?;
                beside.push(cost?);
            }
            Ok([Cost::median(&alone), Cost::median(&beside)])
        })?;
        let pair = [alone.row(&storage, 0, alone), beside.row(&storage, holders, alone)];
        pair.iter().for_each(|row| eprintln!("{}", row.join(" | ")));
        rows.extend(pair);
    }
    Ok(format!("{setting}\n\n{}", markdown::table(&HEADING, 1, rows)))
}

impl Cost {
    /// Both parts last one interval of the holders, so each has one keep-alive and one wait of each holder.
    async fn measure(tenure: &Tenure) -> Result<Self, BenchError> {
        let ended = || BenchError::answer("idle holders", "the server has ended");
        let cycles = cycles::run(tenure, 1, INTERVAL).await?;
        let total =
            Duration::from_secs_f64(cycles.cpu_seconds_per_10000.ok_or_else(ended)?) / 10_000;
        let (began, before) = (Instant::now(), tenure.cpu_time().ok_or_else(ended)?);
        tokio::time::sleep(INTERVAL).await;
        let idle = tenure.cpu_time().ok_or_else(ended)? - before;
        let idle_share = idle.div_duration_f64(began.elapsed());
        let cpu_us = (total.as_secs_f64() - idle_share / cycles.per_second) * 1e6;
        Ok(Cost { idle_share, cpu_us, latency: cycles.latency })
    }

    fn median(costs: &[Self]) -> Self {
        Cost {
            idle_share: median(costs.iter().map(|it| it.idle_share).collect()),
            cpu_us: median(costs.iter().map(|it| it.cpu_us).collect()),
            latency: Latency::median(&costs.iter().map(|it| it.latency).collect::<Vec<_>>()),
        }
    }

    fn row(self, storage: &str, holders: usize, alone: Self) -> Vec<String> {
        let ratio = |value: f64| if holders == 0 { String::new() } else { format!("{value:.2}") };
        vec![
            storage.to_owned(),
            grouped(holders as f64),
            format!("{:.1}", self.idle_share * 100.0),
            format!("{:.0}", self.cpu_us),
            ratio(self.cpu_us / alone.cpu_us),
            milliseconds(self.latency.p50_us),
            ratio(self.latency.p50_us / alone.latency.p50_us),
            milliseconds(self.latency.p99_us),
        ]
    }
}
