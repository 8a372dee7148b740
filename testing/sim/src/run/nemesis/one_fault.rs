//! One passing fault at a time, on any link or server. Holders with default settings must outlast each of them.

use std::time::Duration;

use super::{RunState, crash, lost_writes, start_server};
use crate::deployment::Deployment;
use crate::engine::{EngineFactory, Scope};
use crate::rng::Rng;
use crate::store::SimStore;
use crate::wire::{Extent, WireState, Wires};

/// The shortest and the longest time between two faults. Each holder has renewed its lock meanwhile.
const CALM: (Duration, Duration) = (Duration::from_secs(12), Duration::from_secs(17));
const STALL_MAX: Duration = Duration::from_secs(4);
/// The part of [`STALL_MAX`] that a restarted server needs until it serves.
const START_TIME: Duration = Duration::from_secs(1);

/// What is added to the round trip between the nodes of a cluster.
const ROUND_TRIPS_MILLIS: [u64; 4] = [0, 0, 70, 140];

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// On the link of the clients to the servers.
    Clients(LinkFault),
    /// On the links between the nodes of a cluster, or to the database.
    Storage(LinkFault),
    ServerStall,
    Restart,
}

#[derive(Clone, Copy, Debug)]
enum LinkFault {
    Connections(Extent, WireState),
    Stall,
}

const LINK_FAULTS: [LinkFault; 5] = [
    LinkFault::Connections(Extent::One, WireState::Silent),
    LinkFault::Connections(Extent::All, WireState::Silent),
    LinkFault::Connections(Extent::One, WireState::Closed),
    LinkFault::Connections(Extent::All, WireState::Closed),
    LinkFault::Stall,
];

impl Fault {
    fn draw(rng: &mut Rng) -> Self {
        let on_link = *rng.pick(&LINK_FAULTS);
        let (storage, clients) = (Fault::Storage(on_link), Fault::Clients(on_link));
        *rng.pick(&[
            storage,
            storage,
            storage,
            clients,
            clients,
            Fault::ServerStall,
            Fault::Restart,
        ])
    }
}

pub(super) fn repeat(state: &RunState) {
    let world = state.world.clone();
    let deployment = state.deployment.clone();
    let store = state.store.clone();
    let factory = state.factory.clone();
    let (faults_enabled, drawn) = (state.faults_enabled.clone(), state.drawn.clone());
    if let Some(cluster) = factory.cluster() {
        let round_trip =
            Duration::from_millis(world.with_rng(|rng| *rng.pick(&ROUND_TRIPS_MILLIS)));
        world.log(|| format!("round trip between the nodes: {round_trip:?}"));
        cluster.network().set_round_trip(round_trip);
    }
    state.world.spawn(async move {
        loop {
            world.sleep(world.with_rng(|rng| rng.span(CALM.0, CALM.1))).await;
            if !*faults_enabled.lock() {
                return;
            }
            let fault = world.with_rng(Fault::draw);
            let span = world.with_rng(|rng| rng.span(Duration::ZERO, STALL_MAX * 2).min(STALL_MAX));
            let server = deployment.last_used();
            world.log(|| format!("fault: {fault:?}, span {span:?}, server {server}"));
            match fault {
                _ if drawn.has_old_primary => {
                    lost_writes::fail_over_beside_old_primary(&deployment, &store, &drawn).await;
                }
                _ if drawn.faults.reports_losses => {
                    lost_writes::fail_over_once(&deployment, &store, &drawn, span / 2).await;
                }
                Fault::Clients(fault) => {
                    world.count("faults between clients and servers");
                    fail_link(&deployment, &deployment.client_wires, fault, span).await;
                }
                Fault::Storage(fault) => {
                    world.count("faults between servers and storage");
                    fail_storage(&deployment, &store, &*factory, fault, span).await;
                }
                Fault::ServerStall => {
                    world.count("pauses");
                    deployment.server(server).lock().node.pause(span);
                    world.sleep(span).await;
                }
                Fault::Restart if server < deployment.shared_servers() => {
                    world.count("server crashes");
                    crash(&deployment, server);
                    world.sleep(span.saturating_sub(START_TIME)).await;
                    start_server(&deployment, &store, &factory, server, Scope::All);
                    deployment.server(server).lock().is_restarting = false;
                }
                // It is a program, whose locks would end with it.
                Fault::Restart => {}
            }
            deployment.checker.fault_ended();
        }
    });
}

async fn fail_link(deployment: &Deployment, link: &Wires, fault: LinkFault, span: Duration) {
    match fault {
        LinkFault::Connections(extent, state) => link.fail(extent, state),
        LinkFault::Stall => {
            link.stall(span);
            deployment.world.sleep(span).await;
        }
    }
}

async fn fail_storage(
    deployment: &Deployment,
    store: &SimStore,
    factory: &dyn EngineFactory,
    fault: LinkFault,
    span: Duration,
) {
    let Some(network) = factory.cluster().map(|cluster| cluster.network()) else {
        return fail_link(deployment, store.wires(), fault, span).await;
    };
    match fault {
        LinkFault::Connections(extent, state) => network.fail(extent, state),
        LinkFault::Stall => {
            network.darken(true);
            deployment.world.sleep(span).await;
            network.darken(false);
        }
    }
}
