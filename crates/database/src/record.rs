//! What all records have in common: encoding, format and authors.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tenure_core::Sections;
use tenure_store::Key;

/// The first byte of every record. Raised when the format changes.
const FORMAT: u8 = 1;
/// Room for the record of a lock without waiters, so that its buffer does not grow step by step.
const BUFFER_BYTES: usize = 2_048;
/// Coordinators whose latest write a record lists.
const WRITERS_MAX: usize = 16;

const META: &str = "meta";

/// The key of the format and the epoch.
pub(crate) fn meta_key() -> Key {
    Key::new(META).expect("a word is a key")
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum BadRecord {
    #[error("the record has format {found}, this program reads format {FORMAT}")]
    Format { found: u8 },
    #[error("the record cannot be read: {0}")]
    Unreadable(#[from] postcard::Error),
    #[error("the record cannot be read: {0}")]
    Machine(#[from] tenure_core::BadSnapshot),
    #[error("{key}: {why}")]
    At { key: String, why: Box<BadRecord> },
}

impl BadRecord {
    /// Adds the key of the record to the message.
    pub(crate) fn at(self, key: &Key) -> Self {
        BadRecord::At { key: key.as_str().to_owned(), why: Box::new(self) }
    }
}

pub(crate) fn encode<T: Serialize>(record: &T) -> Bytes {
    let mut buffer = Vec::with_capacity(BUFFER_BYTES);
    buffer.push(FORMAT);
    let bytes = postcard::to_extend(record, buffer);
    bytes.expect("plain data can be written to memory").into()
}

pub(crate) fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, BadRecord> {
    match bytes.split_first() {
        Some((&FORMAT, rest)) => Ok(postcard::from_bytes(rest)?),
        Some((&found, _)) => Err(BadRecord::Format { found }),
        None => Err(postcard::Error::DeserializeUnexpectedEnd.into()),
    }
}

/// Decodes the first fields of a record.
pub(crate) fn decode_beginning<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, BadRecord> {
    match bytes.split_first() {
        Some((&FORMAT, rest)) => Ok(postcard::take_from_bytes(rest)?.0),
        Some((&found, _)) => Err(BadRecord::Format { found }),
        None => Err(postcard::Error::DeserializeUnexpectedEnd.into()),
    }
}

/// Decodes a record and the sections in which it may end. To add them, encode the pair.
pub(crate) fn decode_with_sections<'a, T: Deserialize<'a>>(
    bytes: &'a [u8],
) -> Result<(T, Sections), BadRecord> {
    decode::<()>(bytes)?;
    let (record, rest) = postcard::take_from_bytes(&bytes[1..])?;
    Ok((record, if rest.is_empty() { Sections::default() } else { postcard::from_bytes(rest)? }))
}

/// Identifies a write: a coordinator and the serial number of the write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Author {
    /// A random number of the coordinator.
    pub(crate) writer: u64,
    /// Raised with every write that the coordinator attempts.
    pub(crate) serial: u64,
}

impl Author {
    /// Whether this write was executed, by the bytes of a record that begins with its authors.
    pub(crate) fn authorship_in(self, bytes: &[u8]) -> Authorship {
        match decode_beginning::<Authors>(bytes) {
            Ok(authors) => authors.authorship_of(self),
            Err(_) => Authorship::Forgotten,
        }
    }
}

/// The latest write of each coordinator, so that a write without a response can be recognised.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Authors(Vec<Author>);

/// What a record says of a write without a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Authorship {
    /// It was executed.
    Ours,
    /// It was not executed, and cannot be any more.
    NotOurs,
    /// Too many other coordinators have written since to tell.
    Forgotten,
}

impl Authors {
    /// Adds a write.
    pub(crate) fn with(&self, author: Author) -> Self {
        let mut all = self.0.clone();
        all.retain(|one| one.writer != author.writer);
        all.push(author);
        if all.len() > WRITERS_MAX {
            all.remove(0);
        }
        Authors(all)
    }

    /// Whether a write is among those that were executed.
    pub(crate) fn authorship_of(&self, author: Author) -> Authorship {
        match self.0.iter().find(|one| one.writer == author.writer) {
            Some(last) if last.serial >= author.serial => Authorship::Ours,
            Some(_) => Authorship::NotOurs,
            None if self.0.len() < WRITERS_MAX => Authorship::NotOurs,
            None => Authorship::Forgotten,
        }
    }
}

/// The epoch of tokens. The format of this record is the format of all records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Meta {
    pub(crate) epoch: u64,
}

impl Meta {
    pub(crate) fn encode(&self) -> Bytes {
        encode(self)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, BadRecord> {
        decode(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn author(writer: u64, serial: u64) -> Author {
        Author { writer, serial }
    }

    #[test]
    fn write_is_recognised_after_writes_of_others() {
        let authors = Authors::default().with(author(1, 4)).with(author(2, 1));
        assert_eq!(authors.authorship_of(author(1, 4)), Authorship::Ours);
        assert_eq!(authors.authorship_of(author(1, 5)), Authorship::NotOurs);
        assert_eq!(authors.authorship_of(author(3, 1)), Authorship::NotOurs);
    }

    #[test]
    fn write_is_forgotten_after_many_other_writers() {
        let mut authors = Authors::default();
        for writer in 0..=WRITERS_MAX as u64 {
            authors = authors.with(author(writer, 1));
        }
        assert_eq!(authors.authorship_of(author(0, 1)), Authorship::Forgotten);
        assert_eq!(authors.authorship_of(author(1, 1)), Authorship::Ours);
    }

    #[test]
    fn record_of_another_format_is_rejected() {
        let mut bytes = Meta { epoch: 3 }.encode().to_vec();
        assert_eq!(Meta::decode(&bytes).unwrap().epoch, 3);
        bytes[0] = 9;
        assert!(matches!(Meta::decode(&bytes), Err(BadRecord::Format { found: 9 })));
    }
}
