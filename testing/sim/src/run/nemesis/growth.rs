//! An operator makes a cluster of a single node that is in use.

use std::time::Duration;

use tenure_log::ClusterChange;

use super::members::retry;
use super::operator::recall;
use super::{RunState, crash, start_server};
use crate::client::lock;
use crate::deployment::Deployment;
use crate::engine::{Founder, Scope};

/// The longest time for which the first node is alone.
const ALONE_MAX: Duration = Duration::from_secs(15);
/// Entries that it writes meanwhile: more than the 300 of one message, so that a new node has only old member lists after
/// its first message.
const ENTRIES_ALONE: usize = 310;
/// Between two attempts.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Adds the other nodes. The cluster counts as healed when all of them vote.
pub(super) fn grow(state: &RunState, founder: Founder) {
    let (world, deployment, store) =
        (state.world.clone(), state.deployment.clone(), state.store.clone());
    let (factory, is_healed) = (state.factory.clone(), state.is_healed.clone());
    *is_healed.lock() = Some(false);
    state.world.spawn(async move {
        let cluster = factory.cluster().expect("there is one to grow");
        fill_log(&deployment).await;
        world.sleep(world.with_rng(|rng| rng.span(Duration::ZERO, ALONE_MAX))).await;
        for server in 1..deployment.servers() {
            if world.with_rng(|rng| rng.chance(300)) {
                cluster.cut_off_replay(deployment.server(server).lock().node.id());
            }
        }
        if founder == Founder::SingleNode {
            while !crash(&deployment, 0) {
                world.sleep(RETRY_DELAY).await;
            }
            cluster.give_founder_its_peers();
            start_server(&deployment, &store, &factory, 0, Scope::All);
            deployment.server(0).lock().is_restarting = false;
            while (0..deployment.servers()).any(|server| deployment.backend(server).is_none()) {
                world.sleep(RETRY_DELAY).await;
            }
        }
        // After an invitation, this only waits until each node votes.
        for id in 2..=deployment.servers() as u64 {
            retry(&deployment, ClusterChange::Add { id, peer: id.to_string() }).await;
        }
        world.count(match founder {
            Founder::SingleNode => "clusters grown by invitation",
            Founder::ClusterOfOne => "clusters grown by additions",
        });
        *is_healed.lock() = Some(true);
    });
}

/// Lets the first node write entries that change nothing.
async fn fill_log(deployment: &Deployment) {
    let mut written = 0;
    while written < ENTRIES_ALONE {
        let node = deployment.server(0).lock().node.clone();
        match deployment.ask(&node, 0, RETRY_DELAY, recall(lock("unused"))).await {
            Ok(_) => written += 1,
            Err(_) => deployment.world.sleep(RETRY_DELAY).await,
        }
    }
}
