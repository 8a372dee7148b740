//! Snapshots: the whole state as bytes, without the indexes.

use super::Machine;
use super::state::State;
use super::state::deadlines::NamedDeadline;
use crate::id::{SessionId, TicketId};
use crate::stored::state::{BadSnapshot, Content, decode_snapshot, encode_snapshot};
use crate::text::KeyName;

impl Machine {
    /// The whole state as bytes: equal states give equal bytes.
    pub fn snapshot(&self) -> Vec<u8> {
        encode_snapshot(self.format, &self.state, &self.tables, &self.extensions)
    }

    /// Number of records in a snapshot that have no low limit: locks, tickets, sessions, request ids, attributes, rows, jobs.
    /// The time to make a snapshot is proportional to it.
    pub fn records(&self) -> usize {
        let State { locks, tickets, sessions, requests, .. } = &self.state;
        let attributes = self.extensions.ticket_attributes.len();
        attributes
            + locks.len()
            + tickets.len()
            + sessions.len()
            + requests.len()
            + self.row_count()
            + self.extensions.jobs.len()
    }

    /// The machine as it was when the snapshot was made.
    pub fn restore(bytes: &[u8]) -> Result<Self, BadSnapshot> {
        let Content { format, state, tables, extensions } = decode_snapshot(bytes)?;
        let mut machine = Machine { format, state, tables, extensions, ..Machine::default() };
        machine.build_indexes();
        machine.index_rows();
        Ok(machine)
    }

    pub(super) fn build_indexes(&mut self) {
        let tickets: Vec<TicketId> = self.state.tickets.keys().copied().collect();
        for id in tickets {
            self.index_ticket(id);
        }
        let upgrades: Vec<TicketId> = self.state.upgrades.keys().copied().collect();
        for id in upgrades {
            self.index_upgrade(id);
        }
        let sessions: Vec<SessionId> = self.state.sessions.keys().copied().collect();
        for id in sessions {
            self.index_session(id);
        }
        let keys: Vec<KeyName> = self.state.keys.keys().cloned().collect();
        for name in keys {
            self.index_key(&name);
        }
        self.index_locks();
    }

    pub(super) fn index_locks(&mut self) {
        let now = self.state.now;
        for (name, lock) in self.state.locks.iter() {
            self.index.held_locks += usize::from(lock.is_held());
            if lock.queue_length() > 0 {
                self.index.waited_locks.insert(name.clone());
            }
            if self.last_run(lock).is_some() || self.job(name).is_some() {
                self.index.job_locks.insert(name.clone());
            }
            self.index.idle_locks += usize::from(lock.idle_since().is_some());
            if lock.opens_at() > now {
                self.index
                    .deadlines
                    .add_named(lock.opens_at(), NamedDeadline::LockOpens(name.clone()));
            }
        }
    }
}
