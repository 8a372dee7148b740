//! Runs tables on the database engine with many seeds.

use tenure_sim::{FaultLevel, Plan};

use crate::seeds::{all_happen, all_hold, run_all, seeds, unanswered};

fn plan() -> Plan {
    Plan { tables: true, ..Plan::default() }
}

#[test]
fn tables_survive_faults() {
    let reports = run_all(seeds(1_000), &plan());
    all_hold(&reports, &plan(), "--tables ");
    all_happen(
        &reports,
        &[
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
            "rows replaced",
            "server crashes",
            "sessions lost",
            "streams broken",
            "watches cut off",
        ],
    );
}

#[test]
fn tables_survive_stale_reads() {
    let plan = Plan { stale_reads: true, ..plan() };
    all_hold(&run_all(seeds(300), &plan), &plan, "--tables --stale ");
}

#[test]
fn tables_without_faults_cause_no_errors() {
    let plan = Plan { faults: FaultLevel::None, ..plan() };
    let reports = run_all(seeds(100), &plan);
    all_hold(&reports, &plan, "--tables --calm ");
    let first = reports.iter().find(|report| unanswered(report));
    assert!(first.is_none(), "{:?}", first.map(|report| (report.seed, &report.counts)));
}

#[test]
fn seed_determines_the_run_of_tables() {
    let (once, again) = (run_all(seeds(25), &plan()), run_all(seeds(25), &plan()));
    for (one, two) in once.iter().zip(&again) {
        assert_eq!(one.fingerprint, two.fingerprint, "seed {}", one.seed);
        assert_eq!(one.counts, two.counts, "seed {}", one.seed);
    }
}
