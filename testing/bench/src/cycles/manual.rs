//! The loads that the manual and the README show.

use std::time::Duration;

use tenure_bench::BenchError;

use super::table::{self, delay_cell};
use super::three_nodes::Target;
use super::turns::{Compared, Turns};
use super::{one_node, three_nodes};
use crate::delays::Delays;
use crate::markdown::{self, grouped};
use crate::versus::Match;

/// Clients of most loads.
const CLIENTS: usize = 64;
const CLIENTS_MAX: usize = 256;
/// The README shows the last.
const CLUSTER_CLIENTS: [(Target, usize); 3] =
    [(Target::Leader, 1), (Target::Leader, 16), (Target::All, CLIENTS)];

const ONE_MACHINE: Delays = Delays { sync: Duration::ZERO, round_trip: Duration::ZERO };
const ZONES: Delays =
    Delays { sync: Duration::from_millis(1), round_trip: Duration::from_millis(2) };
const REGIONS: Delays = Delays { round_trip: Duration::from_millis(20), ..ZONES };

/// Markdown for each place of the pages.
pub(crate) struct CycleTables {
    pub(crate) one_node: String,
    pub(crate) three_nodes: String,
    pub(crate) headline: String,
}

/// Blocks until all loads are measured.
pub(crate) fn measure(plan: &Match) -> Result<CycleTables, BenchError> {
    let Match { ref program, rounds, period, .. } = *plan;
    let turns = Turns { program, beside: &[], rounds, period };
    let (mut single, mut cluster, mut headline) = (Vec::new(), Vec::new(), Vec::new());
    for sync in [ONE_MACHINE.sync, ZONES.sync] {
        let delays = Delays { sync, ..ONE_MACHINE };
        single.extend(one_node::measure(&turns, delays, &[1, CLIENTS_MAX])?);
        let [separate, shared] = one_node::measure_all_protocols(&turns, delays, CLIENTS)?;
        headline.push(headline_row("one node", &separate));
        single.extend([separate, shared]);
    }
    single.sort_by_key(|load| (load.delays.sync, load.connection, load.clients));
    for delays in [ONE_MACHINE, ZONES] {
        cluster.extend(three_nodes::measure(&turns, delays, &CLUSTER_CLIENTS)?);
        headline.extend(cluster.last().map(|load| headline_row("three nodes", load)));
    }
    cluster.extend(three_nodes::measure(&turns, REGIONS, &CLUSTER_CLIENTS)?);
    Ok(CycleTables {
        one_node: table::one_node(&single),
        three_nodes: table::three_nodes(&cluster),
        headline: headline_table(headline),
    })
}

fn headline_table(rows: Vec<Vec<String>>) -> String {
    let heading = [
        "locks acquired and released each second",
        "sync delay",
        "round trip",
        "Tenure",
        "etcd",
        "Redis, `appendfsync always`",
    ];
    markdown::table(&heading, 1, rows)
}

fn headline_row(nodes: &str, load: &Compared) -> Vec<String> {
    let rates = ["Tenure", "etcd", "Redis"].map(|server| {
        let measured = load.servers.iter().find(|measured| measured.server == server);
        measured.map_or("–".to_owned(), |measured| grouped(measured.per_second))
    });
    let delays = [load.delays.sync, load.delays.round_trip].map(delay_cell);
    [nodes.to_owned()].into_iter().chain(delays).chain(rates).collect()
}
