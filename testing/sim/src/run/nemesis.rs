//! The nemesis: tasks of the world that cause crashes and outages, and act as operators.

mod growth;
mod lost_disks;
mod lost_writes;
mod members;
mod minority;
mod one_fault;
mod operator;
mod partitions;
pub(super) mod silence;
mod upgrade;

use std::time::Duration;

use super::plan::{Drawn, FaultLevel};
use super::state::{RunState, crash, rest, start_server};
use crate::engine::Scope;

/// The longest that a server is down.
const DOWN_MAX: Duration = Duration::from_secs(8);
/// The longest outage of the database.
const OUTAGE_MAX: Duration = Duration::from_secs(15);
/// The longest that the disk of the database hangs before a crash.
const HANG_MAX: Duration = Duration::from_secs(4);

/// Starts everything that was drawn for this run.
pub(super) fn start(state: &RunState, drawn: &Drawn) {
    match drawn.level {
        FaultLevel::Minority => minority::fail(state),
        FaultLevel::OneFault => one_fault::repeat(state),
        FaultLevel::None | FaultLevel::All => {}
    }
    if let Some(longest) = drawn.silences {
        silence::repeat(state, drawn.clone(), longest);
    }
    if let Some(longest) = drawn.crashes {
        crash_servers(state, drawn.clone(), longest);
    }
    if let Some(longest) = drawn.client_crashes {
        crash_clients(state, drawn.clone(), longest);
    }
    match (drawn.outages, state.factory.cluster()) {
        (Some(longest), Some(cluster)) => {
            partitions::cut(state, drawn.clone(), longest, cluster.network());
        }
        (Some(longest), None) => cut_off(state, drawn.clone(), longest),
        (None, _) => {}
    }
    if let (Some(at), Some(cluster)) = (drawn.blackout, state.factory.cluster()) {
        partitions::black_out(state, at, cluster.network());
    }
    if let Some(longest) = drawn.lost_writes {
        lost_writes::repeat(state, drawn.clone(), longest);
    }
    if let Some(longest) = drawn.database_crashes {
        crash_database(state, drawn.clone(), longest);
    }
    if let Some(at) = drawn.upgrade {
        upgrade::begin_at(state, at);
    }
    if let Some(founder) = drawn.founder {
        growth::grow(state, founder);
    }
    if let Some(longest) = drawn.changes {
        members::change(state, drawn.clone(), longest);
    }
    if let Some(longest) = drawn.lost_disks {
        lost_disks::repeat(state, drawn.clone(), longest);
    }
    if let Some(longest) = drawn.operators {
        operator::interfere(state, drawn.clone(), longest);
    }
}

fn crash_servers(state: &RunState, drawn: Drawn, longest: Duration) {
    let (world, deployment, store) =
        (state.world.clone(), state.deployment.clone(), state.store.clone());
    let (factory, faults_enabled) = (state.factory.clone(), state.faults_enabled.clone());
    let servers = drawn.shared_servers() as u64;
    state.world.spawn(async move {
        loop {
            rest(&world, &drawn, longest).await;
            if !*faults_enabled.lock() {
                return;
            }
            let number = usize::try_from(world.with_rng(|rng| rng.below(servers))).expect("a few");
            if !crash(&deployment, number) {
                continue;
            }
            world.count("server crashes");
            rest(&world, &drawn, DOWN_MAX).await;
            start_server(&deployment, &store, &factory, number, Scope::All);
            deployment.server(number).lock().is_restarting = false;
        }
    });
}

/// Crashes clients on their own nodes, and programs together with their engine.
fn crash_clients(state: &RunState, drawn: Drawn, longest: Duration) {
    let (world, deployment, store) =
        (state.world.clone(), state.deployment.clone(), state.store.clone());
    let (factory, faults_enabled) = (state.factory.clone(), state.faults_enabled.clone());
    let clients = state.clients.clone();
    state.world.spawn(async move {
        loop {
            rest(&world, &drawn, longest).await;
            if !*faults_enabled.lock() {
                return;
            }
            let client = world.with_rng(|rng| rng.pick(&clients).clone());
            world.count("client crashes");
            let before = client.lock().clone();
            deployment.checker.client_died(before.number);
            let engine =
                before.home().and_then(|home| deployment.server(home).lock().engine.take());
            let next = before.node.crash();
            drop(engine);
            client.lock().node = next.clone();
            rest(&world, &drawn, DOWN_MAX).await;
            if let Some(home) = before.home() {
                deployment.server(home).lock().node = next.clone();
                start_server(&deployment, &store, &factory, home, Scope::Own);
            }
            let again = client.lock().clone();
            again.start();
        }
    });
}

/// The disk hangs, and then the database crashes. It is back at once, so that servers act on what they remember.
fn crash_database(state: &RunState, drawn: Drawn, longest: Duration) {
    let world = state.world.clone();
    let store = state.store.clone();
    let faults_enabled = state.faults_enabled.clone();
    state.world.spawn(async move {
        loop {
            rest(&world, &drawn, longest).await;
            if !*faults_enabled.lock() {
                return;
            }
            let hang = world.with_rng(|rng| rng.span(Duration::ZERO, HANG_MAX));
            let crashes_at = world.now() + u64::try_from(hang.as_micros()).expect("short");
            store.hang_until(crashes_at + 1);
            world.sleep_until(crashes_at).await;
            world.count("database crashes");
            store.crash();
        }
    });
}

fn cut_off(state: &RunState, drawn: Drawn, longest: Duration) {
    let (world, store) = (state.world.clone(), state.store.clone());
    let faults_enabled = state.faults_enabled.clone();
    state.world.spawn(async move {
        loop {
            rest(&world, &drawn, longest).await;
            if !*faults_enabled.lock() {
                return;
            }
            world.count("outages");
            let span = world.with_rng(|rng| rng.span(Duration::ZERO, OUTAGE_MAX));
            let micros = u64::try_from(span.as_micros()).expect("short");
            store.fail_until(world.now() + micros);
            world.sleep(span).await;
        }
    });
}
