//! The end of grants and waits. Release, expiry, session end and breaks all use these functions, so each of
//! them updates holders, indexes, history, request memory and the feed in the same way.

use std::time::Duration;

use super::state::deadlines::{Due, NamedDeadline};
use super::state::ended_leases::EndedLease;
use super::state::lock::PastGrant;
use super::state::ticket::{PASSED_OVER, Ticket, TicketLife};
use super::{Attribution, Machine, Mode};
use crate::answer::{Ended, Granted, GrantedLock, Lost, LostGrant, LostReason};
use crate::change::Action;
use crate::id::{TicketId, Token, lease_key};
use crate::limits;
use crate::purpose::Purpose;
use crate::text::LockName;
use crate::time::Time;

impl Machine {
    /// Why the lease is not valid any more.
    pub(super) fn lost(&self, hash: &[u8; 32]) -> Lost {
        match self.state.ended_leases.get(hash) {
            Some(ended) => Lost {
                reason: ended.reason(),
                ended_ago: self.ended_ago(ended),
                token: Some(ended.token),
            },
            None => Lost { reason: LostReason::Unknown, ended_ago: Duration::ZERO, token: None },
        }
    }

    /// Machine time stands still while nothing has a deadline, so the date in the lock's history can show more.
    fn ended_ago(&self, ended: &EndedLease) -> Duration {
        let lock = ended.name.as_ref().and_then(|name| self.state.locks.get(name));
        let past = lock.and_then(|lock| lock.history().find(|past| past.token == ended.token));
        let by_date = past.map_or(Duration::ZERO, |past| self.state.wall.since(past.wall));
        self.state.now.since(ended.at).max(by_date)
    }

    /// Like [`Self::lost`], but reveals nothing if the lease belongs to another lock than the one that the
    /// client named.
    pub(super) fn lost_for_lock(&self, hash: &[u8; 32], named: Option<&LockName>) -> Lost {
        if self.is_of_other_lock(hash, named) { self.lost(&[0; 32]) } else { self.lost(hash) }
    }

    /// Whether an ended lease belonged to one lock, and not to the one that the client named.
    pub(super) fn is_of_other_lock(&self, hash: &[u8; 32], named: Option<&LockName>) -> bool {
        let held = self.state.ended_leases.get(hash).and_then(|lease| lease.name.as_ref());
        held.zip(named).is_some_and(|(held, named)| held != named)
    }

    /// Ends a ticket and grants its locks to the next waiters.
    pub(super) fn end_and_grant_next(
        &mut self,
        id: TicketId,
        ended: Ended,
        attribution: Attribution<'_>,
    ) {
        let names = self.end(id, ended, attribution);
        self.grant_waiters(names);
    }

    /// Ends a granted or waiting ticket. Returns its locks. The caller grants them to waiters, once for
    /// several tickets.
    pub(super) fn end(
        &mut self,
        id: TicketId,
        ended: Ended,
        attribution: Attribution<'_>,
    ) -> Vec<LockName> {
        let names: Vec<LockName> =
            self.ticket(id).parts.as_slice().iter().map(|part| part.name.clone()).collect();
        for name in &names {
            self.end_lock(id, name, ended, attribution);
        }
        self.remove_ticket(id, ended, attribution);
        names
    }

    /// Ends one lock of a ticket. The ticket itself stays.
    pub(super) fn end_lock(
        &mut self,
        id: TicketId,
        name: &LockName,
        ended: Ended,
        attribution: Attribution<'_>,
    ) {
        if self.ticket(id).is_granted() {
            self.end_upgrade(id, name, ended, attribution);
            self.end_run(id, name, ended, attribution);
            self.record_change(id, name, ended.action(), attribution);
            self.free_lock(id, name, ended, attribution);
        } else {
            self.record_change(id, name, Action::Left, attribution);
            let lock = self.lock_mut(name);
            lock.dequeue(id);
            if lock.queue_length() == 0 {
                self.index.waited_locks.remove(name);
            }
        }
        self.mark_idle_if_unused(name);
    }

