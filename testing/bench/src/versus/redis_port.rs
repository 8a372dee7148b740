//! Compares one node with Redis, using the same client for both, and three nodes with three members of etcd.

use std::time::Duration;

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use tenure_bench::contender::Contender;
use tenure_bench::cycles::{self, Cycles};
use tenure_bench::tenure::Tenure;
use tenure_bench::{BenchError, on_own_thread};

use super::{Match, start_redis};
use crate::cluster::MEMBERS;
use crate::cluster::members::{Together, until_serving};
use crate::cluster::nodes::Nodes;
use crate::library::Library;
use crate::markdown::{grouped, table};
use crate::own_server;
use crate::peers::etcd_server;
use crate::peers::redis::MultiplexedRedis;

/// Clients of most loads.
const CLIENTS: usize = 64;
const CLIENTS_MAX: usize = 256;

/// The figures of each load. The first server of each is the one that the others are compared with.
#[derive(Debug)]
pub struct Loads {
    single: [Measured; 2],
    /// Redis, the Redis port, HTTP and etcd.
    usual: [Measured; 4],
    most: [Measured; 2],
    shared: [Measured; 3],
    three_nodes: [Measured; 2],
}

/// The figures of one server under one load.
#[derive(Debug, Clone, Copy)]
struct Measured {
    server: &'static str,
    per_second: f64,
    cpu_us: f64,
    p99_us: f64,
    /// Of all rounds, because a median would hide a rare pause.
    longest_us: f64,
}

/// A contender of any type.
trait AnyContender {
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

/// Starts the servers, measures them in alternation, and ends them. Blocks until it is done.
///
/// # Errors
/// If a server does not start or rejects a request.
pub fn run(plan: &Match) -> Result<Loads, BenchError> {
    on_own_thread(async || {
        let three_nodes = three_nodes(plan).await?;
        let (_server, options, port) =
            own_server::start_with_redis_port(&plan.program, &plan.disk).await?;
        let (_redis_server, redis) = start_redis(&plan.disk).await?;
        let (etcd_server, etcd) = etcd_server::start(&plan.disk, 1).await?.remove(0);
        until_serving(std::slice::from_ref(&etcd)).await?;
        let http = Tenure::find(&options)?;
        let pair: [(_, &dyn AnyContender); 2] = [("Redis", &redis), ("Tenure", &port)];
        let single = compare(plan, 1, pair).await?;
        let all = [pair[0], pair[1], ("Tenure, HTTP", &http), ("etcd", &etcd)];
        let usual = compare(plan, CLIENTS, all).await?;
        drop(etcd_server);
        let most = compare(plan, CLIENTS_MAX, pair).await?;
        let sharing: [(_, &dyn AnyContender); 3] = [
            ("Redis", &MultiplexedRedis::connect(&redis).await?),
            ("Tenure", &MultiplexedRedis::connect(&port).await?),
            ("Tenure, Rust library", &Library::connect(&options).await?),
        ];
        let shared = compare(plan, CLIENTS, sharing).await?;
        Ok(Loads { single, usual, most, shared, three_nodes })
    })
}

impl Loads {
    /// The Markdown table of one node.
    #[must_use]
    pub fn one_node(&self) -> String {
        let loads = [
            rows("1", &self.single),
            rows(&CLIENTS.to_string(), &self.usual),
            rows(&CLIENTS_MAX.to_string(), &self.most),
            rows(&format!("{CLIENTS}, shared"), &self.shared),
        ];
        table(&heading("× Redis"), 2, loads.concat())
    }

    /// The Markdown table of three nodes.
    #[must_use]
    pub fn three_nodes(&self) -> String {
        table(&heading("× etcd"), 2, rows(&CLIENTS.to_string(), &self.three_nodes))
    }

