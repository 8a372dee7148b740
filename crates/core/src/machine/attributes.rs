//! Stores the attributes of tickets and history entries, and finds them for views.

use super::Machine;
use super::state::lock::{Lock, PastGrant};
use super::state::ticket::{Ticket, TicketLife};
use crate::answer::Ended;
use crate::attributes::{Attributes, MarkReader, RedisKey};
use crate::id::{LeaseRecord, TicketId};
use crate::purpose::Purpose;
use crate::text::LockName;

impl Machine {
    /// Sets the reader for grants without stored attributes. It looks at every lock once.
    pub fn set_mark_reader(&mut self, marks: MarkReader) {
        self.marks = marks;
        let is_run = |(_, id)| self.purpose(id, self.ticket(id)) == Some(Purpose::Job);
        let is_job = |lock: &Lock| self.last_run(lock).is_some() || lock.holders().any(is_run);
        let jobs = self.state.locks.iter().filter(|(_, lock)| is_job(lock));
        self.index.job_locks = jobs.map(|(name, _)| name.clone()).collect();
    }

    /// See [`Self::set_mark_reader`].
    pub fn mark_reader(&self) -> MarkReader {
        self.marks
    }

    /// Stores the attributes of a new ticket.
    pub(super) fn store_attributes(&mut self, id: TicketId, given: Option<&Attributes>) {
        let Some(mut attributes) = given.cloned() else { return };
        if attributes.purpose == Some(Purpose::Election) {
            attributes.has_other_lock |= self.has_other_lock(id, self.ticket(id));
        }
        self.extensions.ticket_attributes.insert(id, attributes);
    }

    /// Resets the attributes that a command makes obsolete, and adds those that it brings.
    pub(super) fn update_attributes(
        &mut self,
        id: TicketId,
        given: Option<&Attributes>,
        reset: impl FnOnce(&mut Attributes),
    ) {
        let all = &mut self.extensions.ticket_attributes;
        if let Some(stored) = all.get_mut(&id) {
            reset(stored);
        }
        if let Some(given) = given {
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
        stored_or_marked(self.stored_attributes(id), || {
            let marked = self.marks.attributes(ticket.named_owner()?, ticket.note.as_ref())?;
            let has_other_lock = marked.is_standby() && self.has_other_lock(id, ticket);
            Some(Attributes { has_other_lock, ..marked })
        })
    }

    pub(super) fn past_attributes(&self, past: &PastGrant) -> Option<Attributes> {
        let stored = self.extensions.history_attributes.get(&past.token);
        stored_or_marked(stored, || self.marks.attributes(&past.owner, past.note.as_ref()))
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
        let has_begun = |past: &&PastGrant| {
            self.extensions.history_attributes.get(&past.token).is_none_or(|it| !it.has_not_begun)
        };
        let last = lock.history().rfind(has_begun)?;
        if self.was_run(last) { Some(last) } else { self.run_extended_by(lock, last) }
    }

    /// The run that was handed over to a grant which then expired. A client that exits during a run does that, so that the
    /// lock stays held until its process has ended.
    pub(super) fn run_extended_by<'a>(
        &self,
        lock: &'a Lock,
        past: &PastGrant,
    ) -> Option<&'a PastGrant> {
        if past.ended != Ended::Expired {
            return None;
        }
        let previous = lock.history().rfind(|other| other.token < past.token)?;
        let is_handed_over = previous.ended == Ended::HandedOver && previous.note == past.note;
        (is_handed_over && self.was_run(previous)).then_some(previous)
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
            (_, LeaseRecord::Hashed(lease), TicketLife::Own { ttl, .. }) => {
                (self.marks.redis_key)(lease, ticket.note.as_ref()?, ttl.get())
            }
            _ => None,
        }
    }

    fn was_run(&self, past: &PastGrant) -> bool {
        self.past_attributes(past).is_some_and(|it| it.purpose == Some(Purpose::Job))
    }

    fn stored_attributes(&self, id: TicketId) -> Option<&Attributes> {
        self.extensions.ticket_attributes.get(&id)
    }

    fn has_other_lock(&self, id: TicketId, ticket: &Ticket) -> bool {
        let owned = ticket.persistent_owner().and_then(|owner| self.index.owners.get(&owner));
        owned.is_some_and(|owned| owned.held.iter().any(|held| held != id))
    }
}

/// A grant from before the format was raised has no stored purpose, but a renewal may have stored other attributes.
fn stored_or_marked(
    stored: Option<&Attributes>,
    marked: impl FnOnce() -> Option<Attributes>,
) -> Option<Attributes> {
    let Some(mut stored) = stored.and_then(Attributes::for_history) else { return marked() };
    if stored.purpose.is_none()
        && let Some(marked) = marked()
    {
        stored.merge(&marked);
    }
    Some(stored)
}