    fn free_lock(
        &mut self,
        id: TicketId,
        name: &LockName,
        ended: Ended,
        attribution: Attribution<'_>,
    ) {
        let now = self.state.now;
        let past = self.past_grant(id, name, ended, attribution);
        let ticket = self.ticket(id);
        let part = ticket.part(name).expect("the ticket holds it").clone();
        let opens_at = self.apply_date(id, name, ended, opens_at(ticket, ended, now));
        let lock = self.add_to_history(id, name, past);
        lock.remove_holder(part.token, part.claim);
        let unheld = !lock.is_held();
        if unheld {
            self.index.held_locks -= 1;
        }
        if opens_at > now && !self.loaded.undelivered.contains(&id) {
            self.delay_next_grant(name, opens_at);
        }
    }

    /// Keeps the lock unavailable until a point in time. Only the latest such time counts, because the state
    /// stores only one.
    fn delay_next_grant(&mut self, name: &LockName, until: Time) {
        let lock = self.lock_mut(name);
        let before = lock.opens_at();
        if until <= before {
            return;
        }
        lock.set_opens_at(until);
        self.index.deadlines.remove_named(before, NamedDeadline::LockOpens(name.clone()));
        self.index.deadlines.add_named(until, NamedDeadline::LockOpens(name.clone()));
    }

    /// Ends the delay that keeps a lock unavailable. Returns whether there was one.
    pub(super) fn end_delay(&mut self, name: &LockName, attribution: Attribution<'_>) -> bool {
        let had_delay = self.remove_delay(name);
        if had_delay {
            self.record_lock_change(name, Action::Opened, attribution);
        }
        had_delay
    }

    /// Like [`Self::end_delay`], without a change in the feed.
    pub(super) fn remove_delay(&mut self, name: &LockName) -> bool {
        let now = self.state.now;
        let Some(lock) = self.state.locks.get_mut(name) else { return false };
        let before = lock.opens_at();
        if before > now {
            lock.set_opens_at(now);
            self.index.deadlines.remove_named(before, NamedDeadline::LockOpens(name.clone()));
        }
        before > now
    }

    /// The history entry for one lock of an ending grant.
    pub(super) fn past_grant(
        &self,
        id: TicketId,
        name: &LockName,
        ended: Ended,
        attribution: Attribution<'_>,
    ) -> PastGrant {
        let (now, ticket) = (self.state.now, self.ticket(id));
        PastGrant {
            token: ticket.part(name).expect("the ticket holds it").token,
            owner: ticket.display_owner(id),
            note: ticket.note.clone(),
            waited: ticket.waited(now),
            held: ticket.held_for(now),
            ended,
            at: now,
            wall: self.state.wall,
            by: attribution.by.cloned(),
            reason: attribution.reason.cloned(),
            key: self.format.has_history_keys().then(|| ticket.key.clone()),
        }
    }

    /// Adds a lock without holders and waiters to the list of idle locks, which are removed later.
    pub(super) fn mark_idle_if_unused(&mut self, name: &LockName) {
        let now = self.state.now;
        let lock = self.lock_mut(name);
        if !lock.is_idle() || lock.idle_since().is_some() {
            return;
        }
        if lock.mark_idle(now) {
            self.state.idle.push_back((now, name.clone()));
        }
        self.index.idle_locks += 1;
    }

    /// Removes a ticket from the state and the indexes. Remembers how its requests and its lease ended.
    pub(super) fn remove_ticket(
        &mut self,
        id: TicketId,
        ended: Ended,
        attribution: Attribution<'_>,
    ) {
        self.unindex_ticket(id);
        self.extensions.nested.remove(id);
        self.extensions.ticket_attributes.remove(&id);
        let ticket = self.state.tickets.remove(&id).expect("an indexed ticket exists");
        let token =
            ticket.parts.as_slice().first().map(|part| part.token).filter(|_| ticket.is_granted());
        if let Some(cold) = &ticket.cold {
            // A record keeps the request numbers of few sessions, and may have dropped this one while the ticket lasted.
            if let (Mode::SingleRecord, Some(text)) = (self.mode, &cold.request)
                && cold
                    .requests
                    .iter()
                    .any(|key| self.state.requests.get(key).is_some_and(|it| it.numbered))
            {
                self.mark_number_used(Self::number_of(ticket.session(), text));
            }
            for request in &cold.requests {
                self.state.requests.end(*request, ended, token, self.state.now, &ticket.key);
            }
        }
        if let Some(token) = token {
            self.remember_lease(&ticket, ended, token, attribution);
        }
        if ended == Ended::Released
            && self.mode == Mode::Complete
            && let Some(number) = token.and(ticket.request_number(None))
            && let Some(session) = ticket.session().and_then(|it| self.state.sessions.get_mut(&it))
        {
            session.remember_release(number);
        }
        if let (Some(session), Some(_)) = (ticket.session(), token)
            && let Some(reason) = loss_reported_to_session(ended, attribution)
        {
            self.record_loss(session, &ticket, &reason);
        }
    }

