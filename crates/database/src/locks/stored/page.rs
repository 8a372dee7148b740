//! A page: some tickets of a lock that has many. It is written once, before the record that refers to it.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tenure_core::{FormatVersion, LockName, RecordTicket};
use tenure_store::{Key, Revision};

use crate::locks::stored::metadata::TicketMetadata;
use crate::record::{BadRecord, compress, decode, decompress, encode_in};

/// Prefix of the keys of pages.
pub(crate) const PAGES: &str = "pages/";

/// Keys of a lock beyond those that it needs, so that a new page rarely meets one that is not yet deleted.
const SPARE_KEYS: usize = 48;

/// The order of the fields is part of the format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct PageId {
    /// The key. A lock uses the same keys again, because some databases keep something of each deleted one.
    lock_hash: [u8; 8],
    number: usize,
    /// Tells the page from others that had its key.
    random: [u8; 8],
}

impl PageId {
    /// Ids for `count` new pages, with other keys than those in use.
    pub(crate) fn new_ids(
        lock: &LockName,
        used: &[Arc<TicketPage>],
        count: usize,
        random: u64,
    ) -> impl Iterator<Item = Self> {
        let (hash, keys) = (Sha256::digest(lock.as_str()), used.len() + count + SPARE_KEYS);
        let lock_hash = std::array::from_fn(|index| hash[index]);
        let numbers = (0..keys).cycle().skip(random as usize % keys);
        let free =
            numbers.filter(|number| used.iter().all(|page| page.record.id.number != *number));
        free.take(count).map(move |number| PageId {
            lock_hash,
            number,
            random: random.to_le_bytes(),
        })
    }

    pub(crate) fn key(self) -> Key {
        let key = format!("{PAGES}{:016x}-{}", u64::from_be_bytes(self.lock_hash), self.number);
        Key::new(&key).expect("letters and digits are a key")
    }
}

/// A ticket as pages and records store it. The order of the fields is part of the format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StoredTicket {
    pub(crate) ticket: RecordTicket,
    pub(crate) metadata: TicketMetadata,
}

impl StoredTicket {
    /// Its size before compression.
    pub(crate) fn bytes(&self) -> usize {
        let size = postcard::serialize_with_flavor(self, postcard::ser_flavors::Size::default());
        size.expect("plain data has a size")
    }
}

/// The order of the fields is part of the format.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PageRecord {
    pub(crate) id: PageId,
    pub(crate) lock: LockName,
    /// Only the write that replaces this revision of the lock's record can add a reference to the page.
    pub(crate) base: u64,
    pub(crate) tickets: Vec<StoredTicket>,
}

impl PageRecord {
    pub(crate) fn encode(&self) -> Bytes {
        compress(&encode_in(FormatVersion::PAGES, self))
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, BadRecord> {
        decode(&decompress(bytes)?)
    }
}

/// A page that was read or written.
#[derive(Debug)]
pub(crate) struct TicketPage {
    pub(crate) record: PageRecord,
    pub(crate) revision: Revision,
}
