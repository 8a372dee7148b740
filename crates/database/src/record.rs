//! What all records have in common: encoding, format and authors.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tenure_core::{FormatVersion, Sections};
use tenure_store::Key;

/// The version of a database that was never raised.
pub(crate) const BASE_FORMAT: FormatVersion = FormatVersion::FIRST_OF_RECORDS;
/// The first byte of a record of [`BASE_FORMAT`]. Later versions have their number there.
const BASE_FORMAT_BYTE: u8 = 1;
/// Bytes above this are not taken for a version: they begin the text of another program.
const FORMAT_BYTE_MAX: u8 = 31;
/// Room for the record of a lock without waiters, so that its buffer does not grow step by step.
const BUFFER_BYTES: usize = 2_048;
/// LZ4 makes no data smaller than this part of it.
const COMPRESSION_RATIO_MAX: usize = 256;
/// Coordinators whose latest write a record lists.
const WRITERS_MAX: usize = 16;

#[derive(Debug, thiserror::Error)]
pub(crate) enum BadRecord {
    #[error(
        "the record has format version {found}, but this program reads up to {}: upgrade \
         Tenure on this machine",
        FormatVersion::LATEST
    )]
    Newer { found: FormatVersion },
    #[error(
        "the record is damaged, or was not written by Tenure: it does not begin with a \
         format version"
    )]
    Foreign,
    #[error("the record cannot be read, and may be damaged: {0}")]
    Unreadable(#[from] postcard::Error),
    #[error("the record cannot be read, and may be damaged: {0}")]
    Machine(#[from] tenure_core::BadSnapshot),
    #[error("the record cannot be read, and may be damaged: {0}")]
    Compression(#[from] lz4_flex::block::DecompressError),
    #[error("{key}: {why}")]
    At { key: String, why: Box<BadRecord> },
}

impl BadRecord {
    /// Adds the key of the record to the message.
    pub(crate) fn at(self, key: &Key) -> Self {
        BadRecord::At { key: key.as_str().to_owned(), why: Box::new(self) }
    }
}

/// Encodes a record whose layout no version has changed.
pub(crate) fn encode<T: Serialize>(record: &T) -> Bytes {
    encode_in(BASE_FORMAT, record)
}

/// Encodes a record that programs before `format` refuse.
pub(crate) fn encode_in<T: Serialize>(format: FormatVersion, record: &T) -> Bytes {
    const { assert!(FormatVersion::LATEST.get() <= FORMAT_BYTE_MAX as u64) };
    let mut buffer = Vec::with_capacity(BUFFER_BYTES);
    buffer.push(if format <= BASE_FORMAT { BASE_FORMAT_BYTE } else { format.get() as u8 });
    let bytes = postcard::to_extend(record, buffer);
    bytes.expect("plain data can be written to memory").into()
}

/// Decodes a record, or its first fields.
pub(crate) fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, BadRecord> {
    format_of(bytes)?;
    Ok(postcard::from_bytes(&bytes[1..])?)
}

/// Compresses all of an encoded record but its format version.
pub(crate) fn compress(plain: &[u8]) -> Bytes {
    let start = postcard::to_stdvec(&(plain[0], plain.len() - 1));
    let start = start.expect("plain data can be written to memory");
    [start, lz4_flex::block::compress(&plain[1..])].concat().into()
}

/// Reverses [`compress`].
pub(crate) fn decompress(bytes: &[u8]) -> Result<Vec<u8>, BadRecord> {
    format_of(bytes)?;
    let (length, block): (usize, _) = postcard::take_from_bytes(&bytes[1..])?;
    let mut plain = vec![bytes[0]; 1 + length.min(COMPRESSION_RATIO_MAX * block.len())];
    let length = lz4_flex::block::decompress_into(block, &mut plain[1..])?;
    plain.truncate(1 + length);
    Ok(plain)
}

/// The format version of a record, if this program knows it.
pub(crate) fn format_of(bytes: &[u8]) -> Result<FormatVersion, BadRecord> {
    let byte = *bytes.first().ok_or(BadRecord::Foreign)?;
    match FormatVersion::new(byte.into()) {
        _ if byte == BASE_FORMAT_BYTE => Ok(BASE_FORMAT),
        found if found <= BASE_FORMAT || byte > FORMAT_BYTE_MAX => Err(BadRecord::Foreign),
        found if found > FormatVersion::LATEST => Err(BadRecord::Newer { found }),
        found => Ok(found),
    }
}

/// Decodes a record and the sections in which it may end. To add them, encode the pair.
pub(crate) fn decode_with_sections<'a, T: Deserialize<'a>>(
    bytes: &'a [u8],
) -> Result<(T, Sections), BadRecord> {
    format_of(bytes)?;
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
        match decode::<Authors>(bytes) {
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

    /// Whether the last write of `other` is among these, and with it all before.
    pub(crate) fn include(&self, other: &Self) -> bool {
        other.0.last().is_none_or(|last| self.authorship_of(*last) == Authorship::Ours)
    }

    /// The writes of both, with the last one of `later` at the end.
    pub(crate) fn merged(&self, later: &Self) -> Self {
        later.0.iter().fold(self.clone(), |all, author| {
            let known = self.0.iter().find(|one| one.writer == author.writer);
            all.with(known.filter(|one| one.serial > author.serial).copied().unwrap_or(*author))
        })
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
}
