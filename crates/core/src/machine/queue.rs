//! Decides which waiter gets a lock next: first come, first served, as in a fair readers-writer lock.
//!
//! A *ticket* is a stored request, with one *part* for each lock that it names. The part's *claim* says how much of
//! that lock it takes: all of it, a shared hold, or some permits. A ticket is granted when it is first in each of its
//! queues and each claim fits beside the holders. So a ticket for several locks holds none of them while it waits.
//! Ticket IDs rise with arrival, which gives all queues the same order.
//!
//! The invariant is that no ticket waits although it could be granted. So a rule that makes room, or removes a waiter,
//! must call `grant_waiters` in the same step. For example, A holds a lock shared, B waits to have it exclusively, and
//! C asks to share it. C would fit, but waits behind B, or a stream of readers could starve B. If B's wait times out, C
//! is granted at that moment.
//!
//! The order has two exceptions. A holder's upgrade from shared to exclusive goes before the queue, which could
//! otherwise wait for that holder forever. And a waiter in a session gets no grant while its client is disconnected,
//! and after a while is *passed over*: it keeps its position, but others overtake it until the client returns.

use std::collections::BTreeSet;
use std::time::Duration;

use super::state::deadlines::Due;
use super::state::lock::Lock;
use super::state::ticket::{MaybeTime, PASSED_OVER, TicketLife};
use super::{Attribution, Machine};
use crate::answer::{Ended, HeldBy, Holder, Queued};
use crate::change::{Action, Change, Settled};
use crate::claim::Claim;
use crate::id::TicketId;
use crate::text::LockName;

/// Most holders that a refusal lists.
const HOLDERS_REPORTED_MAX: usize = 100;
/// Longest delay that a refusal suggests before a new attempt.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
/// Shortest delay that a refusal suggests before a new attempt.
const RETRY_AFTER_MIN: Duration = Duration::from_millis(100);
/// Estimated hold time of a lock without history.
const DEFAULT_HOLD_TIME: Duration = Duration::from_secs(1);

impl Machine {
    /// Grants these locks to their waiters in order of arrival. A ticket for several locks stands in several
    /// queues, so its grant gives each of them a new first waiter.
    pub(super) fn grant_waiters(&mut self, names: impl IntoIterator<Item = LockName>) {
        let mut heads = BTreeSet::new();
        for name in names {
            self.grant_upgrade(&name);
            heads.extend(self.next_waiter(&name));
        }
        while let Some(id) = heads.pop_first() {
            if !self.is_next_for_all_locks(id) {
                continue;
            }
            let names: Vec<LockName> =
                self.ticket(id).parts.as_slice().iter().map(|p| p.name.clone()).collect();
            self.remove_from_queues(id, &names);
            self.grant(id);
            let outcome = Settled::Granted(Box::new(self.granted(id)));
            self.settle(id, outcome);
            heads.extend(names.iter().filter_map(|name| self.next_waiter(name)));
        }
    }

    fn next_waiter(&self, name: &LockName) -> Option<TicketId> {
        let lock = self.state.locks.get(name)?;
        // No claim is lighter than a shared one. Without room for that, the search of the queue is spared.
        let has_room = lock.upgrade().is_none() && self.fits_now(lock, Claim::Shared);
        if has_room { self.next_in_queue(lock) } else { None }
    }

    /// The first waiter whose client is connected or may still return soon.
    fn next_in_queue(&self, lock: &Lock) -> Option<TicketId> {
        match self.index.passed_over.is_empty() {
            true => lock.head(),
            false => lock.queue().find(|id| !self.index.passed_over.contains(id)),
        }
    }

    /// Whether a waiting ticket is first in each of its queues and fits in each of its locks. Excluded are tickets that
    /// end at this moment, because their grant would end at once and could keep the lock unavailable for a delay, and
    /// tickets whose client is disconnected.
    fn is_next_for_all_locks(&self, id: TicketId) -> bool {
        !self.is_about_to_end(id)
            && !self.is_absent(id)
            && self.ticket(id).parts.as_slice().iter().all(|part| {
                let lock = self.known_lock(&part.name);
                lock.upgrade().is_none()
                    && self.fits_now(lock, part.claim)
                    && self.next_in_queue(lock) == Some(id)
            })
    }

    fn is_about_to_end(&self, id: TicketId) -> bool {
        let (ticket, now) = (self.ticket(id), self.state.now);
        let session = ticket.session().and_then(|session| self.state.sessions.get(&session));
        ticket.grace_until().is_some_and(|at| at <= now)
            || session.is_some_and(|session| session.expires_at <= now)
    }

    /// Whether the lock has room for the claim and no delay keeps it unavailable. A lock without holders takes
    /// the size of its next request, unless an operator resized it.
    pub(super) fn fits_now(&self, lock: &Lock, claim: Claim) -> bool {
        let takes_any_size = !lock.is_held() && lock.resized().is_none();
        let is_open = lock.opens_at() <= self.state.now && !self.is_paused();
        is_open && (takes_any_size || lock.fits(claim))
    }

