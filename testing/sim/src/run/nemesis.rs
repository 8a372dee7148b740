//! The nemesis: tasks of the world that cause crashes and outages, and act as operators.

mod growth;
mod lost_disks;
mod members;
mod minority;
mod partitions;
pub(super) mod silence;
mod upgrade;

use std::time::Duration;

use tenure_core::{
    Break, Command, EndSession, EndedBy, LockName, NameScope, Reason, RecallHolders, SessionId,
};

use super::plan::{Drawn, FaultLevel};
use super::{RunState, start_server};
use crate::client::{LOCKS, POOL, lock};
use crate::deployment::{Deployment, caller};
use crate::engine::Scope;
use crate::world::{Clock, World};

/// The longest that a server is down.
const DOWN_MAX: Duration = Duration::from_secs(8);
/// The writes of this long can be lost in a failover.
const REPLICA_LAG_MAX: Duration = Duration::from_secs(5);
/// The longest outage of the database.
const OUTAGE_MAX: Duration = Duration::from_secs(15);

/// Starts everything that was drawn for this run.
pub(super) fn start(state: &RunState, drawn: &Drawn) {
    if drawn.level == FaultLevel::Minority {
        minority::fail(state);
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
    if let Some(longest) = drawn.failovers {
        lose_writes(state, drawn.clone(), longest);
    }
    if let Some((_, at)) = drawn.upgrade {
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
        interfere(state, drawn.clone(), longest);
    }
}

/// Waits for a while; while all clients rest, up to a hundred times as long.
async fn rest(world: &World, drawn: &Drawn, longest: Duration) {
    let resting = Duration::from_micros(world.now()) > Duration::from_secs(90)
        && drawn
            .long_rest
            .is_some_and(|until| Duration::from_micros(world.now()) + longest * 100 < until);
    let times = if resting { 100 } else { 1 };
    world.sleep(world.with_rng(|rng| rng.span(Duration::ZERO, longest * times))).await;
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

/// Crashes a server with everything on it, unless it is being restarted already.
fn crash(deployment: &Deployment, number: usize) -> bool {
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

fn lose_writes(state: &RunState, drawn: Drawn, longest: Duration) {
    let (world, store) = (state.world.clone(), state.store.clone());
    let faults_enabled = state.faults_enabled.clone();
    state.world.spawn(async move {
        loop {
            rest(&world, &drawn, longest).await;
            if !*faults_enabled.lock() {
                return;
            }
            world.count("failovers");
            store.fail_over(world.with_rng(|rng| rng.span(Duration::ZERO, REPLICA_LAG_MAX)));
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

/// An operator breaks and recalls grants. Where there are tables, it ends sessions.
fn interfere(state: &RunState, drawn: Drawn, longest: Duration) {
    let (world, deployment) = (state.world.clone(), state.deployment.clone());
    let (faults_enabled, clients) = (state.faults_enabled.clone(), state.clients.clone());
    let operator = state.world.add_node("the operator", Clock::TRUE);
    state.world.spawn(async move {
        loop {
            rest(&world, &drawn, longest).await;
            if !*faults_enabled.lock() {
                return;
            }
            let command = if drawn.has_tables() {
                let client = world.with_rng(|rng| rng.pick(&clients).clone());
                let session = client.lock().journal.lock().session;
                let Some(session) = session else { continue };
                end_session(session.id)
            } else {
                let names: [&str; 3] = [LOCKS[0], LOCKS[1], POOL.0];
                let (name, breaks) = world.with_rng(|rng| (*rng.pick(&names), rng.chance(500)));
                if breaks { break_one(lock(name)) } else { recall(lock(name)) }
            };
            let servers = deployment.servers() as u64;
            let to = usize::try_from(world.with_rng(|rng| rng.below(servers))).expect("a few");
            // The outcome does not matter: the operator continues later.
            let _ = deployment.ask(&operator, to, Duration::from_secs(5), command).await;
        }
    });
}

fn reason() -> Reason {
    Reason::new("because").expect("a short text")
}

fn break_one(name: LockName) -> Command {
    let (caller, scope, reason, token) = (caller(), NameScope::All, reason(), None);
    Command::Break(Box::new(Break { caller, scope, name, reason, token }))
}

fn recall(name: LockName) -> Command {
    let (caller, within, reason, token) = (caller(), Duration::from_secs(1), reason(), None);
    Command::Recall(Box::new(RecallHolders { caller, name, within, reason, token }))
}

fn end_session(id: SessionId) -> Command {
    let by = EndedBy::Operator { reason: reason(), scope: NameScope::All };
    Command::EndSession(Box::new(EndSession { caller: caller(), id, by }))
}
