//! A database that goes back in time or loses a record, sometimes while all servers restart.

use std::time::Duration;

use super::super::plan::Drawn;
use super::super::state::{RunState, crash, rest, start_server};
use crate::deployment::Deployment;
use crate::engine::Scope;

/// The writes of this long can be lost in a failover.
const REPLICA_LAG_MAX: Duration = Duration::from_secs(5);
/// How often the checker compares the clients with the storage.
const COMPARISON_INTERVAL: Duration = Duration::from_millis(100);

/// Loses writes again and again, `longest` apart at most.
pub(super) fn repeat(state: &RunState, drawn: Drawn, longest: Duration) {
    let world = state.world.clone();
    let deployment = state.deployment.clone();
    let store = state.store.clone();
    let factory = state.factory.clone();
    let faults_enabled = state.faults_enabled.clone();
    state.world.spawn(compare_regularly(deployment.clone()));
    state.world.spawn(async move {
        loop {
            rest(&world, &drawn, longest).await;
            if !*faults_enabled.lock() {
                return;
            }
            if !drawn.deletes_records || world.with_rng(|rng| rng.chance(500)) {
                world.count("failovers");
                store.fail_over(world.with_rng(|rng| rng.span(Duration::ZERO, REPLICA_LAG_MAX)));
            } else {
                let mut keys = store.versions();
                keys.retain(|(key, _)| key.starts_with("locks/") || key.starts_with("sessions/"));
                if keys.is_empty() {
                    continue;
                }
                world.count("records deleted");
                store.lose(&world.with_rng(|rng| rng.pick(&keys).0.clone()));
            }
            world.log(|| "the database has lost writes".to_owned());
            let versions = store.versions();
            deployment.checker.writes_lost(&versions);
            if world.with_rng(|rng| rng.chance(300)) {
                world.count("restarts after lost writes");
                for number in (0..drawn.shared_servers()).filter(|it| crash(&deployment, *it)) {
                    start_server(&deployment, &store, &factory, number, Scope::All);
                    deployment.server(number).lock().is_restarting = false;
                }
            }
        }
    });
}

async fn compare_regularly(deployment: Deployment) {
    while deployment.checker.violation().is_none() {
        deployment.world.sleep(COMPARISON_INTERVAL).await;
        deployment.checker.compare_with_storage();
    }
}
