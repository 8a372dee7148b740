//! The state of one lock in a database, decoded and immutable.
//!
//! Two states of a lock share the tickets that have not changed between them. So they are cheap to compare, and a machine, an
//! index or a stored record can follow a long queue by its differences.

mod compact;
mod deadlock;
mod head;
mod loading;
mod restore;
mod ticket;

use std::collections::BTreeSet;
use std::sync::Arc;

pub use deadlock::{KnownRecords, RecordCycle, TicketGroup, cycle_in_records};
pub use head::RecordHead;
pub(super) use loading::LoadedRecord;
pub use restore::{MergeTimes, RecordProgress};
pub use ticket::RecordTicket;

use super::state::ticket::PASSED_OVER;
use crate::answer::Ended;
use crate::attributes::Attributes;
use crate::id::{LeaseKey, RequestKey, SessionId, TicketId, lease_key, short_lease_key};
use crate::job::Job;
use crate::job::past_runs;
use crate::purpose::Purpose;
use crate::text::{Note, Owner};
use crate::time::Time;

/// The state of one lock in a database, without its time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordState {
    head: RecordHead,
    /// In order of id.
    tickets: Vec<RecordTicket>,
}

/// A deadline in a lock's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Deadline {
    /// A grant without a session expires.
    Grant(TicketId),
    /// The grace period of a waiter or uncollected grant without a listener ends.
    Grace(TicketId),
    /// The wait of a request ends.
    Wait(TicketId),
    /// A delay ends, and the lock becomes available.
    Opens,
}

/// A holder or a waiter of the lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Participant {
    /// Its ticket.
    pub ticket: RecordTicket,
    /// Whether it holds the lock.
    pub holds: bool,
    /// The owner's name.
    pub owner: Owner,
    /// Its note.
    pub note: Option<Note>,
    /// Whether it waits as a [standby](crate::Attributes::is_standby).
    pub is_standby: bool,
}

impl RecordState {
    /// Joins the stored parts. If a ticket is missing, so is its upgrade.
    pub fn new(mut head: RecordHead, mut tickets: Vec<RecordTicket>) -> Self {
        tickets.sort_by_key(|ticket| ticket.id);
        head.upgrades.retain(|_, upgrade| tickets.iter().any(|it| it.id == upgrade.ticket));
        RecordState { head, tickets }
    }

    /// All but the tickets.
    pub fn head(&self) -> &RecordHead {
        &self.head
    }

    /// Holders and waiters, in order of arrival.
    pub fn tickets(&self) -> &[RecordTicket] {
        &self.tickets
    }

    /// The index of a ticket in [`Self::tickets`].
    pub fn position(&self, id: TicketId) -> Option<usize> {
        self.tickets.binary_search_by_key(&id, |ticket| ticket.id).ok()
    }

    /// The tickets that `other` lacks, or has in another form.
    pub fn tickets_not_in(&self, other: &Self) -> impl Iterator<Item = &RecordTicket> {
        let mut others = other.tickets.iter().peekable();
        self.tickets.iter().filter(move |ticket| {
            while others.next_if(|other| other.id < ticket.id).is_some() {}
            others.peek() != Some(ticket)
        })
    }

    /// The ids of all tickets, then those of upgrades.
    pub fn ids(&self) -> impl Iterator<Item = TicketId> {
        self.tickets.iter().map(|ticket| ticket.id).chain(self.head.upgrades.keys().copied())
    }

    /// Whether there is a ticket or upgrade with this id.
    pub fn has_id(&self, id: TicketId) -> bool {
        self.position(id).is_some() || self.head.upgrades.contains_key(&id)
    }

    /// The ticket of a live lease.
    pub fn ticket_of_lease(&self, hash: &[u8; 32]) -> Option<&RecordTicket> {
        self.tickets.iter().find(|ticket| ticket.lease() == lease_key(hash))
    }

    /// The [short keys](short_lease_key) of the last leases that have ended.
    pub fn ended_leases(&self) -> impl Iterator<Item = LeaseKey> {
        self.head.ended_leases.iter().map(|(key, _)| short_lease_key(key))
    }

    /// Whether the grant with this lease is among the last that have ended, and was released.
    pub fn was_released(&self, lease: &LeaseKey) -> bool {
        let mut leases = self.head.ended_leases.iter();
        let found = leases.rfind(|(key, _)| short_lease_key(key) == short_lease_key(lease));
        found.is_some_and(|(_, it)| it.ended == Ended::Released)
    }

    /// The sessions of all tickets.
    pub fn sessions(&self) -> BTreeSet<SessionId> {
        self.tickets.iter().filter_map(RecordTicket::session).collect()
    }

