//! Runs locks on the database engine with many seeds.

use tenure_sim::client::LibraryBug;
use tenure_sim::{FaultLevel, Plan};

use crate::runs::{all_are_answered, all_hold, all_repeat, is_found};

#[test]
fn locks_survive_faults() {
    all_hold(1_500, &Plan::default()).often_have(&["grants", "server crashes", "waits"]).have(&[
        "answers lost",
        "cancels",
        "client crashes",
        "conflicts",
        "connections through the load balancer",
        "grants lost",
        "grants broken",
        "grants ended with sessions",
        "grants forgotten",
        "grants shortened",
        "grants expired",
        "hand-overs",
        "late writes",
        "records with pages",
        "left the queue",
        "outages",
        "pauses",
        "requests of a second caller",
        "sessions lost",
        "answered unavailable",
        "answered unknown",
        "silences",
        "upgrades",
        "upgrades by another program",
        "watches cut off",
    ]);
}

#[test]
fn locks_survive_faults_of_batches() {
    let plan = Plan { crowded: true, ..Plan::default() };
    all_hold(150, &plan).have(&["batches of reads", "batches of writes", "batches unknown"]);
    all_repeat(10, &plan);
}

#[test]
fn locks_survive_stale_reads() {
    all_hold(300, &Plan { stale_reads: true, ..Plan::default() });
}

#[test]
fn locks_survive_crashes_that_take_visible_commits_back() {
    let plan = Plan { unsynced_commits: true, ..Plan::default() };
    all_hold(300, &plan).often_have(&["commits taken back", "database crashes"]);
}

#[test]
fn tokens_rise_although_the_database_loses_writes() {
    all_hold(100, &Plan { lost_writes: true, ..Plan::default() });
}

#[test]
fn clients_and_storage_agree_again_after_lost_writes() {
    all_hold(600, &only_lost_writes()).often_have(&["failovers", "records deleted"]).have(&[
        "lost grants reported",
        "lost releases reported",
        "lost sessions reported",
        "lost waiters reported",
        "restarts after lost writes",
    ]);
}

#[test]
fn client_that_never_compares_is_found() {
    let plan = Plan { library_bug: Some(LibraryBug::NeverCompares), ..only_lost_writes() };
    for disagreement in ["which is not stored", "no client uses", "waits in no queue"] {
        assert!(is_found(300, &plan, disagreement), "{disagreement}");
    }
}

fn only_lost_writes() -> Plan {
    Plan { lost_writes: true, faults: FaultLevel::None, ..Plan::default() }
}

#[test]
fn locks_without_faults_cause_no_errors() {
    all_are_answered(
        &all_hold(150, &Plan { faults: FaultLevel::None, ..Plan::default() }).of_fixed_seeds(),
    );
}

#[test]
fn seed_determines_the_run() {
    all_repeat(25, &Plan::default());
}

#[test]
fn clocks_beyond_the_safety_margin_are_found() {
    assert!(is_found(300, &Plan { clocks_apart: 100_000, ..Plan::default() }, ""));
}
