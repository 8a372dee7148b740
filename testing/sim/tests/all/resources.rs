//! Runs resources on the database engine with many seeds.

use tenure_sim::{FaultLevel, Plan};

use crate::seeds::{all_happen, all_hold, run_all, seeds, unanswered};

pub(crate) fn plan() -> Plan {
    Plan { tables: true, resources: true, ..Plan::default() }
}

#[test]
fn resources_survive_faults() {
    let reports = run_all(seeds(1_000), &plan());
    all_hold(&reports, &plan(), "--resources ");
    all_happen(
        &reports,
        &[
            "answers lost",
            "client crashes",
            "late writes",
            "outages",
            "pauses",
            "readers resynced",
            "server crashes",
            "sessions lost",
            "work begun",
            "work committed",
            "work failed",
            "work lost",
            "progress reports",
            "work taken over",
        ],
    );
}

#[test]
fn resources_survive_stale_reads() {
    let plan = Plan { stale_reads: true, ..plan() };
    all_hold(&run_all(seeds(300), &plan), &plan, "--resources --stale ");
}

#[test]
fn resources_without_faults_cause_no_errors() {
    let plan = Plan { faults: FaultLevel::None, ..plan() };
    let reports = run_all(seeds(100), &plan);
    all_hold(&reports, &plan, "--resources --calm ");
    let first = reports.iter().find(|report| unanswered(report));
    assert!(first.is_none(), "{:?}", first.map(|report| (report.seed, &report.counts)));
}

#[test]
fn seed_determines_the_run_of_resources() {
    let (once, again) = (run_all(seeds(25), &plan()), run_all(seeds(25), &plan()));
    for (one, two) in once.iter().zip(&again) {
        assert_eq!(one.fingerprint, two.fingerprint, "seed {}", one.seed);
        assert_eq!(one.counts, two.counts, "seed {}", one.seed);
    }
}
