//! While only a minority of the servers fails, or one passing fault follows another, the library keeps its locks and
//! learns of its grants.

use tenure_sim::client::LibraryBug;
use tenure_sim::{FaultLevel, Plan};

use crate::runs::{all_hold, all_repeat, is_found};

/// Seeds within which each bug of the library must be found.
const SEEDS_MAX: u64 = 200;

fn plan(nodes: Option<usize>) -> Plan {
    Plan { faults: FaultLevel::Minority, nodes, ..Plan::default() }
}

#[track_caller]
fn clients_are_served(all_seeds: u64, nodes: Option<usize>) {
    let balanced = "connections through the load balancer";
    let mut events = vec![balanced, "server crashes", "silences", "upgrades", "waits"];
    events.extend(nodes.map(|_| "nodes cut off"));
    all_hold(all_seeds, &plan(nodes)).have(&events);
}

#[test]
fn clients_are_served_while_one_of_three_nodes_fails() {
    clients_are_served(100, Some(3));
}

#[test]
fn clients_are_served_while_two_of_five_nodes_fail() {
    clients_are_served(60, Some(5));
}

#[test]
fn clients_are_served_while_one_server_over_a_database_fails() {
    clients_are_served(200, None);
}

#[test]
fn seed_determines_the_run_with_a_failing_minority() {
    all_repeat(5, &plan(Some(5)));
}

#[track_caller]
fn one_fault_costs_no_lock(all_seeds: u64, nodes: Option<usize>) {
    let plan = Plan { faults: FaultLevel::OneFault, nodes, ..Plan::default() };
    let mut events = vec!["faults between clients and servers", "pauses", "server crashes"];
    events.extend(nodes.is_none().then_some("silent connections replaced"));
    all_hold(all_seeds, &plan).often_have(&["faults between servers and storage"]).have(&events);
}

#[test]
fn one_fault_costs_no_lock_over_a_database() {
    one_fault_costs_no_lock(300, None);
}

#[test]
fn one_fault_costs_no_lock_on_three_nodes() {
    one_fault_costs_no_lock(100, Some(3));
}

#[test]
fn seed_determines_the_run_with_one_fault_at_a_time() {
    all_repeat(5, &Plan { faults: FaultLevel::OneFault, ..Plan::default() });
}

/// Some seed must find the bug, as a violation with this text.
#[track_caller]
fn must_be_found(bug: LibraryBug, nodes: Option<usize>, text: &str) {
    let plan = Plan { library_bug: Some(bug), ..plan(nodes) };
    assert!(is_found(SEEDS_MAX, &plan, text), "no seed finds {bug:?}");
}

#[test]
fn injected_reuse_of_a_bad_connection_is_found() {
    must_be_found(LibraryBug::KeepsItsConnection, Some(3), "not renewed in time");
    must_be_found(LibraryBug::KeepsItsConnection, Some(3), "lay idle");
}

#[test]
fn injected_wait_for_each_silent_server_is_found() {
    must_be_found(LibraryBug::WaitsForEachServer, Some(5), "not renewed in time");
}

#[test]
fn injected_loss_after_an_upgrade_is_found() {
    must_be_found(LibraryBug::KeepsOldValidityAfterUpgrade, None, "before its promised time");
}
