//! The record of a lock as it is stored.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tenure_core::{Change, LockName, Time, WallTime};
use tenure_store::Key;

use crate::locks::metadata::RecordMetadata;
use crate::record::{Authors, BadRecord, decode, decode_beginning, encode};

/// Prefix of the keys of locks.
pub(crate) const LOCKS: &str = "locks/";

pub(crate) fn lock_key(name: &LockName) -> Key {
    Key::new(&format!("{LOCKS}{name}")).expect("a lock's name with 6 bytes before it is a key")
}

/// The lock that a record belongs to.
pub(crate) fn lock_of(key: &Key) -> Option<LockName> {
    LockName::new(key.as_str().strip_prefix(LOCKS)?).ok()
}

/// The record of a lock. It contains the logical time of the write; a reader counts on from the moment its read
/// completed. The order of the fields is part of the format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LockRecord {
    pub(crate) authors: Authors,
    pub(crate) now: Time,
    pub(crate) wall: WallTime,
    /// What this write changed.
    pub(crate) changes: Vec<Change>,
    pub(crate) metadata: RecordMetadata,
    /// The encoded state machine.
    #[serde(with = "whole_bytes")]
    pub(crate) body: Vec<u8>,
}

/// Copies bytes as a whole. Their format is that of a list of numbers, which serde would copy one by one.
mod whole_bytes {
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(bytes: D) -> Result<Vec<u8>, D::Error> {
        <&[u8]>::deserialize(bytes).map(<[u8]>::to_vec)
    }
}

impl LockRecord {
    pub(crate) fn encode(&self) -> Bytes {
        encode(self)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, BadRecord> {
        decode(bytes)
    }
}

/// What the write of a lock's record changed. Nothing if the record cannot be read.
pub(crate) fn lock_changes(value: &[u8]) -> Vec<Change> {
    // The first fields of a record.
    let decoded = decode_beginning::<(Authors, Time, WallTime, Vec<Change>)>(value);
    let Ok((_, _, wall, mut changes)) = decoded else { return Vec::new() };
    changes.iter_mut().for_each(|change| change.set_time(Some(wall)));
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_of_the_body_is_a_list_of_numbers() {
        let body: Vec<u8> = (0..=255).cycle().take(1_000).collect();
        let (authors, now, wall) = (Authors::default(), Time::from_micros(7), WallTime(8));
        let (changes, metadata) = (vec![], RecordMetadata::default());
        let listed = encode(&(&authors, now, wall, &changes, &metadata, &body));
        let record = LockRecord { authors, now, wall, changes, metadata, body };
        assert_eq!(record.encode(), listed);
        assert_eq!(LockRecord::decode(&listed).unwrap().body, record.body);
    }
}
