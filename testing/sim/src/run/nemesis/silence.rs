//! Silent servers: no packet arrives or leaves, so no connection is refused or closed. What was sent arrives afterwards.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Drawn, RunState, rest};
use crate::deployment::Deployment;
use crate::engine::EngineFactory;
use crate::world::Sleep;

/// The longest silence in a run with all faults.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// Silences one server after the other.
pub(super) fn repeat(state: &RunState, drawn: Drawn, longest: Duration) {
    let (world, deployment) = (state.world.clone(), state.deployment.clone());
    let (factory, faults_enabled) = (state.factory.clone(), state.faults_enabled.clone());
    let servers = drawn.shared_servers() as u64;
    state.world.spawn(async move {
        loop {
            rest(&world, &drawn, longest).await;
            if !*faults_enabled.lock() {
                return;
            }
            let server = usize::try_from(world.with_rng(|rng| rng.below(servers))).expect("a few");
            let lasting = world.sleep(world.with_rng(|rng| rng.span(Duration::ZERO, SILENCE_MAX)));
            during(&deployment, &*factory, BTreeSet::from([server]), lasting).await;
        }
    });
}

/// Silences these servers until `lasting` ends. They still reach a database.
pub(super) async fn during(
    deployment: &Deployment,
    factory: &dyn EngineFactory,
    servers: BTreeSet<usize>,
    lasting: Sleep,
) {
    deployment.world.count("silences");
    set(deployment, factory, servers);
    lasting.await;
    set(deployment, factory, BTreeSet::new());
}

/// From now on exactly these servers are silent.
pub(in crate::run) fn set(
    deployment: &Deployment,
    factory: &dyn EngineFactory,
    servers: BTreeSet<usize>,
) {
    if let Some(cluster) = factory.cluster() {
        let id = |server: &usize| cluster.number(deployment.server(*server).lock().node.id());
        cluster.network().silence(servers.iter().map(id).collect());
    }
    deployment.silence(servers);
}
