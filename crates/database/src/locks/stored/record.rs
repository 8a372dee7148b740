//! The record of a lock as it is stored.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tenure_core::{Attributes, Change, FormatVersion, LockName, Sections, Time, WallTime, marks};
use tenure_store::Key;

use crate::locks::stored::metadata::RecordMetadata;
use crate::record::{
    Authors, BadRecord, compress, decode_with_sections, decompress, encode_in, format_of,
};

/// Prefix of the keys of locks.
pub(crate) const LOCKS: &str = "locks/";
/// The tag of the section with the attributes of the changes, by their index.
const CHANGE_ATTRIBUTES: u32 = 1;

pub(crate) fn lock_key(name: &LockName) -> Key {
    Key::new(&[LOCKS, name.as_str()].concat())
        .expect("a lock's name with 6 bytes before it is a key")
}

/// The lock that a record belongs to.
pub(crate) fn lock_of(key: &Key) -> Option<LockName> {
    LockName::new(key.as_str().strip_prefix(LOCKS)?).ok()
}

/// The record of a lock. It contains the logical time of the write; a reader counts on from the moment its read
/// completed. The order of the fields is part of the format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LockRecord {
    /// Stored as the first byte.
    #[serde(skip)]
    pub(crate) format: FormatVersion,
    pub(crate) authors: Authors,
    pub(crate) now: Time,
    pub(crate) wall: WallTime,
    /// What this write changed.
    pub(crate) changes: Vec<Change>,
    pub(crate) metadata: RecordMetadata,
    /// See [`RecordContent`](crate::locks::stored::content::RecordContent).
    #[serde(with = "whole_bytes")]
    pub(crate) body: Vec<u8>,
    /// Stored at the end, if there are any.
    #[serde(skip)]
    pub(crate) sections: Sections,
}

/// Copies bytes as a whole. Their format is that of a list of numbers, which serde would copy one by one.
mod whole_bytes {
    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(bytes: D) -> Result<Vec<u8>, D::Error> {
        <&[u8]>::deserialize(bytes).map(<[u8]>::to_vec)
    }
}

impl LockRecord {
    pub(crate) fn encode(&self) -> Bytes {
        let mut sections = self.sections.clone();
        sections.put(CHANGE_ATTRIBUTES, &attributes_of(&self.changes));
        let plain = if sections.is_empty() {
            encode_in(self.format, self)
        } else {
            encode_in(self.format, &(self, sections))
        };
        compress(&plain)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, BadRecord> {
        let format = format_of(bytes)?;
        let (record, sections) = match format >= FormatVersion::PAGES {
            true => decode_with_sections(&decompress(bytes)?)?,
            false => decode_with_sections(bytes)?,
        };
        Ok(LockRecord { format, sections, ..record })
    }
}

/// What the write of a lock's record changed. Nothing if the record cannot be read.
pub(crate) fn lock_changes(value: &[u8]) -> Vec<Change> {
    let Ok(mut record) = LockRecord::decode(value) else { return Vec::new() };
    let mut stored: BTreeMap<usize, Attributes> =
        record.sections.take(CHANGE_ATTRIBUTES).unwrap_or_default();
    for (index, change) in record.changes.iter_mut().enumerate() {
        change.set_time(Some(record.wall));
        if let Change::Lock(change) = change {
            let marked = || marks::of_grant(change.owner.as_ref()?, change.note.as_ref());
            change.attributes = stored.remove(&index).or_else(marked).map(Box::new);
        }
    }
    record.changes
}

fn attributes_of(changes: &[Change]) -> BTreeMap<usize, &Attributes> {
    let found = changes.iter().enumerate().filter_map(|(index, change)| match change {
        Change::Lock(change) => Some((index, change.attributes.as_deref()?)),
        Change::Row(_) | Change::SessionEnded { .. } => None,
    });
    found.collect()
}

#[cfg(test)]
mod tests {
    use tenure_core::{Action, LockChange, Owner, Purpose, Revision};

    use super::*;
    use crate::record::encode;

    #[test]
    fn the_format_of_the_body_is_a_list_of_numbers() {
        let body: Vec<u8> = (0..=255).cycle().take(1_000).collect();
        let (authors, now, wall) = (Authors::default(), Time::from_micros(7), WallTime(8));
        let (changes, metadata) = (vec![], RecordMetadata::default());
        let listed = encode(&(&authors, now, wall, &changes, &metadata, &body));
        let sections = Sections::default();
        let record = LockRecord {
            format: FormatVersion::LATEST,
            authors,
            now,
            wall,
            changes,
            metadata,
            body,
            sections,
        };
        assert_eq!(decompress(&record.encode()).unwrap()[1..], listed[1..]);
        assert_eq!(LockRecord::decode(&listed).unwrap().body, record.body);
    }

    #[test]
    fn change_has_its_stored_attributes_or_else_those_of_its_marks() {
        let change = |purpose: Option<Purpose>| {
            Change::Lock(LockChange {
                owner: Owner::new(marks::JOB).ok(),
                at: Some(WallTime(8)),
                attributes: purpose.map(|_| Box::new(Attributes { purpose, ..Default::default() })),
                ..LockChange::new(Revision(1), LockName::new("a").unwrap(), Action::Granted)
            })
        };
        let (job, election) = (Some(Purpose::Job), Some(Purpose::Election));
        let beginning = (Authors::default(), Time::ZERO, WallTime(8), vec![change(None)]);
        let old = encode(&(beginning, RecordMetadata::default(), "body"));
        assert_eq!(lock_changes(&old), [change(job)]);
        let mut record =
            LockRecord { format: FormatVersion::LATEST, ..LockRecord::decode(&old).unwrap() };
        record.changes.push(change(election));
        record.sections.put(900, &7);
        assert_eq!(lock_changes(&record.encode()), [change(job), change(election)]);
        let mut next = LockRecord::decode(&record.encode()).unwrap();
        next.changes = vec![change(None), change(None)];
        assert_eq!(lock_changes(&next.encode()), [change(job), change(job)]);
        assert_eq!(LockRecord::decode(&next.encode()).unwrap().sections.take(900), Ok(7));
    }
}
