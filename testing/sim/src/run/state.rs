//! What a run, its faults and its final checks share.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::plan::Drawn;
use crate::check::Checker;
use crate::client::Client;
use crate::deployment::Deployment;
use crate::engine::{EngineFactory, Scope};
use crate::store::{Faults, SimStore};
use crate::world::World;

/// Everything of one run.
pub(super) struct RunState {
    pub(super) world: World,
    pub(super) checker: Checker,
    pub(super) store: SimStore,
    pub(super) deployment: Deployment,
    pub(super) factory: Arc<dyn EngineFactory>,
    pub(super) scopes: Vec<Scope>,
    pub(super) clients: Vec<Arc<Mutex<Client>>>,
    /// Whether there are faults now.
    pub(super) faults_enabled: Arc<Mutex<bool>>,
    /// Whether all nodes vote, after the last lost disk or the growth of the cluster. `None`: there was neither.
    pub(super) is_healed: Arc<Mutex<Option<bool>>>,
    pub(super) lasts: Duration,
    /// The run must not end before this true time, because until then no node can reach another one.
    pub(super) dark_until: Duration,
    pub(super) drawn: Drawn,
    pub(super) faults: Faults,
}

/// Starts an engine on a server's node, and repeats that until the database allows it.
pub(super) fn start_server(
    deployment: &Deployment,
    store: &SimStore,
    factory: &Arc<dyn EngineFactory>,
    number: usize,
    scope: Scope,
) {
    let node = deployment.server(number).lock().node.clone();
    let (deployment, store, factory) = (deployment.clone(), store.connect(), factory.clone());
    node.clone().spawn(Box::pin(async move {
        loop {
            if let Some(engine) = factory.open(node.clone(), store.clone(), scope).await {
                deployment.world.log(|| format!("server {number} is up"));
                deployment.server(number).lock().engine = Some(engine);
                return;
            }
            node.sleep(Duration::from_millis(500)).await;
        }
    }));
}

/// Crashes a server with everything on it, unless it is being restarted already.
pub(super) fn crash(deployment: &Deployment, number: usize) -> bool {
    let (engine, node) = {
        let mut server = deployment.server(number).lock();
        if std::mem::replace(&mut server.is_restarting, true) {
            return false;
        }
        (server.engine.take(), server.node.clone())
    };
    let next = node.crash();
    drop(engine);
    deployment.server(number).lock().node = next;
    true
}

/// Waits for a while; while all clients rest, up to a hundred times as long.
pub(super) async fn rest(world: &World, drawn: &Drawn, longest: Duration) {
    let resting = Duration::from_micros(world.now()) > Duration::from_secs(90)
        && drawn
            .long_rest
            .is_some_and(|until| Duration::from_micros(world.now()) + longest * 100 < until);
    let times = if resting { 100 } else { 1 };
    world.sleep(world.with_rng(|rng| rng.span(Duration::ZERO, longest * times))).await;
}
