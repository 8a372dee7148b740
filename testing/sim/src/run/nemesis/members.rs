//! An operator changes a cluster that is in use: it transfers leadership, and replaces nodes that lost their disks.

use std::time::Duration;

use tenure_log::{ClusterChange, Log};

use super::{Drawn, RunState, rest, start_server};
use crate::deployment::Deployment;
use crate::engine::Scope;

/// Between two attempts of one change.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Changes the cluster repeatedly.
pub(super) fn change(state: &RunState, drawn: Drawn, longest: Duration) {
    let (world, deployment, store) =
        (state.world.clone(), state.deployment.clone(), state.store.clone());
    let (factory, faults_enabled) = (state.factory.clone(), state.faults_enabled.clone());
    let is_healed = state.is_healed.clone();
    state.world.spawn(async move {
        let cluster = factory.cluster().expect("there is one to be changed");
        // A cluster can only be changed after it has started and grown.
        while (0..deployment.servers())
            .any(|place| deployment.server(place).lock().engine.is_none())
            || *is_healed.lock() == Some(false)
        {
            world.sleep(RETRY_DELAY).await;
        }
        loop {
            rest(&world, &drawn, longest).await;
            if !*faults_enabled.lock() {
                return;
            }
            if world.with_rng(|rng| rng.chance(600)) {
                world.count("leadership transfers");
                // If it fails, the leader stays.
                let _ = ask(&deployment, ClusterChange::TransferLeadership { to: None }).await;
                continue;
            }
            let servers = deployment.servers() as u64;
            let place = usize::try_from(world.with_rng(|rng| rng.below(servers))).expect("a few");
            let node = deployment.server(place).lock().node.clone();
            let gone = cluster.number(node.id());
            if !super::crash(&deployment, place) {
                continue;
            }
            world.count("nodes replaced");
            retry(&deployment, ClusterChange::Remove { id: gone }).await;
            let id = cluster.replace(node.id());
            start_server(&deployment, &store, &factory, place, Scope::All);
            deployment.server(place).lock().is_restarting = false;
            retry(&deployment, ClusterChange::Add { id, peer: id.to_string() }).await;
        }
    });
}

/// Repeats a change until it has been made.
pub(super) async fn retry(deployment: &Deployment, change: ClusterChange) {
    while !ask(deployment, change.clone()).await {
        deployment.world.sleep(RETRY_DELAY).await;
    }
}

/// Requests a change from a random node. Returns whether it is in effect.
pub(super) async fn ask(deployment: &Deployment, change: ClusterChange) -> bool {
    let servers = deployment.servers() as u64;
    let place =
        usize::try_from(deployment.world.with_rng(|rng| rng.below(servers))).expect("a few");
    let (node, engine) = {
        let server = deployment.server(place).lock();
        (server.node.clone(), server.engine.clone())
    };
    let Some(log) = engine.and_then(|it| it.downcast_ref::<Log>().cloned()) else { return false };
    let (sender, receiver) = tokio::sync::oneshot::channel();
    node.spawn(Box::pin(async move {
        // The caller may have stopped waiting.
        let _ = sender.send(make(&log, change).await);
    }));
    receiver.await.unwrap_or(false)
}

async fn make(log: &Log, change: ClusterChange) -> bool {
    let made = log.change_cluster(change.clone()).await;
    let Some(report) = log.cluster().await else { return false };
    let is_member = |id| report.members.iter().any(|member| member.id == id);
    match change {
        ClusterChange::Remove { id } => made.is_ok() || !is_member(id),
        ClusterChange::Add { .. } | ClusterChange::TransferLeadership { .. } => made.is_ok(),
    }
}
