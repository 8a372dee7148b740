//! Requests under the locks of other owners. Only the coordinator that received such a request knows of the link.

use std::collections::BTreeMap;
use std::sync::Arc;

use tenure_core::{
    Acquire, Change, LockName, Owner, RequestKey, SessionId, SubmitError, owner_hash_in_session,
};

use crate::locks::Locks;

/// Entries of [`OwnerNesting`] before owners without locks are removed.
const NESTING_PRUNE_MIN: usize = 1_024;

/// Maps an owner to the owner under whose lock it makes requests, and to that lock. The latter waits for the former.
#[derive(Debug, Default)]
pub(crate) struct OwnerNesting(BTreeMap<RequestKey, (RequestKey, LockName)>);

impl OwnerNesting {
    fn note(&mut self, owner: RequestKey, above: RequestKey, lock: LockName) {
        if !self.above(&above).contains(&owner) {
            self.0.insert(owner, (above, lock));
        }
    }

    /// The lock under which an owner in a session makes requests.
    pub(super) fn outer_lock(&self, session: Option<SessionId>, owner: &Owner) -> Option<LockName> {
        let session = session.filter(|_| !self.0.is_empty())?;
        self.0.get(&owner_hash_in_session(session, owner)).map(|(_, lock)| lock.clone())
    }

    /// An owner and all owners above it.
    pub(super) fn above(&self, owner: &RequestKey) -> Vec<RequestKey> {
        std::iter::successors(Some(*owner), |owner| Some(self.0.get(owner)?.0)).collect()
    }

    /// An owner and all owners below it.
    pub(super) fn below(&self, owner: &RequestKey) -> Vec<RequestKey> {
        let mut all = vec![*owner];
        let mut at = 0;
        while at < all.len() {
            let next = self.0.iter().filter(|(_, (above, _))| *above == all[at]);
            let next: Vec<_> = next.map(|(below, _)| *below).collect();
            all.extend(next);
            at += 1;
        }
        all
    }
}

impl Locks {
    /// Records that a request is made under the lock of another owner. If that lock is not known here, reads the
    /// records that the request asks for.
    pub(crate) async fn note_nesting(
        self: &Arc<Self>,
        acquire: &Acquire,
        under: &[u8; 32],
    ) -> Result<(), SubmitError> {
        let Some(owner_hash) = acquire.owner_hash() else { return Ok(()) };
        if self.index.lock().locks_of_lease(under).is_empty() {
            for want in &acquire.wants {
                self.refresh(&want.name).await?;
            }
        }
        let names = self.index.lock().locks_of_lease(under);
        let above = names.iter().find_map(|name| {
            Some((self.observed_state(name).ticket_of_lease(under)?.owner_hash()?, name.clone()))
        });
        if let Some((above, lock)) = above {
            let mut nesting = self.nesting.lock();
            if nesting.0.len() >= NESTING_PRUNE_MIN {
                let index = self.index.lock();
                nesting.0.retain(|owner, _| !index.locks_of_owner(owner).is_empty());
            }
            nesting.note(owner_hash, above, lock);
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
