//! Snapshots: the whole state as bytes, without the indexes.

use super::Machine;
use super::state::State;
use super::state::deadlines::NamedDeadline;
use super::state::nested::Nested;
use super::state::tables::Tables;
use crate::id::{SessionId, TicketId};
use crate::text::KeyName;
use crate::version::FormatVersion;

/// First byte of a snapshot, raised with each change of the format.
const VERSION: u8 = 4;

/// The format before there were tables. It is read as a state without tables.
const VERSION_WITHOUT_TABLES: u8 = 3;

/// A snapshot or record cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum BadSnapshot {
    /// The snapshot was written by an incompatible version of the program.
    #[error("the snapshot has format {found}, this program reads format {VERSION}")]
    Version {
        /// The format of the snapshot.
        found: u8,
    },
    /// The bytes are not a valid snapshot.
    #[error("the snapshot cannot be read: {0}")]
    Unreadable(#[from] postcard::Error),
}

impl Machine {
    /// The whole state as bytes: equal states give equal bytes.
    pub fn snapshot(&self) -> Vec<u8> {
        let bytes = vec![VERSION];
        let whole = (&self.state, &self.tables, &self.nested, self.format);
        postcard::to_extend(&whole, bytes).expect("plain data can be written to memory")
    }

    /// Number of records in a snapshot that have no low limit: locks, tickets, sessions, request ids and rows.
    /// The time to make a snapshot is proportional to it.
    pub fn records(&self) -> usize {
        let State { locks, tickets, sessions, requests, .. } = &self.state;
        locks.len() + tickets.len() + sessions.len() + requests.len() + self.row_count()
    }

    /// The machine as it was when the snapshot was made.
    pub fn restore(bytes: &[u8]) -> Result<Self, BadSnapshot> {
        match bytes.split_first() {
            Some((&VERSION, rest)) => {
                let ((state, tables), rest) = postcard::take_from_bytes::<(State, Tables)>(rest)?;
                // Snapshots of the first programs with this format end here.
                let (nested, rest) = match rest.is_empty() {
                    true => (Nested::default(), rest),
                    false => postcard::take_from_bytes(rest)?,
                };
                let format = match rest.is_empty() {
                    true => FormatVersion::FIRST,
                    false => postcard::from_bytes(rest)?,
                };
                let mut machine = Machine { tables, nested, format, ..Machine::indexed(state) };
                machine.index_rows();
                Ok(machine)
            }
            Some((&VERSION_WITHOUT_TABLES, rest)) => {
                Ok(Machine::indexed(postcard::from_bytes(rest)?))
            }
            Some((&found, _)) => Err(BadSnapshot::Version { found }),
            None => Err(postcard::Error::DeserializeUnexpectedEnd.into()),
        }
    }

    pub(super) fn indexed(state: State) -> Self {
        let mut machine = Machine { state, ..Machine::default() };
        let tickets: Vec<TicketId> = machine.state.tickets.keys().copied().collect();
        for id in tickets {
            machine.index_ticket(id);
        }
        let upgrades: Vec<TicketId> = machine.state.upgrades.keys().copied().collect();
        for id in upgrades {
            machine.index_upgrade(id);
        }
        let sessions: Vec<SessionId> = machine.state.sessions.keys().copied().collect();
        for id in sessions {
            machine.index_session(id);
        }
        let keys: Vec<KeyName> = machine.state.keys.keys().cloned().collect();
        for name in keys {
            machine.index_key(&name);
        }
        machine.index_locks();
        machine
    }

    fn index_locks(&mut self) {
        let now = self.state.now;
        for (name, lock) in self.state.locks.iter() {
            self.index.held_locks += usize::from(lock.is_held());
            if lock.queue_length() > 0 {
                self.index.waited_locks.insert(name.clone());
            }
            if lock.last_run().is_some() {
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{Acquire, Batch, Command, Time};

    #[test]
    fn snapshot_without_tables_is_read() {
        let mut machine = Machine::new();
        let deploy = Acquire::exclusive("deploy", Duration::from_secs(30));
        machine.apply(&Batch::at(Time::ZERO, vec![Command::Acquire(Box::new(deploy))]));
        let old = postcard::to_extend(&machine.state, vec![VERSION_WITHOUT_TABLES]);
        let restored = Machine::restore(&old.expect("it can be written")).expect("it is read");
        assert_eq!(restored.snapshot(), machine.snapshot());
    }
}
