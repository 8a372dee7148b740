//! The stored forms of the state: three of a snapshot, and two of the record of one lock.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::format::FormatVersion;
use crate::machine::state::State;
use crate::machine::state::extensions::Extensions;
use crate::machine::state::lock::Lock;
use crate::machine::state::tables::Tables;
use crate::sections::Sections;
use crate::text::KeyName;

/// A snapshot begins with its format version. All versions without sections share this byte.
const SNAPSHOT_WITHOUT_SECTIONS: u8 = 4;
/// The form before there were tables.
const SNAPSHOT_WITHOUT_TABLES: u8 = 3;
/// Without sections, a record begins with the time zero; with them, with its format version.
const RECORD_WITHOUT_SECTIONS: u8 = 0;

/// The tag of the section with the API keys of history entries. In memory they are in the entries, which are encoded by
/// position.
const HISTORY_KEYS: u32 = 7;

/// A snapshot or record cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum BadSnapshot {
    /// The snapshot was written by an incompatible version of the program.
    #[error(
        "the snapshot has format {found}, but this program reads formats up to {}: install a newer version of Tenure",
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

/// The content of a snapshot or record. A record has no tables.
#[derive(Default)]
pub(crate) struct Content {
    pub(crate) format: FormatVersion,
    pub(crate) state: State,
    pub(crate) tables: Tables,
    pub(crate) extensions: Extensions,
}

/// A node can take a snapshot before it has replayed the raise of the format, so each version can be written.
pub(crate) fn encode_snapshot(
    format: FormatVersion,
    state: &State,
    tables: &Tables,
    extensions: &Extensions,
) -> Vec<u8> {
    if format >= FormatVersion::SECTIONS {
        return encode(&(format, state, tables, sections_of(state, extensions)));
    }
    let content = (SNAPSHOT_WITHOUT_SECTIONS, state, tables, &extensions.nested);
    // At the end, where programs that do not know the number ignore it.
    if format == FormatVersion::FIRST { encode(&content) } else { encode(&(content, format)) }
}

pub(crate) fn decode_snapshot(bytes: &[u8]) -> Result<Content, BadSnapshot> {
    let mut content = Content::default();
    match bytes.split_first() {
        Some((&SNAPSHOT_WITHOUT_TABLES, rest)) => content.state = postcard::from_bytes(rest)?,
        Some((&SNAPSHOT_WITHOUT_SECTIONS, mut rest)) => {
            ((content.state, content.tables), rest) = postcard::take_from_bytes(rest)?;
            (content.extensions.nested, rest) = take_or_default(rest)?;
            (content.format, _) = take_or_default(rest)?;
        }
        _ => {
            (content.format, content.state, content.tables, content.extensions) =
                decode_with_sections(bytes)?;
            content.restore_history_keys()?;
        }
    }
    Ok(content)
}

/// The time of the state must be zero.
pub(crate) fn encode_record(
    format: FormatVersion,
    state: &State,
    extensions: &Extensions,
) -> Vec<u8> {
    encode(&(format.max(FormatVersion::SECTIONS), state, sections_of(state, extensions)))
}

pub(crate) fn decode_record(bytes: &[u8]) -> Result<Content, BadSnapshot> {
    let mut content = Content { format: FormatVersion::FIRST_OF_RECORDS, ..Content::default() };
    if bytes.first() == Some(&RECORD_WITHOUT_SECTIONS) {
        let mut rest;
        (content.state, rest) = postcard::take_from_bytes(bytes)?;
        (content.extensions.shortenings, rest) = take_or_default(rest)?;
        (content.extensions.ticket_attributes, _) = take_or_default(rest)?;
    } else {
        (content.format, content.state, content.extensions) = decode_with_sections(bytes)?;
        content.restore_history_keys()?;
    }
    Ok(content)
}

/// The extensions, and the keys of all history entries in run-length encoding.
fn sections_of(state: &State, extensions: &Extensions) -> Sections {
    let mut runs: Vec<(Option<&KeyName>, usize)> = Vec::new();
    for past in state.locks.values().flat_map(Lock::history) {
        match runs.last_mut() {
            Some((key, count)) if *key == past.key.as_ref() => *count += 1,
            _ => runs.push((past.key.as_ref(), 1)),
        }
    }
    // Earlier format versions have no keys, and must not get the section.
    runs.pop_if(|(key, _)| key.is_none());
    let mut sections = Sections::from(extensions);
    sections.put(HISTORY_KEYS, &runs);
    sections
}

impl Content {
    /// Moves the keys from their section to the history entries that were just decoded.
    fn restore_history_keys(&mut self) -> postcard::Result<()> {
        let runs: Vec<(Option<KeyName>, usize)> = self.extensions.unknown.take(HISTORY_KEYS)?;
        let keys = runs.into_iter().flat_map(|(key, count)| std::iter::repeat_n(key, count));
        for (past, key) in self.state.locks.values_mut().flat_map(Lock::history_mut).zip(keys) {
            past.key = key;
        }
        Ok(())
    }
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_stdvec(value).expect("plain data can be written to memory")
}

/// Decodes data that begins with its format version, if that has sections and is known.
fn decode_with_sections<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, BadSnapshot> {
    let format: FormatVersion = postcard::from_bytes(bytes)?;
    if !(FormatVersion::SECTIONS..=FormatVersion::LATEST).contains(&format) {
        return Err(BadSnapshot::Version { found: u8::try_from(format.get()).unwrap_or(u8::MAX) });
    }
    Ok(postcard::from_bytes(bytes)?)
}

/// Decodes a value that earlier programs did not append. Returns the bytes after it, too.
fn take_or_default<T: DeserializeOwned + Default>(bytes: &[u8]) -> postcard::Result<(T, &[u8])> {
    if bytes.is_empty() { Ok((T::default(), bytes)) } else { postcard::take_from_bytes(bytes) }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{Acquire, Batch, Command, Machine, Time};

    #[test]
    fn snapshot_without_tables_is_read() {
        let mut machine = Machine::new();
        let deploy = Acquire::exclusive("deploy", Duration::from_secs(30));
        machine.apply(&Batch::at(Time::ZERO, vec![Command::Acquire(Box::new(deploy))]));
        let state = decode_snapshot(&machine.snapshot()).unwrap().state;
        let restored = Machine::restore(&encode(&(SNAPSHOT_WITHOUT_TABLES, state))).unwrap();
        assert_eq!(restored.snapshot(), machine.snapshot());
    }
}