    fn remove_from_queues(&mut self, id: TicketId, names: &[LockName]) {
        self.unindex_ticket(id);
        for name in names {
            let lock = self.lock_mut(name);
            lock.dequeue(id);
            if lock.queue_length() == 0 {
                self.index.waited_locks.remove(name);
            }
        }
    }

    /// Grants a ticket its locks, each with a new token. The ticket must not be in any index; it is added.
    pub(super) fn grant(&mut self, id: TicketId) {
        let now = self.state.now;
        let parts = self.ticket(id).parts.as_slice().len();
        for index in 0..parts {
            let token = self.next_token();
            let part = &mut self.ticket_mut(id).parts.as_mut_slice()[index];
            part.token = token;
            let (name, claim) = (part.name.clone(), part.claim);
            self.add_holder(&name, claim, token, id);
        }
        let ticket = self.ticket_mut(id);
        ticket.granted_at = MaybeTime::at(now);
        ticket.depth = 1;
        if let TicketLife::Own { ttl, expires_at } = &mut ticket.life {
            *expires_at = now + ttl.get();
        }
        // `cold` has the rarely used fields. Only a ticket that has waited has `wait_until`.
        let was_queued = ticket.cold.as_mut().and_then(|cold| cold.wait_until.take()).is_some();
        let notifies_session = was_queued && ticket.session().is_some();
        self.index_ticket(id);
        for index in 0..parts {
            let name = self.ticket(id).parts.as_slice()[index].name.clone();
            self.record_change(id, &name, Action::Granted, Attribution::default());
            // Readers of the change feed recognize a grant from the queue by a waiting time above zero. A wait that
            // begins and ends in one batch has taken no time, so it is rounded up.
            if notifies_session && let Some(Change::Lock(change)) = self.applied.changes.last_mut()
            {
                change.micros = change.micros.max(1);
            }
        }
    }

    fn add_holder(&mut self, name: &LockName, claim: Claim, token: crate::Token, id: TicketId) {
        let lock = self.lock_mut(name);
        let first = !lock.is_held();
        if first && lock.resized().is_none() {
            lock.kind = claim.kind();
        }
        lock.add_holder(token, id, claim);
        if first {
            self.index.held_locks += 1;
        }
    }

    /// Ends a request whose client has not reconnected within its grace period. A waiter leaves the queue, and a grant
    /// that the client has never received is released.
    pub(super) fn abandon(&mut self, id: TicketId) {
        if self.state.upgrades.contains_key(&id) {
            let name = self.state.upgrades[&id].name.clone();
            self.refuse_upgrade(id, Ended::Cancelled, Attribution::default());
            return self.grant_waiters([name]);
        }
        if self.ticket(id).depth > 1 {
            // The owner has since acquired this reentrant lock again, and relies on it. Only the first acquire is
            // undone.
            self.set_grace(id, None);
            let first = self.ticket(id).cold.as_ref().and_then(|e| e.requests.first().copied());
            self.cancel_level(id, first);
            return;
        }
        self.end_cancelled(id);
    }

    /// Sets or clears the time by which the client of a waiter, or of a grant that it has not received, must reconnect.
    /// `PASSED_OVER` sets no deadline, but lets others overtake the waiter.
    pub(super) fn set_grace(&mut self, id: TicketId, at: Option<crate::Time>) {
        let before = match self.state.upgrades.get_mut(&id) {
            Some(upgrade) => std::mem::replace(&mut upgrade.grace_until, at),
            None => {
                let ticket = self.ticket_mut(id);
                if at.is_none() && ticket.cold.is_none() {
                    return;
                }
                let before = std::mem::replace(&mut ticket.cold_mut().grace_until, at);
                match (ticket.session(), at) {
                    (Some(session), Some(_)) => drop(self.index.disconnected.insert((session, id))),
                    (Some(session), None) => drop(self.index.disconnected.remove(&(session, id))),
                    (None, _) => {}
                }
                before
            }
        };
        if let Some(before) = before {
            self.index.deadlines.remove(before, Due::Grace(id));
            self.index.passed_over.remove(&id);
        }
        match at {
            Some(PASSED_OVER) => {
                self.index.passed_over.insert(id);
            }
            Some(at) => self.index.deadlines.add(at, Due::Grace(id)),
            None => {}
        }
    }

