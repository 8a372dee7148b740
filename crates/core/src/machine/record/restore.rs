//! Merges a state that a server remembers into a record whose database has lost writes.
//!
//! The stored state is an earlier point of the remembered history, followed by writes after the loss. Those grant nothing,
//! and their tickets have [higher ids](RecordState::skip_ticket_ids) than all lost ones.

use std::sync::Arc;

use super::{RecordHead, RecordState, RecordTicket};
use crate::id::{RequestKey, Token, short_lease_key};
use crate::machine::state::lock::Lock;
use crate::machine::state::requests::EndedRequest;
use crate::machine::state::ticket::{PASSED_OVER, TicketLife};
use crate::text::LockName;
use crate::time::Time;

/// The last grant and the last ticket of a lock. If it was unused then, all up to these have ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordProgress {
    /// 0 before the first grant.
    pub token: Token,
    tickets_made: u64,
}

/// The same moment on the clocks of the two states.
#[derive(Clone, Copy, Debug)]
pub struct MergeTimes {
    /// On the clock of the stored state.
    pub stored: Time,
    /// On the clock of the remembered state, which is also that of the result.
    pub remembered: Time,
}

impl MergeTimes {
    /// A time of the stored state on the clock of the result.
    fn convert(self, at: Time) -> Time {
        let later = self.remembered + at.since(self.stored);
        if at == PASSED_OVER { at } else { later.before(self.stored.since(at)) }
    }
}

impl RecordState {
    /// How far its history has come.
    pub fn progress(&self) -> RecordProgress {
        let token = self.lock().and_then(Lock::latest).unwrap_or_default();
        RecordProgress { token, tickets_made: self.head.tickets_made }
    }

    /// Lets the ids of new tickets begin above `floor`.
    pub fn skip_ticket_ids(self: &mut Arc<Self>, floor: u64) {
        if self.head.tickets_made < floor {
            Arc::make_mut(self).head.tickets_made = floor;
        }
    }

    /// Whether this state is from before the lock was unused with this progress.
    pub fn is_before(&self, unused: RecordProgress) -> bool {
        let has_ended_ticket = self.tickets.iter().any(|it| it.id.0 <= unused.tickets_made);
        let token = self.progress().token;
        token < unused.token || (token == unused.token && has_ended_ticket)
    }

    /// What is known of the later state in which the lock was unused with this progress.
    #[must_use]
    pub fn when_unused(&self, name: &LockName, unused: RecordProgress) -> Self {
        let mut lock = self.lock().cloned().unwrap_or_default();
        lock.set_latest(unused.token);
        let (locks, tickets_made) = (vec![(name.clone(), lock)], unused.tickets_made);
        let grants = self.head.grants.max(unused.token.get());
        Self::new(RecordHead { locks, tickets_made, grants, ..self.head.clone() }, Vec::new())
    }

    /// The remembered state, with what has happened to this one since the loss. This one must not have the later grant.
    /// `has_had` tells whether this one has had a remembered waiter.
    #[must_use]
    pub fn merge(
        &self,
        remembered: &Self,
        times: MergeTimes,
        has_had: impl Fn(&RecordTicket) -> bool,
    ) -> Self {
        let kept = remembered.tickets.iter().filter_map(|ticket| match self.position(ticket.id) {
            Some(position) => Some(ticket.with_renewals_of(&self.tickets[position], times)),
            None if self.has_ended(ticket, &has_had) => None,
            None => Some(ticket.clone()),
        });
        let is_new =
            |it: &&RecordTicket| !it.is_granted() && it.id.0 > remembered.head.tickets_made;
        let mut tickets = Vec::from_iter(kept);
        // A client may have repeated its request at a server that did not know it.
        let new = self.tickets.iter().filter(is_new);
        let is_repeated =
            |it: &RecordTicket| it.request_keys().any(|key| has_request(&tickets, key));
        let new = Vec::from_iter(new.filter(|it| !is_repeated(it)));
        tickets.extend(new.into_iter().map(|waiter| waiter.converted(times)));
        let mut head = self.head.merge(&remembered.head, &tickets, times);
        // The requests of dropped tickets stay ended, so that their repetitions are not executed.
        let is_dropped = |key| has_request(&remembered.tickets, key) && !has_request(&tickets, key);
        let ended = self.head.ended_requests.iter().filter(|it| is_dropped(it.key));
        head.ended_requests
            .extend(ended.map(|it| EndedRequest { at: times.remembered, ..it.clone() }));
        Self::new(head, tickets)
    }

