//! Requests under the locks of other owners. Only the coordinator that received such a request knows of the link.

use std::collections::BTreeMap;
use std::sync::Arc;

use tenure_core::{
    Acquire, Change, LeaseKey, LockName, Owner, RequestKey, SessionId, SubmitError, TicketGroup,
    lease_key, owner_hash_in_session,
};

use crate::locks::Locks;
use crate::scheduler::Flows;

/// Entries of [`Nesting`] before those without locks are removed.
const NESTING_PRUNE_MIN: usize = 1_024;

#[derive(Debug, Default)]
pub(crate) struct Nesting {
    /// For each lease, the one under which it was requested.
    parents: BTreeMap<LeaseKey, LeaseKey>,
    /// By owner, because views and changes have no leases.
    outer_locks: BTreeMap<RequestKey, LockName>,
}

impl Nesting {
    /// The lock under which an owner in a session makes requests.
    pub(crate) fn outer_lock(&self, session: Option<SessionId>, owner: &Owner) -> Option<LockName> {
        let session = session.filter(|_| !self.outer_locks.is_empty())?;
        self.outer_locks.get(&owner_hash_in_session(session, owner)).cloned()
    }

    pub(crate) fn ancestors(&self, lease: LeaseKey) -> impl Iterator<Item = LeaseKey> {
        std::iter::successors(self.parents.get(&lease), |lease| self.parents.get(*lease)).copied()
    }

    pub(crate) fn children(&self, lease: LeaseKey) -> Vec<LeaseKey> {
        self.parents.iter().filter(|(_, parent)| **parent == lease).map(|(it, _)| *it).collect()
    }
}

impl Locks {
    /// Records that a request is made under the lock of another owner. If that lock is not known here, reads the
    /// records that the request asks for.
    pub(crate) async fn note_nesting(
        self: &Arc<Self>,
        flows: &Flows,
        acquire: &Acquire,
        under: &[u8; 32],
    ) -> Result<(), SubmitError> {
        if self.index.lock().locks_of_lease(under).is_empty() {
            for want in &acquire.wants {
                self.current_content(flows, &want.name).await?;
            }
        }
        let names = self.index.lock().locks_of_lease(under);
        let is_held = |name: &LockName| {
            self.observed_state(name).ticket_of_lease(under).is_some_and(|it| it.is_granted())
        };
        let Some(outer) = names.into_iter().find(is_held) else { return Ok(()) };
        let mut nesting = self.nesting.lock();
        if nesting.parents.len() >= NESTING_PRUNE_MIN {
            let index = self.index.lock();
            nesting.parents.retain(|lease, _| index.names_with(*lease).next().is_some());
            nesting.outer_locks.retain(|it, _| !index.locks_of(TicketGroup::Owner(*it)).is_empty());
        }
        let (lease, parent) = (lease_key(&acquire.lease.hash()), lease_key(under));
        if lease != parent && nesting.ancestors(parent).all(|it| it != lease) {
            nesting.parents.insert(lease, parent);
            nesting.outer_locks.extend(acquire.owner_hash().zip(Some(outer)));
        }
        Ok(())
    }

    /// Adds to each change the lock under which its request was made.
    pub(crate) fn add_outer_locks(&self, changes: &mut [Change]) {
        let nesting = self.nesting.lock();
        for change in changes {
            if let Change::Lock(change) = change {
                let owner = change.owner.as_ref();
                change.under = owner.and_then(|owner| nesting.outer_lock(change.session, owner));
            }
        }
    }
}
