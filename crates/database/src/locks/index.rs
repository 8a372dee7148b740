//! Finds locks by lease, session, owner and API key.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use tenure_core::job::Job;
use tenure_core::{KeyName, LeaseKey, LockName, RequestKey, SessionId, Usage, lease_key};

use crate::locks::counts::Counts;
use crate::locks::snapshot::RecordSummary;

#[derive(Debug, Default)]
pub(crate) struct LockIndex {
    leases: HashMap<LeaseKey, BTreeSet<LockName>>,
    sessions: HashMap<SessionId, BTreeSet<LockName>>,
    absent_sessions: HashMap<SessionId, BTreeSet<LockName>>,
    owners: HashMap<RequestKey, BTreeSet<LockName>>,
    usages: HashMap<KeyName, Usage>,
    pub(crate) counts: Counts,
    pub(super) jobs: BTreeMap<LockName, Arc<Job>>,
}

impl LockIndex {
    pub(super) fn update(
        &mut self,
        name: &LockName,
        before: &RecordSummary,
        after: &RecordSummary,
    ) {
        update_keys(&mut self.leases, name, &before.leases, &after.leases);
        update_keys(&mut self.sessions, name, &before.sessions, &after.sessions);
        update_keys(
            &mut self.absent_sessions,
            name,
            &before.absent_sessions,
            &after.absent_sessions,
        );
        update_keys(&mut self.owners, name, &before.owners, &after.owners);
        if let Some(job) = &after.job {
            self.jobs.insert(name.clone(), job.clone());
        } else if before.job.is_some() {
            self.jobs.remove(name);
        }
        self.counts.update(name, &before.counts, &after.counts);
        self.counts.idle =
            self.counts.idle + usize::from(after.unused) - usize::from(before.unused);
        for (key, usage) in &after.usages {
            let whole = self.usages.entry(key.clone()).or_default();
            whole.held += usage.held;
            whole.waiting += usage.waiting;
        }
        for (key, usage) in &before.usages {
            let whole = self.usages.entry(key.clone()).or_default();
            whole.held -= usage.held;
            whole.waiting -= usage.waiting;
            if *whole == Usage::default() {
                self.usages.remove(key);
            }
        }
    }

    /// The locks at which an owner has a request.
    pub(crate) fn locks_of_owner(&self, owner_hash: &RequestKey) -> Vec<LockName> {
        self.owners.get(owner_hash).into_iter().flatten().cloned().collect()
    }

    /// The grants and waits of an API key that are known here.
    pub(crate) fn usage(&self, key: &KeyName) -> Usage {
        self.usages.get(key).copied().unwrap_or_default()
    }

    /// The known locks of a session.
    pub(crate) fn locks_of_session(&self, id: SessionId) -> Vec<LockName> {
        self.sessions.get(&id).into_iter().flatten().cloned().collect()
    }

    /// Those of them at which it has an absent waiter.
    pub(crate) fn locks_with_absent_waiters(&self, id: SessionId) -> Vec<LockName> {
        self.absent_sessions.get(&id).into_iter().flatten().cloned().collect()
    }

    /// The known locks of a lease.
    pub(crate) fn locks_of_lease(&self, hash: &[u8; 32]) -> Vec<LockName> {
        self.leases.get(&lease_key(hash)).into_iter().flatten().cloned().collect()
    }
}

fn update_keys<K: Copy + Ord + std::hash::Hash>(
    index: &mut HashMap<K, BTreeSet<LockName>>,
    name: &LockName,
    before: &BTreeSet<K>,
    after: &BTreeSet<K>,
) {
    for gone in before.difference(after) {
        if let Some(names) = index.get_mut(gone) {
            names.remove(name);
            if names.is_empty() {
                index.remove(gone);
            }
        }
    }
    for new in after.difference(before) {
        index.entry(*new).or_default().insert(name.clone());
    }
}
