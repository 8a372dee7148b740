//! Compares the cycles of one node with Redis, and of three nodes with etcd, also on a slower disk and network.

pub(crate) mod manual;
mod one_node;
pub(crate) mod options;
mod table;
mod three_nodes;
mod turns;
mod two_keys;

use std::path::Path;

use tenure_bench::BenchError;
use tenure_test_databases::Database;

use crate::setting;
pub use options::CycleOptions;
use turns::Turns;

/// Starts the servers, measures them in turns, and prints Markdown tables. Blocks until it is done.
///
/// # Errors
/// If a server does not start or rejects a request, or the kernel cannot delay syncs.
pub fn run(program: &Path, options: &CycleOptions) -> Result<(), BenchError> {
    let (rounds, period) = (options.rounds(), options.period);
    let turns = Turns { program, beside: &options.beside, rounds, period };
    println!(
        "{}",
        setting::describe(options::COMMAND, program, &[setting::ETCD, setting::REDIS], rounds)
    );
    if options.two_keys {
        let (clients, mut loads) = (options.one_node_clients(), Vec::new());
        for delays in options.three_nodes_delays() {
            loads.extend(two_keys::measure(&turns, delays, clients, None)?);
            if delays.round_trip.is_zero() {
                loads.extend(two_keys::measure(
                    &turns,
                    delays,
                    clients,
                    Database::named("postgres"),
                )?);
            }
        }
        println!("\nTwo keys, at three Redis ports:\n\n{}", table::three_nodes(&loads));
        return Ok(());
    }
    if options.has_nodes("1") {
        let mut loads = Vec::new();
        for delays in options.one_node_delays() {
            loads.extend(one_node::measure(&turns, delays, options.one_node_clients())?);
        }
        println!("\nOne node, Redis port:\n\n{}", table::one_node(&loads));
    }
    if options.has_nodes("3") {
        let mut loads = Vec::new();
        for delays in options.three_nodes_delays() {
            loads.extend(three_nodes::measure(&turns, delays, &options.three_nodes_clients())?);
        }
        println!("\nThree nodes, HTTP:\n\n{}", table::three_nodes(&loads));
    }
    Ok(())
}
