//! Runs Redis keys on both backends, also while the format version rises.

use tenure_sim::client::WorkloadKind;
use tenure_sim::{FaultLevel, Plan};

use crate::runs::{all_are_answered, all_hold, all_repeat};

pub(crate) fn plan(nodes: Option<usize>) -> Plan {
    Plan { workload: WorkloadKind::RedisKeys, nodes, ..Plan::default() }
}

#[track_caller]
fn survive_faults(all_seeds: u64, nodes: Option<usize>) {
    all_hold(all_seeds, &plan(nodes))
        .have(&[
            "answered unknown",
            "client crashes",
            "format versions raised",
            "hand-overs",
            "server crashes",
            "keys extended by token",
            "keys shortened",
        ])
        .often_have(&[
            "grants expired",
            "keys amended",
            "keys extended",
            "keys read",
            "keys released",
            "keys set",
            "keys that changed after the read",
            "keys that exist already",
        ]);
}

#[test]
fn redis_keys_over_a_database_survive_faults() {
    survive_faults(200, None);
}

#[test]
fn redis_keys_in_a_cluster_survive_faults() {
    survive_faults(100, Some(3));
}

#[test]
fn redis_keys_survive_stale_reads() {
    all_hold(50, &Plan { stale_reads: true, ..plan(None) });
}

#[test]
fn seed_determines_the_run_of_redis_keys() {
    all_repeat(10, &plan(None));
}

#[test]
fn redis_keys_without_faults_get_all_answers() {
    let reports = all_hold(50, &Plan { faults: FaultLevel::None, ..plan(None) }).of_fixed_seeds();
    all_are_answered(&reports);
}

#[test]
fn node_executes_commands_only_while_the_roster_lists_it() {
    for nodes in [None, Some(3)] {
        let plan = Plan { roster: true, ..plan(nodes) };
        all_hold(100, &plan).often_have(&["first enrollments", "later enrollments"]);
    }
    all_repeat(10, &Plan { roster: true, ..plan(None) });
}
