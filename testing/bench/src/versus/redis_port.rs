//! Compares the Redis port with Redis, using the same client for both, and three nodes with three members of etcd.

use super::{Match, start_redis};
use crate::cluster::MEMBERS;
use crate::cluster::members::{Together, until_serving};
use crate::cluster::nodes::Nodes;
use crate::contender::Contender;
use crate::cycles::{self, Cycles};
use crate::markdown::{grouped, table};
use crate::page::Section;
use crate::peers::etcd_server;
use crate::peers::launch::{Launched, place};
use crate::peers::multiplexed_redis::MultiplexedRedis;
use crate::tenure::Tenure;
use crate::{BenchError, on_own_thread, own_server, setting};

/// How a user starts this benchmark.
const COMMAND: &str = "cargo xtask bench --redis-port";
const CONNECTIONS: [usize; 3] = [1, 64, 256];
/// Clients of the other loads.
const CLIENTS: usize = 64;
const HEADING: [&str; 8] = [
    "load",
    "peer",
    "Tenure, cycles/s",
    "peer, cycles/s",
    "ratio",
    "Tenure, CPU µs",
    "peer, CPU µs",
    "ratio",
];

/// Starts the servers, measures them in alternation, and ends them. Blocks until it is done.
///
/// # Errors
/// If a server does not start or rejects a request.
pub fn run(plan: &Match) -> Result<Section, BenchError> {
    let setting = setting::describe(COMMAND, &[setting::ETCD, setting::REDIS], plan.rounds);
    on_own_thread(async || {
        let mut rows = one_node(plan).await?;
        rows.push(three_nodes(plan).await?);
        Ok(Section { name: "redis-port", paragraphs: vec![table(&HEADING, 2, rows), setting] })
    })
}

async fn one_node(plan: &Match) -> Result<Vec<Vec<String>>, BenchError> {
    let (address, data) = place(&plan.disk)?;
    let mut command = own_server::serve(&plan.program, address, data.path())?;
    let redis_address = own_server::add_redis_port(&mut command)?;
    let server = Launched::start(command, address, data).await?;
    let port = own_server::redis_port(redis_address, &server);
    until_serving(std::slice::from_ref(&port)).await?;
    let (_redis_server, redis) = start_redis(&plan.disk).await?;
    let mut rows = Vec::new();
    for count in CONNECTIONS {
        let load =
            if count == 1 { "1 connection".to_owned() } else { format!("{count} connections") };
        rows.push(compare(plan, [&load, "Redis"], (&port, &redis), count).await?);
    }
    let shared =
        (MultiplexedRedis::connect(&port).await?, MultiplexedRedis::connect(&redis).await?);
    let load = format!("{CLIENTS} callers on one connection");
    rows.push(compare(plan, [&load, "Redis"], (&shared.0, &shared.1), CLIENTS).await?);
    let http = Tenure::find(&own_server::reached(address, &server, &plan.disk))?;
    let load = format!("{CLIENTS} connections, Tenure over HTTP");
    rows.push(compare(plan, [&load, "Redis"], (&http, &redis), CLIENTS).await?);
    Ok(rows)
}

async fn three_nodes(plan: &Match) -> Result<Vec<String>, BenchError> {
    let nodes = Nodes::start(&plan.program, &plan.disk, MEMBERS).await?;
    let ports = Together::new(nodes.redis_ports());
    until_serving(ports.members()).await?;
    let (_servers, etcd): (Vec<_>, Vec<_>) =
        etcd_server::start(&plan.disk, MEMBERS).await?.into_iter().unzip();
    let etcd = Together::new(etcd);
    until_serving(etcd.members()).await?;
    let load = format!("{CLIENTS} connections, three nodes");
    compare(plan, [&load, "etcd"], (&ports, &etcd), CLIENTS).await
}

/// A row of the table, which begins with the names of the load and of the peer.
async fn compare(
    plan: &Match,
    names: [&str; 2],
    (own, peer): (&impl Contender, &impl Contender),
    clients: usize,
) -> Result<Vec<String>, BenchError> {
    eprintln!("{}", names[0]);
    let mut runs = [Vec::new(), Vec::new()];
    for _ in 0..plan.rounds {
        runs[0].push(cycles::run(own, clients, plan.period).await?);
        runs[1].push(cycles::run(peer, clients, plan.period).await?);
    }
    let medians = runs.map(|runs| Cycles::median(&runs));
    let rates = medians.map(|run| run.per_second);
    let micros = medians.map(|run| run.cpu_seconds_per_10000.unwrap_or(f64::NAN) * 100.0);
    let cells = |[own, peer]: [f64; 2]| [grouped(own), grouped(peer), format!("{:.2}", own / peer)];
    Ok(names.map(str::to_owned).into_iter().chain(cells(rates)).chain(cells(micros)).collect())
}
