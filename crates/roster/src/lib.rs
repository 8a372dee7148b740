//! Decides which nodes of the Redis port may execute commands.
//!
//! A Redis command has no request ID or fencing token, so a late one looks like a new one. For example, a client sends
//! `DEL k` to node A, which stalls. The client turns to node B, and later acquires `k` again. When A resumes, it must
//! not delete the new lock.
//!
//! So a node executes commands only during an *enrollment*, a time-limited membership (a lease, in the usual sense of
//! that word). It lasts while the *roster*, one row in the shared storage, lists the node. Each node keeps a session of
//! 3 s alive, and removes its predecessor in the roster when that one's session has ended. A node relies on a
//! keep-alive for only 2 s from its sending, so it stops confirming commands before another node can remove it.
//!
//! A connection belongs to one enrollment, and a command calls [`Enrollment::confirm`] between its read and its write.
//! The write is conditional on the read, so however late it arrives, it changes no grant from after the enrollment. In
//! the example, A finds its keep-alive overdue, learns that it was removed, and rejects the command. It then enrolls
//! again for new connections. A late acquire can still take a free key.
//!
//! `state` decides, and `upkeep` makes the calls to the `storage`. `docs/design/redis-port.md` has the other rules for
//! late commands.

mod roster;
mod state;
mod storage;
#[cfg(test)]
mod tests;
mod upkeep;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_runtime::{Moment, Runtime};
use tenure_service::Service;
use tokio::sync::{Notify, watch};

pub use roster::{Address, Node, Sentinel};
use state::State;

/// For how long after its arrival a command waits for a storage that fails.
pub const OUTAGE_WAIT_MAX: Duration = Duration::from_secs(5);

/// The enrollments of this node, one after the other.
pub struct Enrollments {
    /// This node's ID in the roster, which is random for each start.
    pub id: u64,
    service: Service,
    runtime: Arc<dyn Runtime>,
    is_sentinel: bool,
    state: Mutex<State>,
    /// Signals each update of the state. There are several in each second.
    updated: Notify,
    /// The number of the present enrollment. Idle connections watch this, so that `updated` does not keep waking them.
    number: watch::Sender<u64>,
    nodes: watch::Sender<Vec<Node>>,
    sync_wanted: Notify,
    written: Notify,
}

/// One uninterrupted time for which the roster lists this node.
#[derive(Clone, Copy)]
pub struct Enrollment<'a> {
    enrollments: &'a Enrollments,
    /// How many enrollments this node has had before, as in [`Node::enrollment`].
    pub number: u64,
}

/// Why a command must not go on, as a message for its client.
#[derive(Clone, Copy, Debug)]
pub struct Unconfirmed(pub &'static str);

impl Enrollments {
    /// The node is not enrolled until [`Self::run`] is called.
    pub fn new(service: Service, runtime: Arc<dyn Runtime>, sentinel: Option<Sentinel>) -> Self {
        let (id, is_sentinel) = (runtime.random(), sentinel.is_some());
        let state = Mutex::new(State::new(id, sentinel, runtime.now()));
        let (updated, number, nodes, sync_wanted, written) = Default::default();
        Enrollments {
            id,
            service,
            runtime,
            is_sentinel,
            state,
            updated,
            number,
            nodes,
            sync_wanted,
            written,
        }
    }

    /// The enrollment that a new connection belongs to.
    pub fn current(&self) -> Enrollment<'_> {
        Enrollment { enrollments: self, number: *self.number.borrow() }
    }

    /// The enrolled nodes, the oldest first.
    pub fn nodes(&self) -> watch::Receiver<Vec<Node>> {
        self.nodes.subscribe()
    }

    /// Resolves after a write of the roster by this node, so that the others can be told to [refresh](Self::refresh).
    pub async fn written(&self) {
        self.written.notified().await;
    }

    /// Has the roster read now, without waiting for the next periodic read.
    pub fn refresh(&self) {
        self.sync_wanted.notify_one();
    }

    /// Ends the last enrollment, so that the other nodes need not wait until its session expires.
    pub fn leave(&self) {
        self.update(|state, now| {
            state.is_leaving = true;
            state.end_enrollment(now);
        });
    }

    /// Changes the state, and wakes `upkeep` if the stored roster must change with it.
    fn update(&self, change: impl FnOnce(&mut State, Moment)) {
        self.update_in_sync(change);
        if self.state.lock().changed_roster().is_some() {
            self.refresh();
        }
    }

    fn update_in_sync(&self, change: impl FnOnce(&mut State, Moment)) {
        let mut state = self.state.lock();
        change(&mut state, self.runtime.now());
        if *self.number.borrow() != state.enrollment {
            if !state.is_leaving {
                let reason = if state.is_ready {
                    "another node found this one unresponsive"
                } else {
                    "this node is not ready"
                };
                tracing::info!(
                    event = "redis_term_ended",
                    reason,
                    "the Redis port closes its connections, and clients must reconnect"
                );
            }
            self.number.send_replace(state.enrollment);
        }
        if *self.nodes.borrow() != state.roster.nodes {
            self.nodes.send_replace(state.roster.nodes.clone());
        }
        self.updated.notify_waiters();
    }
}

impl Enrollment<'_> {
    /// Resolves when this node learns that the enrollment has ended.
    pub async fn ended(self) {
        // The sender outlives the enrollment.
        let _ = self.enrollments.number.subscribe().wait_for(|it| *it != self.number).await;
    }

    /// Whether the node has been stalled or cut off for seconds, at any time from `moment` on.
    pub fn has_lapsed_since(self, moment: Moment) -> bool {
        self.enrollments.state.lock().has_lapsed(moment..self.enrollments.runtime.now())
    }

    /// Succeeds if the enrollment has lasted until this call. It waits only if a keep-alive is overdue.
    pub async fn confirm(self, arrival: Moment) -> Result<(), Unconfirmed> {
        let Enrollments { service, runtime, state, updated, .. } = self.enrollments;
        let began = runtime.now();
        loop {
            let updated = updated.notified();
            match &*state.lock() {
                state if state.enrollment != self.number => {
                    return Err(Unconfirmed("this node was unavailable for a while; reconnect"));
                }
                state if state.lasts_until(began) => return Ok(()),
                _ => {}
            }
            if runtime.now().since(arrival) > OUTAGE_WAIT_MAX || service.outage().is_some() {
                return Err(Unconfirmed("this node cannot write to its storage"));
            }
            updated.await;
        }
    }
}