    /// The figures for the README.
    pub(crate) fn headline(&self) -> String {
        let ([redis, own, _, etcd], [members, nodes]) = (self.usual, self.three_nodes);
        let rate = |measured: Measured| grouped(measured.per_second);
        let heading = [
            "locks acquired and released each second",
            "Tenure",
            "etcd",
            "Redis, `appendfsync always`",
        ];
        let rows = [
            vec!["one node".to_owned(), rate(own), rate(etcd), rate(redis)],
            vec!["three nodes".to_owned(), rate(nodes), rate(members), "–".to_owned()],
        ];
        format!(
            "{}\n\nWith the same Redis client for both, Tenure has {:.2} times the rate of Redis, and needs {:.2} times its processor time for a lock.",
            table(&heading, 1, rows),
            own.per_second / redis.per_second,
            own.cpu_us / redis.cpu_us
        )
    }
}

impl Measured {
    fn of(server: &'static str, runs: &[Cycles]) -> Self {
        let median = Cycles::median(runs);
        Measured {
            server,
            per_second: median.per_second,
            cpu_us: median.cpu_seconds_per_10000.unwrap_or(f64::NAN) * 1e6 / 10_000.0,
            p99_us: median.latency.p99_us,
            longest_us: runs.iter().map(|run| run.latency.max_us).fold(0.0, f64::max),
        }
    }
}

async fn three_nodes(plan: &Match) -> Result<[Measured; 2], BenchError> {
    let nodes = Nodes::start(&plan.program, &plan.disk, MEMBERS).await?;
    let ports = Together::new(nodes.redis_ports());
    until_serving(ports.members()).await?;
    let (_servers, etcd): (Vec<_>, Vec<_>) =
        etcd_server::start(&plan.disk, MEMBERS).await?.into_iter().unzip();
    let etcd = Together::new(etcd);
    until_serving(etcd.members()).await?;
    compare(plan, CLIENTS, [("etcd", &etcd), ("Tenure", &ports)]).await
}

/// Every second round has the reverse order, because a server may still write to the disk after its turn.
async fn compare<const N: usize>(
    plan: &Match,
    clients: usize,
    servers: [(&'static str, &dyn AnyContender); N],
) -> Result<[Measured; N], BenchError> {
    let mut runs = servers.map(|(name, _)| (name, Vec::new()));
    let mut order = Vec::from_iter(0..N);
    for _ in 0..plan.rounds {
        for &index in &order {
            runs[index].1.push(servers[index].1.run_cycles(clients, plan.period).await?);
        }
        order.reverse();
    }
    for (name, runs) in &runs {
        let rates = Vec::from_iter(runs.iter().map(|run| grouped(run.per_second)));
        eprintln!("{name}, clients: {clients}, cycles/s in each round: {}", rates.join(" "));
    }
    Ok(runs.map(|(name, runs)| Measured::of(name, &runs)))
}

fn heading(ratio: &str) -> [&str; 8] {
    ["clients", "server", "cycles/s", ratio, "CPU µs", ratio, "p99 ms", "longest ms"]
}

fn rows(clients: &str, servers: &[Measured]) -> Vec<Vec<String>> {
    let row = |(index, measured): (usize, &Measured)| {
        let ratio = |own: f64, peer: f64| {
            if index == 0 { String::new() } else { format!("{:.2}", own / peer) }
        };
        vec![
            clients.to_owned(),
            measured.server.to_owned(),
            grouped(measured.per_second),
            ratio(measured.per_second, servers[0].per_second),
            grouped(measured.cpu_us),
            ratio(measured.cpu_us, servers[0].cpu_us),
            format!("{:.1}", measured.p99_us / 1e3),
            grouped(measured.longest_us / 1e3),
        ]
    };
    servers.iter().enumerate().map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_bench::Latency;

    fn round(per_second: f64, cpu_seconds: f64, max_us: f64) -> Cycles {
        let latency = Latency { p99_us: 2e3, max_us, ..Latency::default() };
        Cycles { clients: 1, per_second, latency, cpu_seconds_per_10000: Some(cpu_seconds) }
    }

    #[test]
    fn row_has_medians_but_the_longest_cycle_of_all_rounds() {
        let own = [round(1e3, 0.6, 3e3), round(10.0, 0.9, 137e3), round(3e3, 0.5, 4e3)];
        let servers =
            [Measured::of("Redis", &[round(2e3, 0.3, 5e3)]), Measured::of("Tenure", &own)];
        let rows = rows("1", &servers);
        assert_eq!(rows[0], ["1", "Redis", "2,000", "", "30", "", "2.0", "5"]);
        assert_eq!(rows[1], ["1", "Tenure", "1,000", "0.50", "60", "2.00", "2.0", "137"]);
    }
}
