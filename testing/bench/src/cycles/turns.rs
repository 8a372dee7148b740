//! Lets servers take turns under one load.

use std::iter;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use tenure_bench::BenchError;
use tenure_bench::contender::Contender;
use tenure_bench::cycles::{self, Cycles};

use crate::delays::Delays;
use crate::markdown::grouped;

/// Which of our programs take turns, and for how long.
pub(super) struct Turns<'a> {
    pub(super) program: &'a Path,
    /// Other builds of it.
    pub(super) beside: &'a [PathBuf],
    pub(super) rounds: usize,
    pub(super) period: Duration,
}

/// The figures of all servers under one load.
#[derive(Debug, Clone)]
pub(super) struct Compared {
    pub(super) delays: Delays,
    pub(super) clients: usize,
    /// How the clients connect, if there are several ways.
    pub(super) connection: Option<&'static str>,
    /// The others are compared with the first.
    pub(super) servers: Vec<Measured>,
}

/// The figures of one server under one load.
#[derive(Debug, Clone)]
pub(super) struct Measured {
    pub(super) server: String,
    pub(super) per_second: f64,
    pub(super) cpu_us: f64,
    pub(super) p99_us: f64,
    /// Of all rounds, because a median would hide a rare pause.
    pub(super) longest_us: f64,
}

/// A server with its name in the tables.
pub(super) type Named<'a> = (&'a str, &'a dyn AnyContender);

/// A contender of any type.
pub(super) trait AnyContender {
    fn run_cycles(
        &self,
        clients: usize,
        period: Duration,
    ) -> LocalBoxFuture<'_, Result<Cycles, BenchError>>;
}

impl<C: Contender> AnyContender for C {
    fn run_cycles(
        &self,
        clients: usize,
        period: Duration,
    ) -> LocalBoxFuture<'_, Result<Cycles, BenchError>> {
        cycles::run(self, clients, period).boxed_local()
    }
}

impl Turns<'_> {
    /// Each of our programs, with its name in the tables.
    pub(super) fn programs(&self) -> impl Iterator<Item = (String, &Path)> {
        let others = self.beside.iter().map(|path| (path.display().to_string(), path.as_path()));
        iter::once(("Tenure".to_owned(), self.program)).chain(others)
    }

    /// Every second round has the reverse order, because a server may still write to the disk after its turn.
    pub(super) async fn compare(
        &self,
        delays: Delays,
        clients: usize,
        servers: &[Named<'_>],
    ) -> Result<Compared, BenchError> {
        let mut runs = Vec::from_iter(servers.iter().map(|(name, _)| (name, Vec::new())));
        let mut order = Vec::from_iter(0..servers.len());
        for _ in 0..self.rounds {
            for &index in &order {
                runs[index].1.push(servers[index].1.run_cycles(clients, self.period).await?);
            }
            order.reverse();
        }
        for (name, runs) in &runs {
            let rates = Vec::from_iter(runs.iter().map(|run| grouped(run.per_second)));
            eprintln!("  {name}, clients: {clients}, cycles/s in each round: {}", rates.join(" "));
        }
        let servers = runs.iter().map(|(name, runs)| Measured::of(name, runs)).collect();
        Ok(Compared { delays, clients, connection: None, servers })
    }
}

impl Measured {
    pub(super) fn of(server: &str, runs: &[Cycles]) -> Self {
        let median = Cycles::median(runs);
        Measured {
            server: server.to_owned(),
            per_second: median.per_second,
            cpu_us: median.cpu_seconds_per_10000.unwrap_or(f64::NAN) * 1e6 / 10_000.0,
            p99_us: median.latency.p99_us,
            longest_us: runs.iter().map(|run| run.latency.max_us).fold(0.0, f64::max),
        }
    }
}
