//! Stores the attributes of tickets and history entries, and finds them for views.

use super::Machine;
use super::state::lock::{Lock, PastGrant};
use super::state::ticket::{Ticket, TicketLife};
use crate::attributes::{Attributes, RedisKey};
use crate::id::{LeaseRecord, TicketId};
use crate::job::past_runs;
use crate::marks;
use crate::purpose::Purpose;
use crate::text::LockName;

impl Machine {
    /// Stores the attributes of a new ticket.
    pub(super) fn store_attributes(&mut self, id: TicketId, given: &Attributes) {
        if given.is_empty() {
            return;
        }
        let mut attributes = given.clone();
        if attributes.purpose == Some(Purpose::Election) {
            attributes.has_other_lock |= self.has_other_lock(id, self.ticket(id));
        }
        self.extensions.ticket_attributes.insert(id, attributes);
    }

    /// Resets the attributes that a command makes obsolete, and adds those that it brings.
    pub(super) fn update_attributes(
        &mut self,
        id: TicketId,
        given: &Attributes,
        reset: impl FnOnce(&mut Attributes),
    ) {
        self.mark_changed(id);
        let all = &mut self.extensions.ticket_attributes;
        if let Some(stored) = all.get_mut(&id) {
            reset(stored);
        }
        if !given.is_empty() {
            all.entry(id).or_default().merge(given);
        }
    }

    /// Adds an ending grant to the history of a lock, with its attributes. Returns the lock.
    pub(super) fn add_to_history(
        &mut self,
        id: TicketId,
        name: &LockName,
        past: PastGrant,
    ) -> &mut Lock {
        if let Some(kept) = self.stored_attributes(id).and_then(Attributes::for_history) {
            self.extensions.history_attributes.insert(past.token, kept);
        }
        let lock = self.state.locks.get_mut(name).expect("a ticket's lock exists");
        if let Some(oldest) = lock.remember(past) {
            self.extensions.history_attributes.remove(&oldest);
        }
        lock
    }

    /// Removes all but the latest `max` history entries of a lock, with their attributes.
    pub(super) fn trim_history(&mut self, name: &LockName, max: usize) {
        let Some(lock) = self.state.locks.get_mut(name) else { return };
        for past in lock.history().rev().skip(max) {
            self.extensions.history_attributes.remove(&past.token);
        }
        lock.trim_history(max);
    }

    /// The attributes that the changes of a ticket have.
    pub(super) fn shown_attributes(&self, id: TicketId, ticket: &Ticket) -> Option<Attributes> {
        ticket.shown_attributes(self.stored_attributes(id), || self.has_other_lock(id, ticket))
    }

    pub(super) fn past_attributes(&self, past: &PastGrant) -> Option<Attributes> {
        let stored = self.extensions.history_attributes.get(&past.token);
        marks::stored_or_marked(stored, || marks::of_grant(&past.owner, past.note.as_ref()))
    }

    pub(super) fn purpose(&self, id: TicketId, ticket: &Ticket) -> Option<Purpose> {
        self.shown_attributes(id, ticket)?.purpose
    }

    /// Whether a ticket waits as a standby.
    pub(super) fn is_standby(&self, id: TicketId) -> bool {
        let ticket = self.ticket(id);
        !ticket.is_granted() && self.shown_attributes(id, ticket).is_some_and(|it| it.is_standby())
    }

    /// The last grant of a lock, if it was a run of a scheduled job.
    pub(super) fn last_run<'a>(&self, lock: &'a Lock) -> Option<&'a PastGrant> {
        past_runs::last_run(lock, &self.extensions.history_attributes)
    }

    pub(super) fn redis_key(&self, id: TicketId, ticket: &Ticket) -> Option<RedisKey> {
        match (self.stored_attributes(id), &ticket.lease, ticket.life) {
            (Some(Attributes { redis_value: Some(value), has_no_ttl, redis_details, .. }), ..) => {
                Some(RedisKey {
                    value: value.clone(),
                    has_no_ttl: *has_no_ttl,
                    details: redis_details.clone(),
                })
            }
            (stored, LeaseRecord::Hashed(lease), TicketLife::Own { ttl, .. }) => {
                let key = marks::redis_key(lease, ticket.note.as_ref()?, ttl.get())?;
                Some(RedisKey { details: stored.and_then(|it| it.redis_details.clone()), ..key })
            }
            _ => None,
        }
    }

    pub(super) fn stored_attributes(&self, id: TicketId) -> Option<&Attributes> {
        self.extensions.ticket_attributes.get(&id)
    }

    fn has_other_lock(&self, id: TicketId, ticket: &Ticket) -> bool {
        let owned = ticket.persistent_owner().and_then(|owner| self.index.owners.get(&owner));
        owned.is_some_and(|owned| owned.held.iter().any(|held| held != id))
    }
}

impl Ticket {
    /// Its stored attributes, or those of its marks.
    pub(super) fn shown_attributes(
        &self,
        stored: Option<&Attributes>,
        has_other_lock: impl FnOnce() -> bool,
    ) -> Option<Attributes> {
        marks::stored_or_marked(stored, || {
            let marked = marks::of_grant(self.named_owner()?, self.note.as_ref())?;
            let has_other_lock = marked.is_standby() && has_other_lock();
            Some(Attributes { has_other_lock, ..marked })
        })
    }
}
