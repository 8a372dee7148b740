//! The checks can fail: they find each bug that can be injected into the database engine.

use std::sync::Arc;

use tenure_sim::engine::{Databases, InjectedBug, LOCK_BUGS, RESOURCE_BUGS, TABLE_BUGS};
use tenure_sim::{FaultLevel, Plan};

use crate::resources;
use crate::seeds::run_all_by;

/// Seeds that are run at once to find a bug …
const SEEDS_AT_ONCE: u64 = 25;
/// … and how often that is repeated.
const ROUNDS_MAX: u64 = 10;

#[test]
fn injected_bugs_in_locks_are_found() {
    // This bug only delays expiry while other clients write all the time. With faults, an expiry may be late anyway.
    let faults = |bug| match bug {
        InjectedBug::CountsAnewWithEachRevision => FaultLevel::None,
        _ => FaultLevel::All,
    };
    all_are_found(&LOCK_BUGS, |bug| {
        let lost_writes = bug == InjectedBug::IgnoresFailovers;
        Plan { faults: faults(bug), lost_writes, ..Plan::default() }
    });
}

#[test]
fn injected_bugs_in_tables_are_found() {
    all_are_found(&TABLE_BUGS, |bug| {
        let stale_reads = bug == InjectedBug::TrustsOldReads;
        Plan { tables: true, stale_reads, ..Plan::default() }
    });
}

#[test]
fn injected_bugs_in_resources_are_found() {
    all_are_found(&RESOURCE_BUGS, |_| resources::plan());
}

#[track_caller]
fn all_are_found(bugs: &[InjectedBug], plan: impl Fn(InjectedBug) -> Plan) {
    let missed: Vec<_> = bugs.iter().filter(|bug| !is_found(**bug, &plan(**bug))).collect();
    assert!(missed.is_empty(), "not found in {} seeds: {missed:?}", SEEDS_AT_ONCE * ROUNDS_MAX);
}

fn is_found(bug: InjectedBug, plan: &Plan) -> bool {
    (0..ROUNDS_MAX).any(|round| {
        let seeds = round * SEEDS_AT_ONCE..(round + 1) * SEEDS_AT_ONCE;
        let reports = run_all_by(seeds, plan, || Arc::new(Databases { injected_bug: Some(bug) }));
        let first = reports.into_iter().find_map(|report| Some((report.seed, report.violation?)));
        first.inspect(|(seed, violation)| println!("{bug:?}: first {seed}: {violation}")).is_some()
    })
}
