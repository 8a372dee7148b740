//! Faults that leave a majority of the servers serving, and reachable for all clients. One follows the other, and each
//! can outlast a TTL.

use std::collections::BTreeSet;
use std::time::Duration;

use super::partitions::Links;
use super::{RunState, crash, silence, start_server};
use crate::engine::Scope;
use crate::rng::Rng;

/// The shortest and the longest time for which all servers are ready between two faults.
const CALM: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(8));
/// The longest fault.
const FAULT_MAX: Duration = Duration::from_secs(30);
/// Between two checks whether all servers are ready.
const READY_POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// No packet arrives or leaves.
    Silence,
    /// The process ends, and its connections are closed.
    Crash,
    /// Clients reach the nodes, but the other nodes do not.
    CutOff,
}

/// Lets a minority of the servers fail repeatedly.
pub(super) fn fail(state: &RunState) {
    let (world, deployment, store) =
        (state.world.clone(), state.deployment.clone(), state.store.clone());
    let (factory, faults_enabled) = (state.factory.clone(), state.faults_enabled.clone());
    let servers = deployment.servers();
    let faults: &[Fault] = match factory.cluster() {
        Some(_) => &[Fault::Silence, Fault::Silence, Fault::Crash, Fault::CutOff],
        None => &[Fault::Silence, Fault::Silence, Fault::Crash],
    };
    state.world.spawn(async move {
        loop {
            while !(0..servers).all(|server| deployment.is_ready(server)) {
                world.sleep(READY_POLL_INTERVAL).await;
            }
            world.sleep(world.with_rng(|rng| rng.span(CALM.0, CALM.1))).await;
            if !*faults_enabled.lock() {
                return;
            }
            let used = deployment.last_used();
            let (fault, failing) =
                world.with_rng(|rng| (*rng.pick(faults), draw(rng, servers, used)));
            world.log(|| format!("{fault:?} of the servers {failing:?}"));
            let lasting = world.sleep(world.with_rng(|rng| rng.span(Duration::ZERO, FAULT_MAX)));
            match fault {
                Fault::Silence => silence::during(&deployment, &*factory, failing, lasting).await,
                Fault::Crash => {
                    world.count("server crashes");
                    for server in &failing {
                        crash(&deployment, *server);
                    }
                    lasting.await;
                    for server in failing {
                        start_server(&deployment, &store, &factory, server, Scope::All);
                        deployment.server(server).lock().is_restarting = false;
                    }
                }
                Fault::CutOff => {
                    world.count("nodes cut off");
                    let network = factory.cluster().expect("it was drawn for one").network();
                    network.cut(links_to_majority(&failing, servers));
                    lasting.await;
                    network.cut(Links::new());
                }
            }
        }
    });
}

/// The largest minority, of servers that follow each other in the URL: a client that leaves one meets the next. Usually
/// the first of them is `used`.
fn draw(rng: &mut Rng, servers: usize, used: usize) -> BTreeSet<usize> {
    let any = usize::try_from(rng.below(servers as u64)).expect("a few");
    let first = if rng.chance(800) { used } else { any };
    (first..first + (servers - 1) / 2).map(|server| server % servers).collect()
}

fn links_to_majority(minority: &BTreeSet<usize>, servers: usize) -> Links {
    let pairs = (0..servers).flat_map(|from| (0..servers).map(move |to| (from, to)));
    let across = pairs.filter(|(from, to)| minority.contains(from) != minority.contains(to));
    across.map(|(from, to)| (from as u64 + 1, to as u64 + 1)).collect()
}
