//! Moves a machine from one state of a record to another, and saves its changes. Unchanged tickets stay in its indexes.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;

use super::{RecordHead, RecordState, RecordTicket};
use crate::id::TicketId;
use crate::machine::state::deadlines::NamedDeadline;
use crate::machine::state::extensions::Extensions;
use crate::machine::state::lock::Lock;
use crate::machine::{Machine, Mode};
use crate::stored::format::FormatVersion;
use crate::text::LockName;
use crate::time::Time;

/// The state that a machine has loaded or saved last.
#[derive(Clone, Debug, Default)]
pub(crate) struct LoadedRecord {
    state: Option<Arc<RecordState>>,
    /// The tickets that may have been added, changed or removed since.
    changed: BTreeSet<TicketId>,
    /// See [`Machine::set_undelivered`].
    pub(in crate::machine) undelivered: BTreeSet<TicketId>,
    /// See [`Machine::pause_grants`].
    pub(in crate::machine) is_paused: bool,
    /// See [`Machine::find_outer_locks`].
    pub(in crate::machine) outer_locks: BTreeMap<TicketId, LockName>,
}

impl RecordState {
    /// Copies all of a machine, and leaves it unchanged. [`Machine::save`] copies only what has changed.
    pub fn of(Machine { state, extensions, .. }: &Machine) -> Self {
        let tickets =
            state.tickets.keys().filter_map(|id| RecordTicket::of(state, extensions, *id, None));
        RecordState { head: RecordHead::of(state, extensions), tickets: tickets.collect() }
    }
}

impl Machine {
    /// Takes the state of a record that was written at `now`. The machine must be new, or must have been saved after its last
    /// change. Afterwards no session is attached.
    pub fn load(&mut self, record: &Arc<RecordState>, now: Time, format: FormatVersion) {
        assert!(self.loaded.changed.is_empty(), "the machine was saved");
        let before = self.loaded.state.replace(record.clone()).unwrap_or_default();
        let is_loaded = Arc::ptr_eq(&before, record) && self.state.now == now;
        (self.mode, self.format, self.state.now) = (Mode::SingleRecord, format, now);
        if !is_loaded {
            self.unload_head();
            before.tickets_not_in(record).for_each(|ticket| self.unload_ticket(ticket));
            record.tickets_not_in(&before).for_each(|ticket| self.load_ticket(ticket));
            self.load_head(record);
            self.loaded.changed.clear();
        }
        self.detach_sessions(|session| {
            session.expires_at = Time::MAX;
            if !session.sequences.is_empty() {
                session.sequences = Default::default();
            }
            session.tickets.is_empty()
        });
    }

    /// The state to write. It shares the unchanged tickets with the one that was loaded.
    pub fn save(&mut self) -> Arc<RecordState> {
        self.state.ended_leases.shorten_keys();
        self.trim_record();
        let LoadedRecord { state, changed, .. } = take(&mut self.loaded);
        let mut tickets = state.map(|before| before.tickets.clone()).unwrap_or_default();
        for id in changed {
            let found = tickets.binary_search_by_key(&id, |ticket| ticket.id);
            let before = found.ok().map(|index| &tickets[index]);
            match (found, RecordTicket::of(&self.state, &self.extensions, id, before)) {
                (Ok(index), Some(ticket)) => tickets[index] = ticket,
                (Ok(index), None) => drop(tickets.remove(index)),
                (Err(index), Some(ticket)) => tickets.insert(index, ticket),
                (Err(_), None) => {}
            }
        }
        let saved = RecordState { head: RecordHead::of(&self.state, &self.extensions), tickets };
        self.loaded.state.insert(Arc::new(saved)).clone()
    }

    /// Must accompany each change of a ticket, its requests, its attributes or its parent.
    pub(in crate::machine) fn mark_changed(&mut self, id: TicketId) {
        if self.mode == Mode::SingleRecord {
            self.loaded.changed.insert(id);
        }
    }

    fn unload_head(&mut self) {
        while let Some((&id, _)) = self.state.upgrades.first_key_value() {
            self.remove_upgrade(id);
        }
        for (name, lock) in take(&mut self.state.locks).iter() {
            self.index
                .deadlines
                .remove_named(lock.opens_at(), NamedDeadline::LockOpens(name.clone()));
        }
        (self.index.held_locks, self.index.idle_locks) = (0, 0);
        self.index.waited_locks.clear();
        self.state.requests.keep_last(0);
        self.state.ended_leases.keep_last(0);
    }

    fn load_head(&mut self, RecordState { head, tickets }: &RecordState) {
        let state = &mut self.state;
        (state.grants, state.revision) = (head.grants, head.revision);
        state.tickets_made = head.tickets_made;
        head.ended_requests.iter().for_each(|ended| state.requests.restore(ended));
        for (key, lease) in &head.ended_leases {
            state.ended_leases.remember(*key, lease.clone());
        }
        for (name, lock) in &head.locks {
            state.locks.insert(name.clone(), with_tickets(name, lock.clone(), tickets));
        }
        let Extensions { nested, ticket_attributes, .. } = take(&mut self.extensions);
        self.extensions = Extensions { nested, ticket_attributes, ..head.extensions.clone() };
        for (id, upgrade) in &head.upgrades {
            self.state.upgrades.insert(*id, upgrade.clone());
            self.lock_mut(&upgrade.name).set_upgrade(Some(*id));
            self.index_upgrade(*id);
        }
        self.index_locks();
    }

    fn unload_ticket(&mut self, stored: &RecordTicket) {
        self.unindex_ticket(stored.id);
        self.state.tickets.remove(&stored.id);
        self.extensions.nested.remove(stored.id);
        self.extensions.ticket_attributes.remove(&stored.id);
        stored.fields().requests.iter().for_each(|(key, _)| self.state.requests.erase(key));
    }

    fn load_ticket(&mut self, stored: &RecordTicket) {
        let (id, fields, mut ticket) = (stored.id, stored.fields(), stored.inner().clone());
        if stored.grace_until.is_some() {
            ticket.cold_mut().grace_until = stored.grace_until;
        }
        if let Some(session) = ticket.session() {
            self.session_beside_record(session, &ticket.key);
        }
        if let Some(parent) = fields.parent {
            self.extensions.nested.insert(id, parent);
        }
        self.extensions.ticket_attributes.extend(fields.attributes.clone().map(|it| (id, *it)));
        fields.requests.iter().for_each(|(key, record)| self.state.requests.insert(*key, *record));
        self.state.tickets.insert(id, ticket);
        self.index_ticket(id);
    }
}

/// Gives a lock its holders and its queue.
fn with_tickets(name: &LockName, mut lock: Lock, tickets: &[RecordTicket]) -> Lock {
    let mut holders = Vec::new();
    for ticket in tickets {
        match ticket.inner().part(name) {
            Some(part) if ticket.is_granted() => holders.push((part.token, ticket.id, part.claim)),
            Some(_) => lock.enqueue(ticket.id),
            None => {}
        }
    }
    lock.restore_holders(&holders);
    lock
}