    /// All deadlines of a record that was written at `now`. A renewal always changes the time of its deadline, so other
    /// servers can recognise it.
    pub fn deadlines(&self, now: Time) -> Vec<(Deadline, Time)> {
        let mut deadlines = Vec::new();
        for ticket in &self.tickets {
            let (id, grace_until) = (ticket.id, ticket.grace_until.filter(|at| *at != PASSED_OVER));
            deadlines.extend(ticket.expires_at().map(|at| (Deadline::Grant(id), at)));
            deadlines.extend(grace_until.map(|at| (Deadline::Grace(id), at)));
            deadlines.extend(ticket.inner().wait_until().map(|at| (Deadline::Wait(id), at)));
        }
        for (&id, upgrade) in &self.head.upgrades {
            deadlines.extend(upgrade.grace_until.map(|at| (Deadline::Grace(id), at)));
            deadlines.push((Deadline::Wait(id), upgrade.wait_until));
        }
        deadlines.extend(self.delays(now).map(|at| (Deadline::Opens, at)));
        deadlines
    }

    /// How often a grant of the record was shortened. After that, a renewal can give a deadline a time that it had
    /// before, so equal times mean the same deadline only while this number is the same.
    pub fn shortenings(&self) -> u64 {
        self.head.extensions.shortenings
    }

    /// Whether the lock has no holder, no waiter and no delay.
    pub fn is_unused(&self, now: Time) -> bool {
        self.tickets.is_empty() && self.delays(now).next().is_none()
    }

    /// The number of the latest token.
    pub fn tokens_used(&self) -> u64 {
        self.head.grants
    }

    /// Lets new tokens and revisions begin above `floor`.
    pub fn raise_floor(self: &mut Arc<Self>, floor: u64) {
        if self.head.grants.min(self.head.revision) < floor {
            let head = &mut Arc::make_mut(self).head;
            (head.grants, head.revision) = (head.grants.max(floor), head.revision.max(floor));
        }
    }

    /// The job with the name of the lock.
    pub fn job(&self) -> Option<&Arc<Job>> {
        self.head.extensions.jobs.values().next()
    }

    /// Whether a scheduled job holds the lock, or was its last holder.
    pub fn has_run(&self) -> bool {
        let past = &self.head.extensions.history_attributes;
        let holders = self.tickets.iter().filter(|ticket| ticket.is_granted());
        holders.filter_map(|it| self.attributes(it)?.purpose).any(|it| it == Purpose::Job)
            || self.head.locks.iter().any(|(_, lock)| past_runs::last_run(lock, past).is_some())
    }

    /// When the first waiter that is no standby has arrived.
    pub fn waiting_since(&self) -> Option<Time> {
        let first = self.tickets.iter().find(|it| !it.is_granted() && !self.is_standby(it))?;
        Some(first.inner().arrived_at)
    }

    /// Whether an owner holds the lock.
    pub fn is_held_by(&self, owner_hash: RequestKey) -> bool {
        self.tickets.iter().any(|it| it.is_granted() && it.owner_hash() == Some(owner_hash))
    }

    /// The holders and waiters. A holder that waits for an upgrade is both.
    pub fn participants(&self) -> Vec<Participant> {
        let party = |(ticket, holds): (&RecordTicket, bool)| Participant {
            ticket: ticket.clone(),
            holds,
            owner: ticket.inner().display_owner(ticket.id),
            note: ticket.inner().note.clone(),
            is_standby: self.is_standby(ticket),
        };
        self.claims().map(party).collect()
    }

    /// Each ticket, and whether it holds. One with an upgrade also waits.
    fn claims(&self) -> impl Iterator<Item = (&RecordTicket, bool)> {
        let upgrades = self.head.upgrades.values().filter_map(|it| self.position(it.ticket));
        let tickets = self.tickets.iter().map(|ticket| (ticket, ticket.is_granted()));
        tickets.chain(upgrades.map(|position| (&self.tickets[position], false)))
    }

    fn delays(&self, now: Time) -> impl Iterator<Item = Time> {
        self.head.locks.iter().map(|(_, lock)| lock.opens_at()).filter(move |at| *at > now)
    }

    fn is_standby(&self, ticket: &RecordTicket) -> bool {
        !ticket.is_granted() && self.attributes(ticket).is_some_and(|it| it.is_standby())
    }

    fn attributes(&self, ticket: &RecordTicket) -> Option<Attributes> {
        let has_lock = || ticket.owner_hash().is_some_and(|it| self.is_held_by(it));
        ticket.inner().shown_attributes(ticket.fields().attributes.as_deref(), has_lock)
    }
}