    /// The waiter's position. For several locks, the one that is farthest back.
    pub(super) fn queued(&self, id: TicketId) -> Queued {
        let ticket = self.ticket(id);
        let now = self.state.now;
        let positions = ticket.parts.as_slice().iter().map(|part| {
            let lock = self.known_lock(&part.name);
            let ahead = lock.position(id).unwrap_or(0) + usize::from(lock.upgrade().is_some());
            (ahead + 1, lock.queue_length())
        });
        let (position, queue_length) = positions.max().unwrap_or((1, 1));
        Queued {
            ticket: id,
            request: self.request_id(id),
            position,
            queue_length,
            waited: ticket.waited(now),
            wait_left: ticket.wait_until().map_or(Duration::ZERO, |until| until.since(now)),
        }
    }

    /// Why a waiting ticket has not got its locks. The ticket itself is not counted as a waiter.
    pub(super) fn blockers_of(&self, id: TicketId) -> HeldBy {
        let ticket = self.ticket(id);
        let wants: Vec<(&LockName, Claim)> =
            ticket.parts.as_slice().iter().map(|part| (&part.name, part.claim)).collect();
        let mut held = self.blocked_by(&wants, Some(id));
        held.waited = ticket.waited(self.state.now);
        held.queue_length = held.queue_length.saturating_sub(1);
        held
    }

    /// Why these claims are not available. `id` is the requesting ticket if it waits already.
    pub(super) fn blocked_by(&self, wants: &[(&LockName, Claim)], id: Option<TicketId>) -> HeldBy {
        let blocked: Vec<LockName> = wants
            .iter()
            .filter(|(name, claim)| !self.is_available(name, *claim, id))
            .map(|(name, _)| (*name).clone())
            .collect();
        let mut held = blocked.first().map(|name| self.held_by(name)).unwrap_or_default();
        held.blocked_by = blocked;
        held
    }

    /// Whether a request would get this lock at once: no other waiter is first, and the claim fits.
    pub(super) fn is_available(&self, name: &LockName, claim: Claim, id: Option<TicketId>) -> bool {
        let Some(lock) = self.state.locks.get(name) else { return !self.is_paused() };
        lock.upgrade().is_none()
            && self.fits_now(lock, claim)
            && self.next_in_queue(lock).is_none_or(|first| Some(first) == id)
    }

    /// The holders of a lock, as other clients may see them.
    pub fn held_by(&self, name: &LockName) -> HeldBy {
        let Some(lock) = self.state.locks.get(name) else {
            return HeldBy { blocked_by: vec![name.clone()], ..HeldBy::default() };
        };
        let holders: Vec<Holder> = lock
            .holders()
            .take(HOLDERS_REPORTED_MAX)
            .filter_map(|(_, id)| self.holder(id, name))
            .collect();
        let opens_in = lock.opens_at().since(self.state.now);
        HeldBy {
            retry_after: retry_after(lock, &holders).max(opens_in),
            holders,
            queue_length: lock.queue_length(),
            opens_in,
            blocked_by: vec![name.clone()],
            waited: Duration::ZERO,
        }
    }

    pub(super) fn holder(&self, id: TicketId, name: &LockName) -> Option<Holder> {
        let ticket = self.ticket(id);
        let part = ticket.part(name)?;
        let expires_at = match ticket.life {
            TicketLife::Own { expires_at, .. } => expires_at,
            TicketLife::Session(session) => self.state.sessions.get(&session)?.expires_at,
        };
        let redis_key = self.redis_key(id, ticket);
        Some(Holder {
            redis_details: redis_key.as_ref().and_then(|key| key.details.clone()),
            redis_value: redis_key.map(|key| key.value),
            token: part.token,
            claim: part.claim,
            owner: ticket.display_owner(id),
            session: ticket.session(),
            note: ticket.note.clone(),
            held_for: ticket.held_for(self.state.now),
            expires_in: expires_at.since(self.state.now),
        })
    }
}

/// Estimates when a new attempt is worthwhile: when the first holder releases, plus one turn for each waiter.
/// Many clients that do not wait may use this as their retry delay, so it grows if a holder stays longer than
/// usual.
fn retry_after(lock: &Lock, holders: &[Holder]) -> Duration {
    let turn = lock.average_hold().unwrap_or(DEFAULT_HOLD_TIME);
    let first_goes = match holders.first().map(|first| first.held_for) {
        Some(held) if held < turn => turn - held,
        // Half of the time that the holder has had so far, so that the retry interval grows by half each time.
        Some(held) => held / 2,
        None => Duration::ZERO,
    };
    // Not later than the first expiry, which needs no action of a holder.
    let soonest_end = holders.iter().map(|holder| holder.expires_in).min().unwrap_or_default();
    let waiters = u32::try_from(lock.queue_length()).unwrap_or(u32::MAX);
    let at_once = u32::try_from(holders.len().max(1)).unwrap_or(u32::MAX);
    let turns = turn.saturating_mul(waiters) / at_once;
    first_goes.min(soonest_end).saturating_add(turns).clamp(RETRY_AFTER_MIN, RETRY_AFTER_MAX)
}
