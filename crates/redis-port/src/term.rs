//! Lets several nodes act as one Redis. `docs/design/redis-port.md` gives the reasons.
//!
//! A node executes commands only during a *term*, which lasts while the `roster` lists it. A connection belongs to one term.
//! A command also needs a permit from the `gate`; an exclusive one means that no other node executes meanwhile.

mod gate;
mod roster;
mod state;
mod storage;
#[cfg(test)]
mod tests;
mod upkeep;

use std::time::Duration;

use parking_lot::Mutex;
use tenure_runtime::{Moment, system_time};
use tenure_service::Service;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use crate::Sentinel;
use crate::error::Error;
use crate::peers::PeerId;
use gate::Entrant;
pub(crate) use roster::{Access, Address, Node};
use state::State;

/// For how long after its arrival a command waits for a storage that fails.
pub(crate) const OUTAGE_WAIT_MAX: Duration = Duration::from_secs(5);
/// How long it waits for other nodes. Only a node that keeps its session and never ends its commands takes so long.
const QUEUE_WAIT_MAX: Duration = Duration::from_secs(30);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// The terms of this node, one after the other.
pub(crate) struct Terms {
    pub(crate) id: u64,
    service: Service,
    is_sentinel: bool,
    state: Mutex<State>,
    /// Signals each update of the state. There are several in each second.
    updated: Notify,
    /// The present term. Idle connections wait for this alone.
    number: watch::Sender<u64>,
    nodes: watch::Sender<Vec<Node>>,
    sync_wanted: Notify,
    left: Notify,
}

/// The term in which a connection began.
#[derive(Clone, Copy)]
pub(crate) struct Term<'a> {
    terms: &'a Terms,
    number: u64,
}

/// The node keeps its right to execute until this is dropped, or its term ends.
pub(crate) struct Permit<'a> {
    terms: &'a Terms,
    entrant: Entrant,
}

impl Terms {
    pub(crate) fn new(service: Service, sentinel: Option<Sentinel>) -> Self {
        let (id, is_sentinel) = (u64::from_be_bytes(PeerId::random().0), sentinel.is_some());
        let state = Mutex::new(State::new(id, sentinel, system_time()));
        let (updated, number, nodes, sync_wanted, left) = Default::default();
        Terms { id, service, is_sentinel, state, updated, number, nodes, sync_wanted, left }
    }

    pub(crate) fn current(&self) -> Term<'_> {
        Term { terms: self, number: *self.number.borrow() }
    }

    /// The nodes that have a term, the oldest first.
    pub(crate) fn nodes(&self) -> watch::Receiver<Vec<Node>> {
        self.nodes.subscribe()
    }

    /// Ends the last term, so that the other nodes need not wait until its session expires.
    pub(crate) async fn leave(&self) {
        self.update(|state| {
            state.is_leaving = true;
            state.end_term(system_time());
        });
        // Otherwise they do wait.
        let _ = timeout(LEAVE_TIMEOUT, self.left.notified()).await;
    }

    /// Changes the state, and has the roster follow it.
    fn update(&self, change: impl FnOnce(&mut State)) {
        self.update_in_sync(change);
        if self.state.lock().changed_roster().is_some() {
            self.sync_wanted.notify_one();
        }
    }

    fn update_in_sync<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state);
        if *self.number.borrow() != state.term {
            if !state.is_leaving {
                let reason =
                    if state.is_ready { "another node has removed it" } else { "it is not ready" };
                tracing::info!(event = "redis_term_ended", reason);
            }
            self.number.send_replace(state.term);
        }
        if *self.nodes.borrow() != state.roster.nodes {
            self.nodes.send_replace(state.roster.nodes.clone());
        }
        self.updated.notify_waiters();
        result
    }
}

impl<'a> Term<'a> {
    pub(crate) async fn ended(self) {
        // The sender outlives the term.
        let _ = self.terms.number.subscribe().wait_for(|it| *it != self.number).await;
    }

    /// Whether the node has been stalled or cut off for seconds, at any time from `moment` on.
    pub(crate) fn has_lapsed_since(self, moment: Moment) -> bool {
        self.terms.state.lock().has_lapsed(moment..system_time())
    }

    pub(crate) async fn permit(self, access: Access, arrival: Moment) -> Result<Permit<'a>, Error> {
        let (entrant, is_admitted) = {
            let gate = &mut self.terms.state.lock().gate;
            let entrant = gate.enter(access);
            (entrant, gate.has_admitted(entrant))
        };
        let permit = Permit { terms: self.terms, entrant };
        if !is_admitted {
            self.terms.sync_wanted.notify_one();
            self.wait(arrival, |state, _| state.gate.has_admitted(entrant)).await?;
        }
        Ok(permit)
    }

    /// Succeeds if the term has lasted until this call.
    pub(crate) async fn confirm(self, arrival: Moment) -> Result<(), Error> {
        self.wait(arrival, State::lasts_until).await
    }

    /// `is_done` gets the time of this call.
    async fn wait(
        self,
        arrival: Moment,
        is_done: impl Fn(&State, Moment) -> bool,
    ) -> Result<(), Error> {
        let began = system_time();
        loop {
            let updated = self.terms.updated.notified();
            let is_valid = match &*self.terms.state.lock() {
                state if state.term != self.number => {
                    return Err(Error::unavailable("the term of this node has ended; reconnect"));
                }
                state if is_done(state, began) => return Ok(()),
                state => state.lasts_until(system_time()),
            };
            let is_overdue = system_time().since(arrival) > OUTAGE_WAIT_MAX;
            if !is_valid && (is_overdue || self.terms.service.outage().is_some()) {
                return Err(Error::unavailable("this node cannot write to its storage"));
            }
            if system_time().since(began) > QUEUE_WAIT_MAX {
                return Err(Error::unavailable("another node does not finish its commands"));
            }
            updated.await;
        }
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let gate = &mut self.terms.state.lock().gate;
        gate.leave(self.entrant);
        if gate.is_drained() {
            self.terms.sync_wanted.notify_one();
        }
    }
}
