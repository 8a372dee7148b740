//! Finds locks by lease, session, owner and API key.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use tenure_core::job::Job;
use tenure_core::{
    KeyName, LeaseKey, LockName, RecordTicket, RequestKey, SessionId, SessionSignals, TicketGroup,
    Usage, lease_key, short_lease_key,
};

use crate::locks::cache::counts::Counts;
use crate::locks::cache::idle::IdleLock;
use crate::locks::cache::snapshot::RecordSummary;

#[derive(Debug, Default)]
pub(crate) struct LockIndex {
    /// Each has a name; `None` is the bound of a search. Ended leases have their short keys.
    leases: BTreeSet<(LeaseKey, Option<LockName>)>,
    /// Such a lock has no entry, or one that has not read the record yet. Boxed, because rising names leave the map's nodes half empty.
    pub(crate) idle: BTreeMap<LockName, Box<IdleLock>>,
    /// The locks of each session that it is asked to release.
    recalls: LocksBy<SessionId>,
    sessions: LocksBy<SessionId>,
    absent_sessions: LocksBy<SessionId>,
    /// Signals a session at each change of a record in which it has an absent waiter.
    pub(crate) absences: SessionSignals<()>,
    owners: LocksBy<RequestKey>,
    outer_leases: LocksBy<LeaseKey>,
    usages: HashMap<KeyName, Usage>,
    pub(crate) counts: Counts,
    pub(crate) jobs: BTreeMap<LockName, Arc<Job>>,
}

impl LockIndex {
    pub(crate) fn update(
        &mut self,
        name: &LockName,
        before: &RecordSummary,
        after: &RecordSummary,
    ) {
        for gone in before.ended_leases.iter().filter(|it| !after.ended_leases.contains(it)) {
            self.leases.remove(&(*gone, Some(name.clone())));
        }
        for gone in before.state.tickets_not_in(&after.state) {
            self.leases.remove(&(gone.lease(), Some(name.clone())));
            self.count_ticket(name, gone, -1);
        }
        for new in after.ended_leases.iter().filter(|it| !before.ended_leases.contains(it)) {
            self.leases.insert((*new, Some(name.clone())));
        }
        for new in after.state.tickets_not_in(&before.state) {
            self.leases.insert((new.lease(), Some(name.clone())));
            self.count_ticket(name, new, 1);
        }
        let absent = after.state.tickets().iter().filter(|ticket| ticket.is_absent());
        for session in BTreeSet::from_iter(absent.filter_map(RecordTicket::session)) {
            self.absences.send(session, ());
        }
        if let Some(job) = after.state.job() {
            self.jobs.insert(name.clone(), job.clone());
        } else if before.state.job().is_some() {
            self.jobs.remove(name);
        }
        self.counts.update(name, &before.counts, &after.counts);
        self.counts.idle =
            self.counts.idle + usize::from(after.unused) - usize::from(before.unused);
    }

    fn count_ticket(&mut self, name: &LockName, ticket: &RecordTicket, change: i32) {
        let session = ticket.session();
        self.sessions.count(session, name, change);
        self.recalls.count(session.filter(|_| ticket.is_recalled()), name, change);
        self.absent_sessions.count(session.filter(|_| ticket.is_absent()), name, change);
        self.owners.count(ticket.owner_hash(), name, change);
        self.outer_leases.count(ticket.outer_lease(), name, change);
        let usage = self.usages.entry(ticket.key().clone()).or_default();
        let count = if ticket.is_granted() { &mut usage.held } else { &mut usage.waiting };
        *count = count.strict_add_signed(change);
        if *usage == Usage::default() {
            self.usages.remove(ticket.key());
        }
    }

    pub(crate) fn locks_of(&self, group: TicketGroup) -> Vec<LockName> {
        match group {
            TicketGroup::Owner(owner) => self.owners.names(&owner),
            TicketGroup::Under(lease) => self.outer_leases.names(&lease),
            TicketGroup::Lease(lease) => {
                BTreeSet::from_iter(self.names_of_lease(lease)).into_iter().cloned().collect()
            }
        }
    }

    /// The grants and waits of an API key that are known here.
    pub(crate) fn usage(&self, key: &KeyName) -> Usage {
        self.usages.get(key).copied().unwrap_or_default()
    }

    /// The known locks of a session.
    pub(crate) fn locks_of_session(&self, id: SessionId) -> Vec<LockName> {
        self.sessions.names(&id)
    }

    /// Those of them at which it has an absent waiter.
    pub(crate) fn locks_with_absent_waiters(&self, id: SessionId) -> Vec<LockName> {
        self.absent_sessions.names(&id)
    }

    /// The known locks of a lease.
    pub(crate) fn locks_of_lease(&self, hash: &[u8; 32]) -> Vec<LockName> {
        self.locks_of(TicketGroup::Lease(lease_key(hash)))
    }

    pub(crate) fn has_lease(&self, hash: &[u8; 32]) -> bool {
        self.names_of_lease(lease_key(hash)).next().is_some()
    }

    pub(crate) fn locks_with_recalls(&self, id: SessionId) -> Vec<LockName> {
        self.recalls.names(&id)
    }

    fn names_of_lease(&self, lease: LeaseKey) -> impl Iterator<Item = &LockName> {
        self.names_with(lease).chain(self.names_with(short_lease_key(&lease)))
    }

    /// With the whole key of a lease, this finds only the locks at which it has not ended.
    fn names_with(&self, lease: LeaseKey) -> impl Iterator<Item = &LockName> {
        let found = self.leases.range((lease, None)..).take_while(move |(key, _)| *key == lease);
        found.filter_map(|(_, name)| name.as_ref())
    }
}

/// For each session, owner or outer lease, the number of its tickets at each lock.
#[derive(Debug)]
struct LocksBy<K>(HashMap<K, BTreeMap<LockName, i32>>);

impl<K> Default for LocksBy<K> {
    fn default() -> Self {
        LocksBy(HashMap::new())
    }
}

impl<K: Copy + Eq + std::hash::Hash> LocksBy<K> {
    fn names(&self, key: &K) -> Vec<LockName> {
        self.0.get(key).into_iter().flat_map(BTreeMap::keys).cloned().collect()
    }

    fn count(&mut self, key: Option<K>, name: &LockName, change: i32) {
        let Some(key) = key else { return };
        let locks = self.0.entry(key).or_default();
        let count = locks.entry(name.clone()).or_default();
        *count += change;
        if *count == 0 {
            locks.remove(name);
        }
        if locks.is_empty() {
            self.0.remove(&key);
        }
    }
}