    fn remember_lease(
        &mut self,
        ticket: &Ticket,
        ended: Ended,
        token: Token,
        attribution: Attribution<'_>,
    ) {
        let operator = attribution.operator_action().map(Box::new);
        let now = self.state.now;
        let name = match ticket.parts.as_slice() {
            // A single record has only one lock, so its name is not needed.
            [part] if self.mode == Mode::Complete => Some(part.name.clone()),
            _ => None,
        };
        let lease =
            EndedLease { ended, at: now, held: ticket.held_for(now), token, name, operator };
        self.state.ended_leases.remember(lease_key(&ticket.lease.hash()), lease);
    }

    fn record_loss(&mut self, session: crate::SessionId, ticket: &Ticket, reason: &LostReason) {
        let now = self.state.now;
        let Some(session) = self.state.sessions.get_mut(&session) else { return };
        for part in ticket.parts.as_slice() {
            if session.lost.len() == limits::LOST_GRANTS_MAX {
                session.lost.pop_front();
            }
            let lost =
                LostGrant { name: part.name.clone(), token: part.token, reason: reason.clone() };
            session.lost.push_back((now, lost));
        }
    }

    /// A grant as it is returned to the client.
    pub(super) fn granted(&self, id: TicketId) -> Granted {
        let ticket = self.ticket(id);
        let (ttl, expires_at) = match ticket.life {
            TicketLife::Own { ttl, expires_at } => (ttl.get(), expires_at),
            TicketLife::Session(session) => {
                let session =
                    self.state.sessions.get(&session).expect("a ticket's session is alive");
                (session.ttl, session.expires_at)
            }
        };
        Granted {
            ticket: id,
            locks: granted_locks(ticket),
            lease: ticket.lease.plain(),
            owner: ticket.display_owner(id),
            session: ticket.session(),
            request: self.request_id_of_grant(id),
            ttl,
            expires_at,
            now: self.state.now,
            waited: ticket.waited(self.state.now),
            depth: ticket.depth,
            was_standby: self.shown_attributes(id, ticket).is_some_and(|it| it.is_standby()),
        }
    }

    /// Adds a ticket to every index. [`Self::unindex_ticket`] reverses it.
    pub(super) fn index_ticket(&mut self, id: TicketId) {
        self.mark_changed(id);
        let ticket = self.state.tickets.get(&id).expect("the ticket was stored");
        let purpose = self.purpose(id, ticket);
        if let Some(owner) = ticket.persistent_owner() {
            let owned = self.index.owners.entry(owner).or_default();
            let tickets = if ticket.is_granted() { &mut owned.held } else { &mut owned.waiting };
            tickets.insert(id);
        }
        let usage = self.index.usage.entry(ticket.key.clone()).or_default();
        self.index.leases.insert(lease_key(&ticket.lease.hash()), id);
        let deadlines = &mut self.index.deadlines;
        if let Some(at) = ticket.granted_at.get() {
            self.index.granted.insert((at, id), ());
            usage.held += ticket.parts.as_slice().len() as u32;
            if purpose == Some(Purpose::Job) {
                let names = ticket.parts.as_slice().iter().map(|part| part.name.clone());
                self.index.job_locks.extend(names);
            }
            if let TicketLife::Own { expires_at, .. } = ticket.life {
                deadlines.add(expires_at, Due::Grant(id));
            }
        } else {
            usage.waiting += 1;
            self.index.waiting.insert(id);
            self.index.uncounted_waiters += usize::from(ticket.is_uncounted());
            self.index.nested_pool_waiters.extend(ticket.lease_above_pool().map(|it| (it, id)));
            if let Some(until) = ticket.wait_until() {
                deadlines.add(until, Due::Wait(id));
            }
        }
        if let Some((session, _)) = ticket.session().zip(ticket.grace_until()) {
            self.index.disconnected.insert((session, id));
        }
        match ticket.grace_until() {
            Some(PASSED_OVER) => {
                self.index.passed_over.insert(id);
            }
            Some(at) => deadlines.add(at, Due::Grace(id)),
            None => {}
        }
        if let Some(session) = ticket.session()
            && let Some(session) = self.state.sessions.get_mut(&session)
        {
            session.add_ticket(id, ticket);
        }
    }

