//! An operator who interferes with the clients.

use std::time::Duration;

use tenure_core::{
    Break, Command, EndSession, EndedBy, LockName, NameScope, Reason, RecallHolders, SessionId,
};

use super::{Drawn, RunState, rest};
use crate::client::{LOCKS, POOL, lock};
use crate::deployment::caller;
use crate::world::Clock;

/// An operator breaks and recalls grants. Where there are tables, it ends sessions.
pub(super) fn interfere(state: &RunState, drawn: Drawn, longest: Duration) {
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

pub(super) fn recall(name: LockName) -> Command {
    let (caller, within, reason, token) = (caller(), Duration::from_secs(1), reason(), None);
    Command::Recall(Box::new(RecallHolders { caller, name, within, reason, token }))
}

fn end_session(id: SessionId) -> Command {
    let by = EndedBy::Operator { reason: reason(), scope: NameScope::All };
    Command::EndSession(Box::new(EndSession { caller: caller(), id, by }))
}