    fn lock(&self) -> Option<&Lock> {
        self.head.locks.first().map(|(_, lock)| lock)
    }

    /// Whether a ticket that this state lacks has ended here. Otherwise its creation was lost.
    fn has_ended(&self, ticket: &RecordTicket, has_had: impl Fn(&RecordTicket) -> bool) -> bool {
        let Some(token) = ticket.token() else {
            let is_ended = |key| self.head.ended_requests.iter().any(|it| it.key == key);
            return has_had(ticket) || ticket.request_keys().any(is_ended);
        };
        token <= self.progress().token
            || self.ended_leases().any(|lease| lease == short_lease_key(&ticket.lease()))
    }
}

impl RecordHead {
    fn merge(&self, remembered: &Self, tickets: &[RecordTicket], times: MergeTimes) -> Self {
        let mut head = remembered.clone();
        head.grants = head.grants.max(self.grants);
        head.revision = head.revision.max(self.revision);
        head.tickets_made = head.tickets_made.max(self.tickets_made);
        // All servers count the time of each grant anew, because two renewals may have the same deadline.
        head.extensions.shortenings =
            head.extensions.shortenings.max(self.extensions.shortenings) + 1;
        head.merge_lock(self, !tickets.is_empty(), times);

        let is_known = |lease| remembered.ended_leases.iter().any(|(known, _)| known == lease);
        head.ended_leases.extend(self.ended_leases.iter().filter(|it| !is_known(&it.0)).cloned());

        let new_upgrades = self.upgrades.iter().filter(|(id, _)| id.0 > remembered.tickets_made);
        for (id, upgrade) in new_upgrades.filter(|_| remembered.upgrades.is_empty()) {
            let upgrade = head.upgrades.entry(*id).or_insert(upgrade.clone());
            upgrade.arrived_at = times.convert(upgrade.arrived_at);
            upgrade.wait_until = times.convert(upgrade.wait_until);
            upgrade.grace_until = upgrade.grace_until.map(|at| times.convert(at));
        }

        // The run in progress of one state may have ended in the other.
        let has_its_run = |head: &&Self| {
            let job = head.extensions.jobs.values().next();
            job.is_some_and(|job| {
                job.active.as_ref().is_none_or(|run| tickets.iter().any(|it| it.id == run.ticket))
            })
        };
        let with_job = [remembered, self].into_iter().find(has_its_run);
        head.extensions.jobs = with_job.map(|it| it.extensions.jobs.clone()).unwrap_or_default();
        head
    }

    /// Keeps the longer delay.
    fn merge_lock(&mut self, stored: &Self, has_tickets: bool, times: MergeTimes) {
        if self.locks.is_empty() {
            self.locks.clone_from(&stored.locks);
            self.locks.iter_mut().for_each(|(_, lock)| lock.set_opens_at(Time::ZERO));
        }
        let Some((_, lock)) = self.locks.first_mut() else { return };
        let delay = stored.locks.iter().map(|(_, it)| it.opens_at()).find(|at| *at > times.stored);
        if let Some(at) = delay {
            lock.set_opens_at(lock.opens_at().max(times.convert(at)));
        }
        if has_tickets {
            lock.mark_busy();
        }
    }
}

impl RecordTicket {
    fn request_keys(&self) -> impl Iterator<Item = RequestKey> {
        self.fields().requests.iter().map(|(key, _)| *key)
    }

    /// A remembered ticket with the later deadline. It has a grace period only if no client has shown up in either state.
    fn with_renewals_of(&self, stored: &Self, times: MergeTimes) -> Self {
        let mut merged = self.changed(|ticket| {
            if let TicketLife::Own { expires_at, .. } = &mut ticket.life
                && let Some(renewed) = stored.expires_at()
            {
                *expires_at = times.convert(renewed).max(*expires_at);
            }
        });
        if stored.is_granted() && stored.grace_until.is_none() {
            merged.grace_until = None;
        }
        merged
    }

    /// A stored waiter on the clock of the result.
    fn converted(&self, times: MergeTimes) -> Self {
        let mut converted = self.changed(|ticket| {
            ticket.arrived_at = times.convert(ticket.arrived_at);
            if let Some(cold) = &mut ticket.cold {
                cold.wait_until = cold.wait_until.map(|at| times.convert(at));
            }
        });
        converted.grace_until = self.grace_until.map(|at| times.convert(at));
        converted
    }
}

fn has_request(tickets: &[RecordTicket], key: RequestKey) -> bool {
    tickets.iter().flat_map(RecordTicket::request_keys).any(|it| it == key)
}