    /// Removes a ticket from every index.
    pub(super) fn unindex_ticket(&mut self, id: TicketId) {
        self.mark_changed(id);
        let ticket = self.state.tickets.get(&id).expect("an indexed ticket exists");
        if let Some(owner) = ticket.persistent_owner()
            && let Some(owned) = self.index.owners.get_mut(&owner)
        {
            owned.held.remove(id);
            owned.waiting.remove(id);
            if owned.held.is_empty() && owned.waiting.is_empty() {
                self.index.owners.remove(&owner);
            }
        }
        let usage = self.index.usage.get_mut(&ticket.key).expect("a ticket's key is counted");
        let deadlines = &mut self.index.deadlines;
        self.index.leases.remove(&lease_key(&ticket.lease.hash()));
        if let Some(at) = ticket.granted_at.get() {
            self.index.granted.remove(&(at, id));
            usage.held -= ticket.parts.as_slice().len() as u32;
            if let TicketLife::Own { expires_at, .. } = ticket.life {
                deadlines.remove(expires_at, Due::Grant(id));
            }
        } else {
            usage.waiting -= 1;
            self.index.waiting.remove(&id);
            self.index.uncounted_waiters -= usize::from(ticket.is_uncounted());
            if let Some(lease) = ticket.lease_above_pool() {
                self.index.nested_pool_waiters.remove(&(lease, id));
            }
            if let Some(until) = ticket.wait_until() {
                deadlines.remove(until, Due::Wait(id));
            }
        }
        if let Some(at) = ticket.grace_until() {
            deadlines.remove(at, Due::Grace(id));
            self.index.passed_over.remove(&id);
            if let Some(session) = ticket.session() {
                self.index.disconnected.remove(&(session, id));
            }
        }
        if *usage == crate::Usage::default() {
            self.index.usage.remove(&ticket.key);
        }
        if let Some(session) = ticket.session()
            && let Some(session) = self.state.sessions.get_mut(&session)
        {
            session.remove_ticket(id, ticket);
        }
    }
}

impl Ended {
    /// The change that reports the end of a grant.
    pub fn action(self) -> Action {
        match self {
            Ended::Released | Ended::Cancelled | Ended::TimedOut | Ended::Over => Action::Released,
            Ended::Expired => Action::Expired,
            Ended::SessionEnded => Action::SessionEnded,
            Ended::Broken => Action::Broken,
            Ended::HandedOver => Action::HandedOver,
        }
    }
}

pub(super) fn granted_locks(ticket: &Ticket) -> Vec<GrantedLock> {
    let parts = ticket.parts.as_slice().iter();
    parts
        .map(|part| GrantedLock { name: part.name.clone(), claim: part.claim, token: part.token })
        .collect()
}

/// When the lock becomes available after this end of a grant. `lock_delay` applies if the holder did not
/// release, `at_least` counts from the grant and applies always.
fn opens_at(ticket: &Ticket, ended: Ended, now: Time) -> Time {
    let Some(cold) = &ticket.cold else { return now };
    let from_grant = ticket.granted_at.get().unwrap_or(now) + cold.at_least;
    match ended {
        Ended::Expired | Ended::SessionEnded => from_grant.max(now + cold.lock_delay),
        _ => from_grant,
    }
}

/// The loss that the session's next keep-alives report, if the grant ended without the client's doing.
fn loss_reported_to_session(ended: Ended, attribution: Attribution<'_>) -> Option<LostReason> {
    match ended {
        Ended::Broken => attribution.operator_action().map(LostReason::Broken),
        Ended::HandedOver => Some(LostReason::HandedOver),
        Ended::Expired => Some(LostReason::Expired),
        _ => None,
    }
}
