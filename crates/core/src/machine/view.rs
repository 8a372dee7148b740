//! Read access to the state.

use std::time::Duration;

use super::Machine;
use super::state::lock::{Kind, Lock, PastGrant};
use super::state::ticket::{Ticket, TicketLife};
use crate::answer::Queued;
use crate::claim::Claim;
use crate::id::{LeaseRecord, Permits, SessionId, TicketId, Token};
use crate::job::past_runs;
use crate::limits;
use crate::pool::PoolRequest;
use crate::purpose::Purpose;
use crate::text::{KeyName, LockName};
use crate::time::Time;
use crate::view::{
    FirstHolder, GrantView, HistoryEntry, HolderView, LockKind, LockState, LockView, Occupancy,
    SessionView, Stats, Usage, WaiterView,
};

impl Machine {
    /// One lock. An unknown lock is free and has no history. Shows at most [`limits::PAGE_MAX`] holders and
    /// waiters.
    pub fn lock(&self, name: &LockName) -> LockView {
        let mut view = self.summary(name);
        let Some(lock) = self.state.locks.get(name) else { return view };
        view.holders = self.holder_views(name, lock);
        view.queue = self.waiter_views(name, lock);
        view.history = lock.shown_history().rev().map(|past| self.history_entry(past)).collect();
        for (entry, past) in view.history.iter_mut().zip(lock.shown_history().rev()) {
            if let Some(run) =
                past_runs::run_extended_by(lock, past, &self.extensions.history_attributes)
            {
                entry.attributes = self.past_attributes(run).unwrap_or_default();
            }
        }
        view
    }

    pub(super) fn history_entry(&self, past: &PastGrant) -> HistoryEntry {
        HistoryEntry {
            key: past.key.clone(),
            token: Some(past.token),
            owner: past.owner.clone(),
            note: past.note.clone(),
            waited: past.waited,
            held: past.held,
            ended: past.ended,
            ended_ago: self.state.now.since(past.at),
            at: past.wall,
            by: past.by.clone(),
            why: past.reason.clone(),
            attributes: self.past_attributes(past).unwrap_or_default(),
        }
    }

    /// Whether a lock is available, or what is in the way.
    pub fn occupancy(&self, name: &LockName) -> Occupancy {
        let Some(lock) = self.state.locks.get(name) else { return Occupancy::Available };
        let Some((token, id)) = lock.holders().next() else {
            return match self.is_available(name, Claim::Exclusive, None) {
                true => Occupancy::Available,
                false => Occupancy::Blocked { opens_in: lock.opens_at().since(self.state.now) },
            };
        };
        let ticket = self.ticket(id);
        let expires_at = self.expires_at(&ticket.life);
        Occupancy::Held(FirstHolder {
            token,
            key: ticket.key.clone(),
            redis_key: self.redis_key(id, ticket),
            hashed_lease: match ticket.lease {
                LeaseRecord::Hashed(hash) => Some(hash),
                LeaseRecord::Plain(_) => None,
            },
            expires_at,
            expires_in: expires_at.since(self.state.now),
        })
    }

    /// The lock without holders, queue and history.
    fn summary(&self, name: &LockName) -> LockView {
        let free = Lock::default();
        let lock = self.state.locks.get(name).unwrap_or(&free);
        let (kind, permits) = match (lock.resized(), lock.kind) {
            (Some(permits), _) | (None, Kind::Semaphore(permits)) => (LockKind::Semaphore, permits),
            (None, Kind::Plain) => (LockKind::Plain, Permits::ONE),
        };
        let purpose = self.purpose_of(lock);
        let (standby, longest_wait) = self.summarize_queue(lock, purpose);
        LockView {
            name: name.clone(),
            state: if lock.is_held() { LockState::Held } else { LockState::Free },
            kind,
            permits,
            latest_token: lock.latest(),
            opens_in: lock.opens_at().since(self.state.now),
            holders: vec![],
            queue: vec![],
            queue_length: lock.queue_length(),
            history: vec![],
            revision: self.revision(),
            purpose,
            standby,
            longest_wait,
            longest_hold: lock.shown_history().map(|past| past.held).max(),
            job_due_from: self.job(name).map(|job| job.due_from()),
            last_run: self.last_run(lock).map(|past| self.history_entry(past)),
        }
    }

