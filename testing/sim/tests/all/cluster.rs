//! Runs the log and its consensus on a simulated network, with simulated disks and clocks.

use tenure_sim::client::WorkloadKind;
use tenure_sim::engine::{CLUSTER_BUGS, ClusterBug};
use tenure_sim::{FaultLevel, Plan};

use crate::runs::{all_hold, all_repeat, count, is_found, none_happens};

/// Seeds within which each bug must be found: some need a rare fault.
const SEEDS_MAX: u64 = 2_400;

fn plan(nodes: usize) -> Plan {
    Plan { nodes: Some(nodes), ..Plan::default() }
}

fn growing() -> Plan {
    Plan { grows: true, lost_disks: true, ..plan(3) }
}

#[test]
fn locks_in_a_cluster_survive_faults() {
    all_hold(1_200, &plan(3)).often_have(&["grants", "server crashes", "waits"]).have(&[
        "cancels",
        "client crashes",
        "entries skipped by a snapshot",
        "connections through the load balancer",
        "format versions raised",
        "grants lost",
        "grants broken",
        "grants ended with sessions",
        "grants expired",
        "hand-overs",
        "leadership transfers",
        "left the queue",
        "majorities lost for ten minutes",
        "nodes cut off",
        "nodes replaced",
        "nodes that receive nothing",
        "nodes that send nothing",
        "pauses",
        "rings",
        "sessions lost",
        "streams between nodes broken",
        "answered unavailable",
        "answered unknown",
        "silences",
        "upgrades",
    ]);
}

#[test]
fn locks_among_five_nodes_survive_faults() {
    all_hold(200, &plan(5));
}

#[test]
fn nodes_that_lost_their_disks_join_under_the_same_id() {
    let runs = |nodes, all| all_hold(all, &Plan { lost_disks: true, ..plan(nodes) });
    runs(3, 100).and(runs(5, 50)).have(&[
        "disks lost again during a replacement",
        "disks of node 1 lost",
        "leaders crashed during a replacement",
        "old disks back after the replacement",
        "old disks back during the replacement",
        "old processes that keep running",
        "other disks lost",
        "replacements that lead",
    ]);
}

#[test]
fn single_node_grows_into_a_cluster_and_loses_its_disk() {
    all_hold(150, &growing()).often_have(&["replays cut off"]).have(&[
        "clusters grown by additions",
        "clusters grown by invitation",
        "disks of node 1 lost",
        "starts with outdated peers after a lost disk",
    ]);
}

#[test]
fn single_node_grows_into_five_that_are_replaced() {
    all_hold(10, &Plan { grows: true, ..plan(5) });
}

#[test]
fn tables_in_a_cluster_survive_faults() {
    all_hold(400, &Plan { workload: WorkloadKind::Rows, ..plan(3) });
}

#[test]
fn resources_in_a_cluster_survive_faults() {
    all_hold(200, &Plan { workload: WorkloadKind::Resources, ..plan(3) });
}

#[test]
fn cluster_without_faults_returns_no_errors() {
    let reports = all_hold(100, &Plan { faults: FaultLevel::None, ..plan(3) }).of_fixed_seeds();
    none_happens(&reports, &["answered unavailable", "answered unknown"]);
    // Even without faults, one message in two hundred takes as long as the shortest sessions live.
    let lost = count(&reports, "sessions lost") + count(&reports, "grants lost");
    let opened = count(&reports, "sessions");
    assert!(100 * lost < opened, "{lost} losses in {opened} sessions");
}

#[test]
fn seed_determines_the_run_of_a_cluster() {
    all_repeat(40, &plan(3));
}

#[test]
fn injected_bugs_in_a_cluster_are_found() {
    let is_missed = |bug: &ClusterBug| {
        !is_found(SEEDS_MAX, &Plan { cluster_bug: Some(*bug), ..plan_for(*bug) }, "")
    };
    let missed: Vec<_> = CLUSTER_BUGS.into_iter().filter(is_missed).collect();
    assert!(missed.is_empty(), "not found in {SEEDS_MAX} seeds: {missed:?}");
}

fn plan_for(bug: ClusterBug) -> Plan {
    use ClusterBug::{AcceptsBatchesTwice, HidesGaps, ReadsStaleState, ReadsWithoutMajority};
    match bug {
        HidesGaps | ReadsStaleState | ReadsWithoutMajority | AcceptsBatchesTwice => {
            Plan { workload: WorkloadKind::Rows, ..plan(3) }
        }
        // This bug only delays expiry. With faults, an expiry may be late anyway.
        ClusterBug::NeverTicks => Plan { faults: FaultLevel::None, ..plan(3) },
        ClusterBug::IgnoresLogIds => Plan { lost_disks: true, ..plan(3) },
        // Of three nodes, none can miss a replacement.
        ClusterBug::RejectsReplacements => Plan { lost_disks: true, ..plan(5) },
        ClusterBug::TrustsOldMemberLists | ClusterBug::IgnoresCallers => growing(),
        _ => plan(3),
    }
}
