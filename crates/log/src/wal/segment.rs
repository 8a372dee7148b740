//! The names and headers of the log's segments.

use serde::{Deserialize, Serialize};
use tenure_core::FormatVersion;

use super::frame::Salt;
use super::record::{EntryId, StoredVote};

/// Space for the header, before the first frame.
pub(crate) const HEADER_BYTES: usize = 4096;

const MAGIC: &[u8; 8] = b"TENURSEG";
const IDENTITY_MAGIC: &[u8; 8] = b"TENURLOG";
/// The format of pages. The first page of the identity file has the format version of the log in its place.
const FORMAT: u32 = 1;
const PREFIX_BYTES: usize = 20;

/// The name of a segment that is being prepared.
pub(crate) const SEGMENT_TEMPORARY: &str = "segment.tmp";

/// The identity of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    /// A random id of the log, so that files of different logs are never mixed up.
    pub(crate) log: u64,
    /// The node id.
    pub(crate) node: u64,
}

impl Identity {
    /// The initial value for the checksums of a segment.
    pub(crate) fn salt(self, segment: u64) -> Salt {
        Salt { log: self.log, segment }
    }
}

/// The header of a segment. It has the whole state of the log before it, so that older segments can be removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Header {
    /// The log that it belongs to.
    pub(crate) identity: Identity,
    /// The number of the segment, which is also in its name.
    pub(crate) number: u64,
    /// The size of the file. It never changes: a shorter file has lost its end.
    pub(crate) bytes: u64,
    /// The sequence number of the first frame.
    pub(crate) first_sequence: u64,
    /// The segment before it, and the offset where that one ends. Frames after that offset are invalid: a frame whose
    /// sync failed was written again at the start of this segment.
    pub(crate) previous: Option<(u64, u64)>,
    /// The state of the log at that time.
    pub(crate) durable: LogMetadata,
}

/// The state of a log apart from its entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogMetadata {
    /// The last vote.
    pub(crate) vote: Option<StoredVote>,
    /// The last entry that is known to be committed.
    pub(crate) committed: Option<EntryId>,
    /// The last purged entry.
    pub(crate) purged: Option<EntryId>,
    /// The last entry.
    pub(crate) last: Option<EntryId>,
}

/// The first page of a segment file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FirstPage {
    /// A valid header.
    Header(Box<Header>),
    /// Zeros, or less than a page: the file was prepared and never used.
    Prepared,
    /// Written by Tenure, but corrupt.
    Broken(String),
    /// Not written by Tenure, or of another log or version.
    Foreign(String),
}

/// The file name of a segment.
pub(crate) fn segment_name(number: u64) -> String {
    format!("log-{number:016x}.seg")
}

/// The number in a segment's file name.
pub(crate) fn segment_number(name: &str) -> Option<u64> {
    let digits = name.strip_prefix("log-")?.strip_suffix(".seg")?;
    let number = u64::from_str_radix(digits, 16).ok()?;
    (segment_name(number) == name).then_some(number)
}

/// Encodes a header as a page.
pub(crate) fn encode_header(header: &Header) -> Vec<u8> {
    let mut page = sealed(MAGIC, &postcard::to_stdvec(header).expect("plain data can be encoded"));
    assert!(page.len() <= HEADER_BYTES, "a header fits into its page");
    page.resize(HEADER_BYTES, 0);
    page
}

/// Reads the first page of the segment with this number.
pub(crate) fn read_header(file: &[u8], identity: Identity, number: u64) -> FirstPage {
    let page = &file[..file.len().min(HEADER_BYTES)];
    if page.iter().all(|byte| *byte == 0) {
        return FirstPage::Prepared;
    }
    let header: Header = match opened(MAGIC, page) {
        Ok(header) => header,
        Err(page) => return page,
    };
    if header.identity != identity {
        return FirstPage::Foreign("it comes from another data directory".into());
    }
    if header.number != number {
        return FirstPage::Foreign(format!("it is segment {} under another name", header.number));
    }
    FirstPage::Header(Box::new(header))
}

/// Encodes the first page of the identity file.
pub(crate) fn encode_identity(identity: Identity, format: FormatVersion) -> Vec<u8> {
    let body = postcard::to_stdvec(&identity).expect("plain data can be encoded");
    sealed_as(IDENTITY_MAGIC, u32::try_from(format.get()).unwrap_or(u32::MAX), &body)
}

/// Decodes the first page of the identity file.
pub(crate) fn read_identity(file: &[u8]) -> Result<(Identity, FormatVersion), FirstPage> {
    let (format, body) = checked(IDENTITY_MAGIC, file)?;
    Ok((decode(body)?, FormatVersion::new(format.into())))
}

