//! Snapshots: the whole state as bytes, without the indexes.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Machine;
use super::state::State;
use super::state::deadlines::NamedDeadline;
use crate::id::{SessionId, TicketId};
use crate::text::KeyName;
use crate::version::FormatVersion;

/// A snapshot begins with its format version. All versions without sections share this byte.
const VERSION_WITHOUT_SECTIONS: u8 = 4;

/// The format before there were tables. It is read as a state without tables.
const VERSION_WITHOUT_TABLES: u8 = 3;

/// A snapshot or record cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum BadSnapshot {
    /// The snapshot was written by an incompatible version of the program.
    #[error(
        "the snapshot has format {found}, this program reads formats up to {}",
        FormatVersion::LATEST
    )]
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
        let Machine { state, tables, extensions, format, .. } = self;
        if *format >= FormatVersion::SECTIONS {
            return encode(&(format, state, tables, self.stored_sections()));
        }
        let content = (VERSION_WITHOUT_SECTIONS, state, tables, &extensions.nested);
        // At the end, where programs that do not know the number ignore it.
        if *format == FormatVersion::FIRST { encode(&content) } else { encode(&(content, format)) }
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
        let mut machine = Machine::default();
        match bytes.split_first() {
            Some((&VERSION_WITHOUT_TABLES, rest)) => machine.state = postcard::from_bytes(rest)?,
            Some((&VERSION_WITHOUT_SECTIONS, mut rest)) => {
                ((machine.state, machine.tables), rest) = postcard::take_from_bytes(rest)?;
                (machine.extensions.nested, rest) = take_or_default(rest)?;
                (machine.format, _) = take_or_default(rest)?;
            }
            _ => {
                (machine.format, machine.state, machine.tables, machine.extensions) =
                    decode_with_sections(bytes)?;
                machine.restore_history_keys()?;
            }
        }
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

    fn index_locks(&mut self) {
        let now = self.state.now;
        for (name, lock) in self.state.locks.iter() {
            self.index.held_locks += usize::from(lock.is_held());
            if lock.queue_length() > 0 {
                self.index.waited_locks.insert(name.clone());
            }
            if self.last_run(lock).is_some() {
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

pub(super) fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_stdvec(value).expect("plain data can be written to memory")
}

/// Decodes data that begins with its format version, if that has sections and is known.
pub(super) fn decode_with_sections<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, BadSnapshot> {
    let format: FormatVersion = postcard::from_bytes(bytes)?;
    if !(FormatVersion::SECTIONS..=FormatVersion::LATEST).contains(&format) {
        return Err(BadSnapshot::Version { found: u8::try_from(format.get()).unwrap_or(u8::MAX) });
    }
    Ok(postcard::from_bytes(bytes)?)
}

/// Decodes a value that earlier programs did not append. Returns the bytes after it, too.
pub(super) fn take_or_default<T: DeserializeOwned + Default>(
    bytes: &[u8],
) -> postcard::Result<(T, &[u8])> {
    if bytes.is_empty() { Ok((T::default(), bytes)) } else { postcard::take_from_bytes(bytes) }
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
