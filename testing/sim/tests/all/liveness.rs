//! While only a minority of the servers fails, the library keeps its locks and learns of its grants.

use std::sync::Arc;

use tenure_sim::client::LibraryBug;
use tenure_sim::engine::{Clusters, Databases, EngineFactory};
use tenure_sim::{FaultLevel, Plan, Report, Violation, run};

use crate::seeds::{all_happen, all_hold_by, run_all_by, seeds};

/// Seeds within which each bug of the library must be found.
const SEEDS_MAX: u64 = 200;

fn plan(nodes: Option<usize>) -> Plan {
    Plan { faults: FaultLevel::Minority, nodes, ..Plan::default() }
}

fn factory(plan: &Plan) -> Arc<dyn EngineFactory> {
    match plan.nodes {
        Some(nodes) => Arc::new(Clusters::new(nodes as u64, None)),
        None => Arc::new(Databases::default()),
    }
}

fn run_all(seeds: u64, plan: &Plan) -> Vec<Report> {
    run_all_by(0..seeds, plan, || factory(plan))
}

#[track_caller]
fn clients_are_served(seeds: u64, nodes: Option<usize>) {
    let plan = plan(nodes);
    let reports = run_all(seeds, &plan);
    let cluster = nodes.map(|nodes| format!("--cluster {nodes} ")).unwrap_or_default();
    all_hold_by(&reports, &plan, &format!("--minority {cluster}"), || factory(&plan));
    let balanced = "connections through the load balancer";
    let mut events = vec![balanced, "server crashes", "silences", "upgrades", "waits"];
    events.extend(nodes.map(|_| "nodes cut off"));
    all_happen(&reports, &events);
}

#[test]
fn clients_are_served_while_one_of_three_nodes_fails() {
    clients_are_served(seeds(100), Some(3));
}

#[test]
fn clients_are_served_while_two_of_five_nodes_fail() {
    clients_are_served(seeds(60), Some(5));
}

#[test]
fn clients_are_served_while_one_server_over_a_database_fails() {
    clients_are_served(seeds(200), None);
}

#[test]
fn seed_determines_the_run_with_a_failing_minority() {
    let plan = plan(Some(5));
    for (one, two) in run_all(seeds(5), &plan).iter().zip(&run_all(seeds(5), &plan)) {
        assert_eq!(one.fingerprint, two.fingerprint, "seed {}", one.seed);
        assert_eq!(one.counts, two.counts, "seed {}", one.seed);
    }
}

/// Some seed must find the bug, as a violation with this text.
#[track_caller]
fn is_found(bug: LibraryBug, nodes: Option<usize>, text: &str) {
    let plan = Plan { library_bug: Some(bug), ..plan(nodes) };
    let finds = |seed| {
        let violation = run(seed, factory(&plan), &plan, false).violation;
        violation.filter(|found: &Violation| found.what.contains(text)).map(|found| (seed, found))
    };
    let (seed, violation) = (0..SEEDS_MAX).find_map(finds).expect("a seed finds the bug");
    println!("{bug:?}: first {seed}: {violation}");
}

#[test]
fn injected_reuse_of_a_bad_connection_is_found() {
    is_found(LibraryBug::KeepsItsConnection, Some(3), "not renewed in time");
    is_found(LibraryBug::KeepsItsConnection, Some(3), "lay idle");
}

#[test]
fn injected_wait_for_each_silent_server_is_found() {
    is_found(LibraryBug::WaitsForEachServer, Some(5), "not renewed in time");
}

#[test]
fn injected_loss_after_an_upgrade_is_found() {
    is_found(LibraryBug::KeepsOldValidityAfterUpgrade, None, "before its promised time");
}
