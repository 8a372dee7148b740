//! Runs resources on the database engine with many seeds.

use tenure_sim::client::WorkloadKind;
use tenure_sim::{FaultLevel, Plan};

use crate::runs::{all_are_answered, all_hold, all_repeat};

pub(crate) fn plan() -> Plan {
    Plan { workload: WorkloadKind::Resources, ..Plan::default() }
}

#[test]
fn resources_survive_faults() {
    all_hold(1_000, &plan()).often_have(&["work committed", "server crashes"]).have(&[
        "answers lost",
        "client crashes",
        "late writes",
        "outages",
        "pauses",
        "readers resynced",
        "sessions lost",
        "work begun",
        "work failed",
        "work lost",
        "progress reports",
        "work taken over",
    ]);
}

#[test]
fn resources_survive_stale_reads() {
    all_hold(300, &Plan { stale_reads: true, ..plan() });
}

#[test]
fn resources_without_faults_cause_no_errors() {
    all_are_answered(&all_hold(100, &Plan { faults: FaultLevel::None, ..plan() }).of_fixed_seeds());
}

#[test]
fn seed_determines_the_run_of_resources() {
    all_repeat(25, &plan());
}
