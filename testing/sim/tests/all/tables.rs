//! Runs tables on the database engine with many seeds.

use tenure_sim::client::WorkloadKind;
use tenure_sim::{FaultLevel, Plan};

use crate::runs::{all_are_answered, all_hold, all_repeat};

pub(crate) fn plan() -> Plan {
    Plan { workload: WorkloadKind::Rows, ..Plan::default() }
}

#[test]
fn tables_survive_faults() {
    all_hold(1_000, &plan()).often_have(&["rows replaced", "server crashes"]).have(&[
        "answers lost",
        "client crashes",
        "conflicts",
        "late writes",
        "outages",
        "pauses",
        "readers cut off",
        "readers resynced",
        "rows created",
        "rows deleted",
        "rows ended with sessions",
        "sessions lost",
        "streams broken",
        "watches cut off",
    ]);
}

#[test]
fn tables_survive_stale_reads() {
    all_hold(300, &Plan { stale_reads: true, ..plan() });
}

#[test]
fn tables_survive_crashes_that_take_visible_commits_back() {
    all_hold(300, &Plan { unsynced_commits: true, ..plan() }).often_have(&["commits taken back"]);
}

#[test]
fn tables_without_faults_cause_no_errors() {
    all_are_answered(&all_hold(100, &Plan { faults: FaultLevel::None, ..plan() }).of_fixed_seeds());
}

#[test]
fn seed_determines_the_run_of_tables() {
    all_repeat(25, &plan());
}
