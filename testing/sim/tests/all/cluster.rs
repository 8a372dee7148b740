//! Runs the log and its consensus on a simulated network, with simulated disks and clocks.

use std::ops::Range;
use std::sync::Arc;

use tenure_sim::engine::{CLUSTER_BUGS, ClusterBug, Clusters};
use tenure_sim::{FaultLevel, Plan, Report};

use crate::seeds::{all_happen, all_hold_by, run_all_by, seeds};

fn plan(nodes: usize) -> Plan {
    Plan { nodes: Some(nodes), ..Plan::default() }
}

fn run_all(seeds: u64, plan: &Plan) -> Vec<Report> {
    run_all_of(0..seeds, plan, None)
}

fn run_all_of(seeds: Range<u64>, plan: &Plan, injected_bug: Option<ClusterBug>) -> Vec<Report> {
    let nodes = plan.nodes.expect("a cluster") as u64;
    run_all_by(seeds, plan, || Arc::new(Clusters::new(nodes, injected_bug)))
}

#[track_caller]
fn all_hold(reports: &[Report], plan: &Plan, options: &str) {
    let nodes = plan.nodes.expect("a cluster");
    let options = format!("{options}--cluster {nodes} ");
    all_hold_by(reports, plan, &options, || Arc::new(Clusters::new(nodes as u64, None)));
}

#[test]
fn locks_in_a_cluster_survive_faults() {
    let plan = plan(3);
    let reports = run_all(seeds(1_200), &plan);
    all_hold(&reports, &plan, "");
    all_happen(
        &reports,
        &[
            "cancels",
            "client crashes",
            "entries skipped by a snapshot",
            "connections through the load balancer",
            "format versions raised",
            "grants",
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
            "server crashes",
            "sessions lost",
            "streams between nodes broken",
            "answered unavailable",
            "answered unknown",
            "silences",
            "upgrades",
            "waits",
        ],
    );
}

#[test]
fn locks_among_five_nodes_survive_faults() {
    let plan = plan(5);
    all_hold(&run_all(seeds(200), &plan), &plan, "");
}

#[test]
fn nodes_that_lost_their_disks_join_under_the_same_id() {
    let reports = [(3, 100), (5, 50)].map(|(nodes, all)| {
        let plan = Plan { lost_disks: true, ..plan(nodes) };
        let reports = run_all(seeds(all), &plan);
        all_hold(&reports, &plan, "--lost-disks ");
        reports
    });
    all_happen(
        &reports.concat(),
        &[
            "disks lost again during a replacement",
            "disks of node 1 lost",
            "leaders crashed during a replacement",
            "old disks back after the replacement",
            "old disks back during the replacement",
            "old processes that keep running",
            "other disks lost",
            "replacements that lead",
        ],
    );
}

#[test]
fn tables_in_a_cluster_survive_faults() {
    let plan = Plan { tables: true, ..plan(3) };
    all_hold(&run_all(seeds(400), &plan), &plan, "--tables ");
}

#[test]
fn resources_in_a_cluster_survive_faults() {
    let plan = Plan { tables: true, resources: true, ..plan(3) };
    all_hold(&run_all(seeds(200), &plan), &plan, "--resources ");
}

#[test]
fn cluster_without_faults_returns_no_errors() {
    let plan = Plan { faults: FaultLevel::None, ..plan(3) };
    let reports = run_all(seeds(100), &plan);
    all_hold(&reports, &plan, "--calm ");
    let refused = |report: &&Report| {
        let errors = ["answered unavailable", "answered unknown"];
        errors.iter().any(|what| report.counts.contains_key(what))
    };
    let first = reports.iter().find(refused);
    assert!(first.is_none(), "{:?}", first.map(|report| (report.seed, &report.counts)));
    // Even without faults, one message in two hundred takes as long as the shortest sessions live.
    let count = |what| reports.iter().filter_map(|report| report.counts.get(what)).sum::<u64>();
    let (lost, opened) = (count("sessions lost") + count("grants lost"), count("sessions"));
    assert!(100 * lost < opened, "{lost} losses in {opened} sessions");
}

#[test]
fn seed_determines_the_run_of_a_cluster() {
    let plan = plan(3);
    let (once, again) = (run_all(seeds(40), &plan), run_all(seeds(40), &plan));
    for (one, two) in once.iter().zip(&again) {
        assert_eq!(one.fingerprint, two.fingerprint, "seed {}", one.seed);
        assert_eq!(one.counts, two.counts, "seed {}", one.seed);
    }
}

/// Seeds that are run at once to find a bug …
const SEEDS_AT_ONCE: u64 = 60;
/// … and how often that is repeated: some bugs need a rare fault.
const ROUNDS_MAX: u64 = 40;

#[test]
fn injected_bugs_in_a_cluster_are_found() {
    let missed: Vec<_> = CLUSTER_BUGS.into_iter().filter(|bug| !is_found(*bug)).collect();
    assert!(missed.is_empty(), "not found in {} seeds: {missed:?}", SEEDS_AT_ONCE * ROUNDS_MAX);
}

fn is_found(bug: ClusterBug) -> bool {
    use ClusterBug::{AcceptsBatchesTwice, HidesGaps, ReadsStaleState, ReadsWithoutMajority};
    let tables =
        matches!(bug, HidesGaps | ReadsStaleState | ReadsWithoutMajority | AcceptsBatchesTwice);
    // This bug only delays expiry. With faults, an expiry may be late anyway.
    let faults = if bug == ClusterBug::NeverTicks { FaultLevel::None } else { FaultLevel::All };
    let plan = match bug {
        ClusterBug::IgnoresLogIds => Plan { lost_disks: true, ..plan(3) },
        // Of three nodes, none can miss a replacement.
        ClusterBug::RejectsReplacements => Plan { lost_disks: true, ..plan(5) },
        _ => Plan { tables, faults, ..plan(3) },
    };
    (0..ROUNDS_MAX).any(|round| {
        let seeds = round * SEEDS_AT_ONCE..(round + 1) * SEEDS_AT_ONCE;
        let mut reports = run_all_of(seeds, &plan, Some(bug));
        reports.retain(|report| report.violation.is_some());
        let Some(first) = reports.first() else { return false };
        let (seed, found) = (first.seed, reports.len());
        println!(
            "{bug:?}: first {seed}, {found} of {SEEDS_AT_ONCE}: {}",
            first.violation.as_ref().expect("it was looked for")
        );
        true
    })
}