/// Encodes a page: magic, format, length, checksum, body.
pub(super) fn sealed(magic: &[u8; 8], body: &[u8]) -> Vec<u8> {
    sealed_as(magic, FORMAT, body)
}

fn sealed_as(magic: &[u8; 8], format: u32, body: &[u8]) -> Vec<u8> {
    let mut page = Vec::with_capacity(HEADER_BYTES);
    page.extend_from_slice(magic);
    page.extend_from_slice(&format.to_le_bytes());
    page.extend_from_slice(&u32::try_from(body.len()).expect("a small body").to_le_bytes());
    let crc = checksum(&page, body);
    page.extend_from_slice(&crc.to_le_bytes());
    page.extend_from_slice(body);
    page
}

/// Checks a page and decodes its body.
pub(super) fn opened<T: serde::de::DeserializeOwned>(
    magic: &[u8; 8],
    page: &[u8],
) -> Result<T, FirstPage> {
    match checked(magic, page)? {
        (FORMAT, body) => decode(body),
        (format, _) => Err(FirstPage::Foreign(format!(
            "it has format {format}, this version reads format {FORMAT}"
        ))),
    }
}

fn decode<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, FirstPage> {
    postcard::from_bytes(body)
        .map_err(|error| FirstPage::Broken(format!("its header cannot be decoded: {error}")))
}

/// The format and the body of an intact page.
fn checked<'a>(magic: &[u8; 8], page: &'a [u8]) -> Result<(u32, &'a [u8]), FirstPage> {
    let Some((known, prefix)) = page.split_at_checked(magic.len()) else {
        return Err(FirstPage::Broken("it is incomplete".into()));
    };
    // If only the start of a page was written, the rest is zeros.
    if magic.iter().zip(known).any(|(expected, found)| expected != found && *found != 0) {
        return Err(FirstPage::Foreign("it was not written by Tenure".into()));
    }
    let Some((prefix, rest)) = prefix.split_at_checked(PREFIX_BYTES - magic.len()) else {
        return Err(FirstPage::Broken("it is incomplete".into()));
    };
    let number = |at: usize| u32::from_le_bytes(prefix[at..at + 4].try_into().expect("4 bytes"));
    let body = usize::try_from(number(4)).ok().and_then(|bytes| rest.get(..bytes));
    let sound = body.filter(|body| checksum(&page[..16], body) == number(8));
    let sound = sound.filter(|_| known == magic);
    match sound {
        Some(body) => Ok((number(0), body)),
        None => Err(FirstPage::Broken("the checksum of its header is wrong".into())),
    }
}

fn checksum(prefix: &[u8], body: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(prefix);
    hasher.update(body);
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDENTITY: Identity = Identity { log: 9, node: 1 };

    fn header() -> Header {
        let durable = LogMetadata {
            vote: Some(StoredVote { term: 1, node: 1, committed: true }),
            ..LogMetadata::default()
        };
        Header {
            identity: IDENTITY,
            number: 4,
            bytes: 70_000,
            first_sequence: 88,
            previous: Some((3, 70_000)),
            durable,
        }
    }

    #[test]
    fn header_can_be_decoded() {
        let page = encode_header(&header());
        assert_eq!(read_header(&page, IDENTITY, 4), FirstPage::Header(Box::new(header())));
    }

    #[test]
    fn header_of_another_log_or_segment_is_rejected() {
        let page = encode_header(&header());
        let other = Identity { log: 10, node: 1 };
        assert!(matches!(read_header(&page, other, 4), FirstPage::Foreign(_)));
        assert!(matches!(read_header(&page, IDENTITY, 5), FirstPage::Foreign(_)));
        assert!(matches!(read_header(b"#!/bin/sh", IDENTITY, 4), FirstPage::Foreign(_)));
    }

    #[test]
    fn every_flipped_bit_in_a_header_is_detected() {
        let sound = encode_header(&header());
        let used = sound.iter().rposition(|byte| *byte != 0).unwrap() + 1;
        for bit in 0..used * 8 {
            let mut page = sound.clone();
            page[bit / 8] ^= 1 << (bit % 8);
            let read = read_header(&page, IDENTITY, 4);
            assert!(matches!(read, FirstPage::Broken(_) | FirstPage::Foreign(_)), "bit {bit}");
        }
    }

    #[test]
    fn only_valid_names_are_segments() {
        assert_eq!(segment_number(&segment_name(0xabc)), Some(0xabc));
        for name in ["log-1.seg", "log-000000000000000g.seg", "log-00000000000000AB.seg", "x"] {
            assert_eq!(segment_number(name), None, "{name}");
        }
    }
}
