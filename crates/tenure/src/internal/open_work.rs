//! What a client or a session has to wait for when it is closed.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tenure_core::Lease;
use tokio::sync::Notify;

use super::Failure;
use super::lease::HeldGrant;
use crate::error::{Error, LossReason};
use crate::stop::Stop;

/// The unreleased grants, the operations on resources, and the requests for locks.
#[derive(Default)]
pub(crate) struct OpenWork {
    members: Mutex<Members>,
    closing: Notify,
    /// A member has ended since the closing began.
    ended: Notify,
}

#[derive(Default)]
struct Members {
    is_closing: bool,
    holdings: BTreeMap<u64, Holding>,
    last_number: u64,
    requests: usize,
}

/// Something that work of the program relies on.
#[derive(Clone)]
pub(crate) enum Holding {
    Grant(Arc<HeldGrant>),
    /// An operation on the resource with this name.
    Operation(String),
}

/// Keeps a holding or a request in [`OpenWork`] until it is dropped.
pub(crate) struct Registration {
    work: Arc<OpenWork>,
    /// `None`: it is a request.
    holding: Option<u64>,
}

impl OpenWork {
    /// Fails if the closing has begun.
    pub(crate) fn add(self: &Arc<Self>, holding: Holding) -> Result<Registration, Failure> {
        let mut members = self.members.lock();
        if members.is_closing {
            return Err(Failure::closed());
        }
        members.last_number += 1;
        let number = members.last_number;
        members.holdings.insert(number, holding);
        Ok(Registration { work: self.clone(), holding: Some(number) })
    }

    /// Runs a request for locks, and drops it when the closing begins.
    pub(crate) async fn run_request<T>(
        self: Arc<Self>,
        request: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        self.members.lock().requests += 1;
        let _open = Registration { work: self.clone(), holding: None };
        tokio::select! {
            biased;
            () = self.wait_for(&self.closing, |members| members.is_closing) => Err(Failure::closed()),
            result = request => result,
        }
    }

    /// Refuses new members, ends the requests, and tells the work to stop. Returns whether this is the first call.
    pub(crate) fn begin_closing(&self) -> bool {
        let was_closing = std::mem::replace(&mut self.members.lock().is_closing, true);
        self.closing.notify_waiters();
        self.holdings().iter().filter_map(Holding::grant).for_each(|it| it.stop(Stop::Closed));
        !was_closing
    }

    /// Resolves when nothing is left besides `blocks`. The closing must have begun.
    pub(crate) async fn ended_except(&self, blocks: &[Arc<HeldGrant>]) {
        let is_block = |grant| blocks.iter().any(|block| Arc::as_ptr(block) == grant);
        let is_done = |members: &Members| {
            let mut grants = members.holdings.values().map(|it| it.grant().map(Arc::as_ptr));
            members.requests == 0 && grants.all(|grant| grant.is_some_and(is_block))
        };
        self.wait_for(&self.ended, is_done).await;
    }

    /// Marks the remaining grants as lost. An error names all that is still held, if anything is.
    pub(crate) fn abandon(&self) -> Result<(), Error> {
        let lose = |holding| match holding {
            Holding::Grant(grant) => grant.lose(LossReason::SessionEnded).name.to_string(),
            Holding::Operation(name) => name,
        };
        let names: Vec<_> = self.holdings().into_iter().map(lose).collect();
        if names.is_empty() { Ok(()) } else { Err(Error::StillHeld { names }) }
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.members.lock().is_closing
    }

    pub(crate) fn has_holdings(&self) -> bool {
        !self.members.lock().holdings.is_empty()
    }

    /// The unreleased grant with this lease.
    pub(crate) fn find(&self, lease: Lease) -> Option<Arc<HeldGrant>> {
        let members = self.members.lock();
        members.holdings.values().filter_map(Holding::grant).rfind(|it| it.secret == lease).cloned()
    }

    fn holdings(&self) -> Vec<Holding> {
        self.members.lock().holdings.values().cloned().collect()
    }

    async fn wait_for(&self, signal: &Notify, condition: impl Fn(&Members) -> bool) {
        loop {
            let notified = signal.notified();
            if condition(&self.members.lock()) {
                return;
            }
            notified.await;
        }
    }
}

impl Holding {
    fn grant(&self) -> Option<&Arc<HeldGrant>> {
        if let Holding::Grant(grant) = self { Some(grant) } else { None }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut members = self.work.members.lock();
        match self.holding {
            Some(number) => drop(members.holdings.remove(&number)),
            None => members.requests -= 1,
        }
        if members.is_closing {
            drop(members);
            self.work.ended.notify_waiters();
        }
    }
}