    fn holder_views(&self, name: &LockName, lock: &Lock) -> Vec<HolderView> {
        let view = |id: TicketId| {
            let holder = self.holder(id, name)?;
            Some(HolderView {
                holder,
                key: self.ticket(id).key.clone(),
                recall: self.recall_of_lock(id, name),
                under: self.outer_lock(id),
            })
        };
        lock.holders().take(limits::PAGE_MAX).filter_map(|(_, id)| view(id)).collect()
    }

    fn waiter_views(&self, name: &LockName, lock: &Lock) -> Vec<WaiterView> {
        let now = self.state.now;
        // A request for a pool may leave for another member, so nothing is known from the first one on.
        let is_of_pool = |id| self.ticket(id).named_owner().and_then(PoolRequest::of).is_some();
        let mut usual = lock.average_hold();
        let upgrade = lock.upgrade().map(|upgrade_id| {
            let upgrade = &self.state.upgrades[&upgrade_id];
            (upgrade.ticket, upgrade.arrived_at, Some(upgrade.wait_until), Claim::Exclusive)
        });
        let queued = lock.queue().filter_map(|id| {
            let ticket = self.ticket(id);
            Some((id, ticket.arrived_at, ticket.wait_until(), ticket.part(name)?.claim))
        });
        let waiters = upgrade.into_iter().chain(queued).take(limits::PAGE_MAX).enumerate();
        waiters
            .map(|(ahead, (id, arrived_at, until, claim))| WaiterView {
                position: ahead + 1,
                claim,
                owner: self.ticket(id).display_owner(id),
                session: self.ticket(id).session(),
                note: self.ticket(id).note.clone(),
                waited: now.since(arrived_at),
                wait_left: until.map_or(Duration::ZERO, |until| until.since(now)),
                absent: self.ticket(id).is_absent(),
                expected_in: {
                    usual.take_if(|_| is_of_pool(id));
                    usual.map(|hold| hold * u32::try_from(ahead + 1).unwrap_or(u32::MAX))
                },
                is_standby: self.is_standby(id),
                under: self.outer_lock(id),
            })
            .collect()
    }

    pub(super) fn with_holders(&self, name: &LockName) -> LockView {
        let mut view = self.summary(name);
        view.holders = self.holder_views(name, self.known_lock(name));
        view
    }

    /// Whether `token` belongs to a current grant of the lock, and the lock's latest token.
    pub fn check(&self, name: &LockName, token: Token) -> (bool, Option<Token>) {
        let Some(lock) = self.state.locks.get(name) else { return (false, None) };
        (lock.holder_with(token).is_some(), lock.latest())
    }

    /// The queue position of a waiting request; `None` if it does not wait any more.
    pub fn place(&self, ticket: TicketId) -> Option<Queued> {
        if self.state.upgrades.contains_key(&ticket) {
            return Some(self.upgrade_queued(ticket));
        }
        let waits = self.state.tickets.get(&ticket).is_some_and(|ticket| !ticket.is_granted());
        waits.then(|| self.queued(ticket))
    }

    /// The locks of the grant with this lease, given its hash. An API key with prefixes must cover all of them
    /// to use the lease.
    pub fn names_of_lease(&self, hash: &[u8; 32]) -> Vec<LockName> {
        let Some(id) = self.ticket_of_lease(hash) else { return vec![] };
        self.ticket(id).parts.as_slice().iter().map(|part| part.name.clone()).collect()
    }

    /// All grants in order of token.
    pub fn grants(&self) -> Vec<GrantView> {
        let mut grants = Vec::new();
        for (id, ticket) in self.state.tickets.iter().filter(|(_, ticket)| ticket.is_granted()) {
            let owner = ticket.display_owner(*id);
            let expires_at = self.expires_at(&ticket.life);
            grants.extend(ticket.parts.as_slice().iter().map(|part| GrantView {
                name: part.name.clone(),
                token: part.token,
                key: ticket.key.clone(),
                owner: owner.clone(),
                lease: ticket.lease.plain(),
                expires_in: expires_at.since(self.state.now),
            }));
        }
        grants.sort_by_key(|grant| grant.token);
        grants
    }

    pub(super) fn expires_at(&self, life: &TicketLife) -> Time {
        match life {
            TicketLife::Own { expires_at, .. } => *expires_at,
            TicketLife::Session(id) => {
                self.state.sessions.get(id).map_or(Time::ZERO, |session| session.expires_at)
            }
        }
    }

