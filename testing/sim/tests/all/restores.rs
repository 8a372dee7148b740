//! The database loses writes, and the servers restore them.

use tenure_sim::client::WorkloadKind;
use tenure_sim::engine::InjectedBug;
use tenure_sim::store::DriverBug;
use tenure_sim::{FaultLevel, Plan};

use crate::runs::{all_hold, all_repeat, is_found};

const FAILOVERS: [&str; 2] = ["failovers to an empty database", "failovers of one shard"];

fn with_any_fault() -> Plan {
    Plan { restores: true, ..Plan::default() }
}

fn with_all_servers_up() -> Plan {
    Plan { faults: FaultLevel::OneFault, ..with_any_fault() }
}

#[test]
fn no_lock_has_two_holders_whatever_else_fails() {
    let runs = all_hold(600, &with_any_fault()).often_have(&["failovers"]).have(&FAILOVERS);
    runs.have(&["restarts after lost writes", "records with pages"]);
    all_repeat(10, &with_any_fault());
}

#[test]
fn no_holder_stops_while_all_servers_stay_up() {
    let runs = all_hold(300, &with_all_servers_up()).have(&FAILOVERS);
    runs.often_have(&["failovers beside a stalled server"]);
}

#[test]
fn no_lock_has_two_holders_beside_an_old_primary() {
    let plan = Plan { old_primary: true, ..with_all_servers_up() };
    all_hold(300, &plan).often_have(&["failovers beside an old primary", "former primaries met"]);
}

#[test]
fn no_job_runs_twice_while_all_servers_stay_up() {
    let plan = Plan { workload: WorkloadKind::Jobs, ..with_all_servers_up() };
    all_hold(200, &plan).often_have(&["failovers"]);
}

#[test]
fn injected_bugs_in_each_step_are_found() {
    let with_bug = |bug, plan| Plan { database_bug: Some(bug), ..plan };
    let hides_losses = Plan { driver_bug: Some(DriverBug::HidesLosses), ..with_any_fault() };
    for (plan, violation) in [
        (hides_losses, "believe that they hold"),
        (with_bug(InjectedBug::RestoresNothing, with_any_fault()), "believe that they hold"),
        (with_bug(InjectedBug::EndsThePauseAlone, with_any_fault()), "believe that they hold"),
        (with_bug(InjectedBug::GrantsDuringThePause, with_any_fault()), "believe that they hold"),
        (with_bug(InjectedBug::TrustsAbsence, with_all_servers_up()), "a majority serves"),
    ] {
        assert!(is_found(600, &plan, violation), "{plan:?}");
    }
}
