//! Runs nested locks on both backends, also while the format version rises.

use tenure_sim::client::{LibraryBug, WorkloadKind};
use tenure_sim::{FaultLevel, Plan};

use crate::runs::{all_hold, all_repeat, is_found};

pub(crate) fn plan(nodes: Option<usize>) -> Plan {
    Plan { workload: WorkloadKind::NestedLocks, nodes, ..Plan::default() }
}

#[track_caller]
fn survive_faults(all_seeds: u64, nodes: Option<usize>) {
    all_hold(all_seeds, &plan(nodes))
        .have(&[
            "answered unknown",
            "client crashes",
            "format versions raised",
            "server crashes",
            "deadlocks of one client",
            "grants lost",
        ])
        .often_have(&["deadlocks", "nested grants", "waits"]);
}

#[test]
fn nested_locks_over_a_database_survive_faults() {
    survive_faults(150, None);
}

#[test]
fn nested_locks_in_a_cluster_survive_faults() {
    survive_faults(400, Some(3));
}

#[test]
fn nested_locks_survive_stale_reads() {
    all_hold(50, &Plan { stale_reads: true, ..plan(None) });
}

#[test]
fn seed_determines_the_run_of_nested_locks() {
    all_repeat(10, &plan(None));
}

#[test]
fn server_over_a_database_refuses_its_deadlocks() {
    all_hold(50, &Plan { faults: FaultLevel::None, ..plan(None) }).often_have(&["deadlocks"]);
}

#[test]
fn injected_loss_of_the_outer_lock_is_found() {
    for (faults, nodes) in [(FaultLevel::None, None), (FaultLevel::All, Some(3))] {
        let plan = Plan { library_bug: Some(LibraryBug::OmitsOuterLease), faults, ..plan(nodes) };
        assert!(is_found(100, &plan, "has waited in a deadlock"));
    }
}
