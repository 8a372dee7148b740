//! The checks can fail: they find each bug that can be injected into the database engine.

use tenure_sim::engine::{InjectedBug, LOCK_BUGS, REDIS_KEY_BUGS, RESOURCE_BUGS, TABLE_BUGS};
use tenure_sim::store::DriverBug;
use tenure_sim::{FaultLevel, Plan};

use crate::runs::is_found;
use crate::{nested_locks, redis_keys, resources, tables};

/// Seeds within which each bug must be found.
const SEEDS_MAX: u64 = 260;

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
        Plan { stale_reads, ..tables::plan() }
    });
}

#[test]
fn injected_bugs_in_resources_are_found() {
    all_are_found(&RESOURCE_BUGS, |_| resources::plan());
}

#[test]
fn injected_bugs_in_nested_locks_are_found() {
    // The cached record of a cycle is rarely outdated at the moment of a request.
    let plan =
        Plan { database_bug: Some(InjectedBug::TrustsOldCycles), ..nested_locks::plan(None) };
    assert!(is_found(2000, &plan, "but there is none"));
}

#[test]
fn injected_bugs_in_redis_keys_are_found() {
    all_are_found(&REDIS_KEY_BUGS, |_| redis_keys::plan(None));
}

#[test]
fn injected_bugs_in_the_driver_are_found() {
    for (bug, violation) in [
        (DriverBug::ReadsUnsynced, "which was never committed"),
        // A server has seen a keep-alive that was lost, and takes the next one for the same.
        (DriverBug::WatchesUnsynced, "before the promised time"),
    ] {
        let plan = Plan { unsynced_commits: true, driver_bug: Some(bug), ..Plan::default() };
        assert!(is_found(SEEDS_MAX, &plan, violation), "{bug:?}");
    }
}

#[track_caller]
fn all_are_found(bugs: &[InjectedBug], plan: impl Fn(InjectedBug) -> Plan) {
    let is_missed = |bug: &&InjectedBug| {
        !is_found(SEEDS_MAX, &Plan { database_bug: Some(**bug), ..plan(**bug) }, "")
    };
    let missed: Vec<_> = bugs.iter().filter(is_missed).collect();
    assert!(missed.is_empty(), "not found in {SEEDS_MAX} seeds: {missed:?}");
}
