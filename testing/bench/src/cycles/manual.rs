//! The loads that the manual shows.

use std::time::Duration;

use tenure_bench::BenchError;

use super::table;
use super::three_nodes::Target;
use super::turns::Turns;
use super::{one_node, three_nodes};
use crate::delays::Delays;
use crate::versus::Match;

/// Clients of most loads.
const CLIENTS: usize = 64;
const CLIENTS_MAX: usize = 256;
const CLUSTER_CLIENTS: [(Target, usize); 3] =
    [(Target::Leader, 1), (Target::Leader, 16), (Target::All, CLIENTS)];

const ONE_MACHINE: Delays = Delays { sync: Duration::ZERO, round_trip: Duration::ZERO };
pub(crate) const ZONES: Delays =
    Delays { sync: Duration::from_millis(1), round_trip: Duration::from_millis(2) };
const REGIONS: Delays = Delays { round_trip: Duration::from_millis(20), ..ZONES };

/// Markdown for each place of the pages.
pub(crate) struct CycleTables {
    pub(crate) one_node: String,
    pub(crate) three_nodes: String,
}

/// Prints all figures, and returns those of the manual. Blocks until all loads are measured.
pub(crate) fn measure(plan: &Match) -> Result<CycleTables, BenchError> {
    let Match { ref program, rounds, period, .. } = *plan;
    let turns = Turns { program, beside: &[], rounds, period };
    let (mut single, mut cluster) = (Vec::new(), Vec::new());
    for sync in [ONE_MACHINE.sync, ZONES.sync] {
        let delays = Delays { sync, ..ONE_MACHINE };
        single.extend(one_node::measure(&turns, delays, &[1, CLIENTS_MAX])?);
        single.extend(one_node::measure_all_protocols(&turns, delays, CLIENTS)?);
    }
    single.sort_by_key(|load| (load.delays.sync, load.connection, load.clients));
    for delays in [ONE_MACHINE, ZONES, REGIONS] {
        cluster.extend(three_nodes::measure(&turns, delays, &CLUSTER_CLIENTS)?);
    }
    println!("{}\n\n{}\n", table::one_node(&single), table::three_nodes(&cluster));
    single.retain(|load| load.delays.sync == ZONES.sync && load.connection.is_none());
    cluster.retain(|load| load.delays.sync == ZONES.sync && [1, CLIENTS].contains(&load.clients));
    Ok(CycleTables { one_node: table::summary(&single), three_nodes: table::summary(&cluster) })
}
