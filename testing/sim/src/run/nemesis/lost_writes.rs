//! A database that goes back in time or loses a record, sometimes while all servers restart.

use std::time::Duration;

use tenure_store::Key;

use super::super::plan::Drawn;
use super::super::state::{RunState, crash, rest, start_server};
use crate::deployment::Deployment;
use crate::engine::Scope;
use crate::store::{OldPrimary, SimStore};

/// The writes of this long can be lost in a failover.
const REPLICA_LAG_MAX: Duration = Duration::from_secs(5);
/// A second failover comes within this time, and so during the recovery from the first.
const SECOND_FAILOVER_MAX: Duration = Duration::from_millis(100);
/// How long an old primary may go on serving: ten seconds on the slowest clock would be too long.
const OLD_PRIMARY_MAX: Duration = Duration::from_millis(9_800);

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
                fail_over(&deployment, &store, &drawn);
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
                let dies = |_: &usize| {
                    !drawn.faults.reports_losses || world.with_rng(|rng| rng.chance(600))
                };
                for number in
                    (0..drawn.shared_servers()).filter(dies).filter(|it| crash(&deployment, *it))
                {
                    start_server(&deployment, &store, &factory, number, Scope::All);
                    deployment.server(number).lock().is_restarting = false;
                }
            }
        }
    });
}

/// Where losses are reported, the replica may also be empty, or be that of one shard.
fn fail_over(deployment: &Deployment, store: &SimStore, drawn: &Drawn) {
    let world = &deployment.world;
    world.count("failovers");
    let lag = world.with_rng(|rng| rng.span(Duration::ZERO, REPLICA_LAG_MAX));
    match if drawn.faults.reports_losses { world.with_rng(|rng| rng.below(6)) } else { u64::MAX } {
        0 => {
            world.count("failovers to an empty database");
            store.fail_over(Duration::from_micros(world.now()));
        }
        shard @ (1 | 2) => {
            world.count("failovers of one shard");
            let hash = |key: &Key| key.as_str().bytes().map(u64::from).sum::<u64>();
            store.fail_over_shard(lag, |key| hash(key) % 2 == shard % 2);
        }
        _ => store.fail_over(lag),
    }
}

/// The only fault of a run whose servers all stay up. One of them may miss the last writes, and a second failover may follow.
pub(super) async fn fail_over_once(
    deployment: &Deployment,
    store: &SimStore,
    drawn: &Drawn,
    stall: Duration,
) {
    let world = &deployment.world;
    if world.with_rng(|rng| rng.chance(500)) {
        world.count("failovers beside a stalled server");
        let server = world.with_rng(|rng| rng.below(drawn.shared_servers() as u64)) as usize;
        deployment.server(server).lock().node.pause(stall);
    }
    let before = world.with_rng(|rng| rng.span(Duration::ZERO, stall));
    world.sleep(before).await;
    for _ in 0..world.with_rng(|rng| rng.between(1, 2)) {
        fail_over(deployment, store, drawn);
        world.log(|| "the database has lost writes".to_owned());
        deployment.checker.writes_lost(&store.versions());
        world.sleep(world.with_rng(|rng| rng.span(Duration::ZERO, SECOND_FAILOVER_MAX))).await;
    }
    world.sleep(stall - before).await;
}

/// The old primary goes on serving some servers. In half of the cases, servers then change between the two primaries.
pub(super) async fn fail_over_beside_old_primary(
    deployment: &Deployment,
    store: &SimStore,
    drawn: &Drawn,
) {
    let (world, old_primary) = (&deployment.world, OldPrimary::new(store));
    fail_over(deployment, store, drawn);
    world.count("failovers beside an old primary");
    deployment.checker.writes_lost(&store.versions());
    let span =
        world.with_rng(|rng| rng.span(Duration::ZERO, OLD_PRIMARY_MAX * 2)).min(OLD_PRIMARY_MAX);
    let turns = world.with_rng(|rng| *rng.pick(&[1, 1, 2, 4]));
    for _ in 0..turns {
        world.log(|| "some servers reach the old primary".to_owned());
        old_primary.serve(500);
        world.sleep(span / turns).await;
    }
    world.log(|| "the old primary has stopped".to_owned());
    old_primary.serve(0);
}

async fn compare_regularly(deployment: Deployment) {
    while deployment.checker.violation().is_none() {
        deployment.world.sleep(COMPARISON_INTERVAL).await;
        deployment.checker.compare_with_storage();
    }
}
