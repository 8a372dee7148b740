//! Measures how fast a number of clients can acquire and release locks.

use std::ops::Range;
use std::rc::Rc;
use std::time::{Duration, Instant};

use serde::Serialize;
use tokio::sync::Barrier;
use tokio::task::JoinSet;

use crate::contender::{Client, Contender};
use crate::error::BenchError;
use crate::spread::{Latency, Spread, median};

/// How long the clients run before anything counts.
pub const WARM_UP: Duration = Duration::from_millis(500);
/// The size of a batch of cycles whose processor time is reported.
const CPU_CYCLES: f64 = 10_000.0;

/// The result for a number of clients.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Cycles {
    /// Connections, each with its own lock and one request at a time.
    pub clients: usize,
    /// Pairs of acquire and release in a second.
    pub per_second: f64,
    /// One pair.
    pub latency: Latency,
    /// Processor seconds of the server for 10,000 pairs.
    pub cpu_seconds_per_10000: Option<f64>,
}

impl Cycles {
    /// The median of each figure over several runs of one kind.
    pub fn median(runs: &[Self]) -> Self {
        let latencies: Vec<Latency> = runs.iter().map(|run| run.latency).collect();
        let cpu: Option<Vec<f64>> = runs.iter().map(|run| run.cpu_seconds_per_10000).collect();
        Self {
            clients: runs.first().map_or(0, |run| run.clients),
            per_second: median(runs.iter().map(|run| run.per_second).collect()),
            latency: Latency::median(&latencies),
            cpu_seconds_per_10000: cpu.map(median),
        }
    }
}

/// Runs `clients` clients for `period` after a warm-up. Call it inside a `LocalSet`.
pub async fn run<C: Contender>(
    contender: &C,
    clients: usize,
    period: Duration,
) -> Result<Cycles, BenchError> {
    let start = Rc::new(Barrier::new(clients + 1));
    let mut running = JoinSet::new();
    for number in 0..clients {
        let client = contender.client(&format!("bench/cycles/{number}")).await?;
        running.spawn_local(repeat(client, start.clone(), period));
    }
    start.wait().await;
    tokio::time::sleep(WARM_UP).await;
    let cpu_before = contender.cpu_time();
    tokio::time::sleep(period).await;
    let cpu_after = contender.cpu_time();
    let (mut count, mut durations) = (0.0_f64, Vec::new());
    while let Some(done) = running.join_next().await {
        let (its_count, its_durations) = done.expect("a client does not panic")?;
        count += its_count;
        durations.extend(its_durations);
    }
    let spread = Spread::of(durations);
    let cpu = cpu_after.zip(cpu_before).map(|(after, before)| (after - before).as_secs_f64());
    Ok(Cycles {
        clients,
        per_second: count / period.as_secs_f64(),
        latency: spread.summary(),
        cpu_seconds_per_10000: cpu.map(|seconds| seconds / count.max(1.0) * CPU_CYCLES),
    })
}

/// Repeats cycles until the time is up. Returns how many were in the period, and the duration of each that overlaps it.
async fn repeat(
    mut client: impl Client,
    start: Rc<Barrier>,
    period: Duration,
) -> Result<(f64, Vec<Duration>), BenchError> {
    start.wait().await;
    let counted_from = Instant::now() + WARM_UP;
    let until = counted_from + period;
    let (mut count, mut durations) = (0.0, Vec::new());
    loop {
        let began = Instant::now();
        client.acquire().await?;
        client.release().await?;
        let ended = Instant::now();
        if ended >= counted_from {
            count += share_within(began..ended, counted_from..until);
            durations.push(ended - began);
        }
        if ended >= until {
            return Ok((count, durations));
        }
    }
}

/// How much of a cycle counts. With whole cycles only, the rate of ten in a period would be wrong by up to a tenth.
fn share_within(cycle: Range<Instant>, period: Range<Instant>) -> f64 {
    let within = cycle.end.min(period.end).saturating_duration_since(cycle.start.max(period.start));
    if cycle.is_empty() { 1.0 } else { within.div_duration_f64(cycle.end - cycle.start) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cycle_at_an_end_of_the_period_counts_in_part() {
        let origin = Instant::now();
        let at = |seconds| origin + Duration::from_secs(seconds);
        let cycles = [(7, 11), (11, 15), (18, 22), (0, 40), (21, 22)];
        let shares =
            cycles.map(|(began, ended)| share_within(at(began)..at(ended), at(10)..at(20)));
        assert_eq!(shares, [0.25, 1.0, 0.5, 0.25, 0.0]);
    }
}