    /// An open session.
    pub fn session(&self, id: SessionId) -> Option<SessionView> {
        let session = self.state.sessions.get(&id)?;
        let now = self.state.now;
        let tickets = session.tickets.iter().map(|id| self.ticket(*id));
        let grants =
            tickets.filter(|ticket| ticket.is_granted()).flat_map(|ticket| ticket.parts.as_slice());
        let waits = || session.waiting.iter().flat_map(|id| self.ticket(id).parts.as_slice());
        Some(SessionView {
            id,
            note: session.note.clone(),
            key: session.key.clone(),
            ttl: session.ttl,
            idle_for: now.since(session.last_seen),
            expires_in: session.expires_at.since(now),
            grants: grants
                .take(limits::PAGE_MAX)
                .map(|part| (part.name.clone(), part.token))
                .collect(),
            waits: waits().take(limits::PAGE_MAX).map(|part| part.name.clone()).collect(),
            grant_count: session.held,
            wait_count: waits().count(),
            rows: self.rows_of(id),
        })
    }

    /// Open sessions of clients after the id `after`, in order of id.
    pub fn sessions(&self, after: Option<SessionId>, limit: usize) -> Vec<SessionView> {
        let from = after.map_or(std::ops::Bound::Unbounded, std::ops::Bound::Excluded);
        let all = self.state.sessions.range((from, std::ops::Bound::Unbounded));
        let ids = all.filter(|(_, it)| it.key != KeyName::of_redis_port()).map(|(id, _)| *id);
        ids.take(limit.min(limits::PAGE_MAX)).filter_map(|id| self.session(id)).collect()
    }

    /// Number of open sessions of clients.
    pub fn session_count(&self) -> usize {
        self.state.sessions.len() - self.usage(&KeyName::of_redis_port()).sessions as usize
    }

    /// Counts over the whole state.
    pub fn stats(&self) -> Stats {
        let now = self.state.now;
        let grants = self.index.usage.values().map(|usage| usage.held as usize).sum();
        let oldest_grant = self.index.granted.first().map(|((at, _), ())| now.since(*at));
        Stats {
            held: self.index.held_locks,
            waited: self.index.waited_locks.len(),
            idle: self.index.idle_locks,
            waiters: self.index.waiting.len() - self.index.uncounted_waiters
                + self.state.upgrades.len(),
            sessions: self.session_count(),
            grants,
            rows: self.rows_of_clients(),
            oldest_wait: self.oldest_wait().unwrap_or_default(),
            oldest_hold: oldest_grant.unwrap_or_default(),
        }
    }

    /// See [`Stats::oldest_wait`]. `None` if there is no such waiter.
    pub fn oldest_wait(&self) -> Option<Duration> {
        let first = self.index.waiting.iter().find(|id| !self.is_standby(**id))?;
        Some(self.ticket(*first).waited(self.state.now))
    }

    fn first_grant_of_owner(&self, ticket: &Ticket) -> Option<TicketId> {
        self.index.owners.get(&ticket.persistent_owner()?)?.held.iter().next()
    }

    /// What a lock is used for, by its next waiter, its first holder or its last grant.
    pub(super) fn purpose_of(&self, lock: &Lock) -> Option<Purpose> {
        if let Some(id) = lock.head().filter(|id| self.is_standby(*id)) {
            return self.purpose(id, self.ticket(id));
        }
        let Some((_, id)) = lock.holders().next() else {
            return self.last_run(lock).map(|_| Purpose::Job);
        };
        let holder = self.ticket(id);
        self.purpose(id, holder).filter(|_| self.first_grant_of_owner(holder) == Some(id))
    }

    /// The number of standbys, and the longest wait of the other waiters.
    pub(super) fn summarize_queue(
        &self,
        lock: &Lock,
        purpose: Option<Purpose>,
    ) -> (usize, Option<Duration>) {
        let waiters = || lock.queue().take(limits::PAGE_MAX);
        let standby = match purpose {
            Some(Purpose::Election) => waiters().filter(|id| self.is_standby(*id)).count(),
            Some(Purpose::Job) => {
                let places = waiters().filter_map(|id| self.stored_attributes(id)?.place);
                places.filter(|place| place.is_standby).count()
            }
            None => 0,
        };
        let first = waiters().find(|id| !self.is_standby(*id)).map(|id| self.ticket(id).arrived_at);
        let upgrade = lock.upgrade().map(|id| self.state.upgrades[&id].arrived_at);
        (standby, first.into_iter().chain(upgrade).min().map(|since| self.state.now.since(since)))
    }

    /// What an API key holds and waits for.
    pub fn usage(&self, key: &KeyName) -> Usage {
        self.index.usage.get(key).copied().unwrap_or_default()
    }
}
