//! Finds locks by lease, session, owner and API key.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use tenure_core::job::Job;
use tenure_core::{
    KeyName, LeaseKey, LockName, RequestKey, SessionId, SessionSignals, Usage, lease_key,
};

use crate::locks::counts::Counts;
use crate::locks::idle::IdleLock;
use crate::locks::snapshot::RecordSummary;

#[derive(Debug, Default)]
pub(crate) struct LockIndex {
    /// Each has a name; `None` is the bound of a search. Idle locks have leases, too, so there is no set for each.
    leases: BTreeSet<(LeaseKey, Option<LockName>)>,
    /// Such a lock has no entry, or one that has not read the record yet.
    pub(super) idle: BTreeMap<LockName, IdleLock>,
    /// The locks of each session at which some holder is asked to release.
    recalls: HashMap<SessionId, BTreeSet<LockName>>,
    sessions: HashMap<SessionId, BTreeSet<LockName>>,
    absent_sessions: HashMap<SessionId, BTreeSet<LockName>>,
    /// Signals a session at each change of a record in which it has an absent waiter.
    pub(crate) absences: SessionSignals<()>,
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
        for gone in before.leases.difference(&after.leases) {
            self.leases.remove(&(*gone, Some(name.clone())));
        }
        for new in after.leases.difference(&before.leases) {
            self.leases.insert((*new, Some(name.clone())));
        }
        let none = BTreeSet::new();
        let recalled = [before, after].map(|it| if it.has_recalls { &it.sessions } else { &none });
        update_keys(&mut self.recalls, name, recalled[0], recalled[1]);
        update_keys(&mut self.sessions, name, &before.sessions, &after.sessions);
        update_keys(
            &mut self.absent_sessions,
            name,
            &before.absent_sessions,
            &after.absent_sessions,
        );
        after.absent_sessions.iter().for_each(|session| self.absences.send(*session, ()));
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
        self.names_of_lease(lease_key(hash)).cloned().collect()
    }

    pub(super) fn has_lease(&self, hash: &[u8; 32]) -> bool {
        self.names_of_lease(lease_key(hash)).next().is_some()
    }

    pub(super) fn locks_with_recalls(&self, id: SessionId) -> Vec<LockName> {
        self.recalls.get(&id).into_iter().flatten().cloned().collect()
    }

    fn names_of_lease(&self, lease: LeaseKey) -> impl Iterator<Item = &LockName> {
        let found = self.leases.range((lease, None)..).take_while(move |(key, _)| *key == lease);
        found.filter_map(|(_, name)| name.as_ref())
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
