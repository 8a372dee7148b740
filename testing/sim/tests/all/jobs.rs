//! Runs scheduled jobs on both backends, also while the format version rises.

use tenure_sim::client::{LibraryBug, WorkloadKind};
use tenure_sim::{FaultLevel, Plan};

use crate::runs::{all_hold, all_repeat, is_found};

fn plan(nodes: Option<usize>) -> Plan {
    Plan { workload: WorkloadKind::Jobs, nodes, ..Plan::default() }
}

#[track_caller]
fn survive_faults(all_seeds: u64, nodes: Option<usize>) {
    all_hold(all_seeds, &plan(nodes))
        .have(&[
            "answered unknown",
            "client crashes",
            "format versions raised",
            "server crashes",
            "reruns",
            "retries",
            "runs after a wait in the queue",
            "runs of schedulers",
            "starts that wait",
        ])
        .often_have(&[
            "runs by a calendar",
            "runs by an interval",
            "runs failed",
            "runs finished",
            "runs stopped",
            "runs after the faults",
            "starts skipped",
            "outcomes confirmed",
            "jobs read",
        ]);
}

#[test]
fn jobs_over_a_database_survive_faults() {
    survive_faults(250, None);
}

#[test]
fn jobs_in_a_cluster_survive_faults() {
    survive_faults(100, Some(3));
}

#[test]
fn jobs_survive_stale_reads() {
    all_hold(50, &Plan { stale_reads: true, ..plan(None) });
}

#[test]
fn seed_determines_the_run_of_jobs() {
    all_repeat(10, &plan(None));
}

#[test]
fn jobs_without_faults_end_on_time() {
    all_hold(50, &Plan { faults: FaultLevel::None, ..plan(None) });
}

#[test]
fn injected_bugs_in_jobs_are_found() {
    for nodes in [None, Some(3)] {
        let with = |bug| Plan { library_bug: Some(bug), ..plan(nodes) };
        assert!(is_found(200, &with(LibraryBug::ForgetsStoppedRuns), "two runs in one period"));
        assert!(is_found(200, &with(LibraryBug::HidesFailedRuns), "is listed as Finished"));
    }
}
