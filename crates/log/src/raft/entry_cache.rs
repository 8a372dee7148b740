//! The last entries of the log in memory, and the sizes of entries.

use std::collections::VecDeque;
use std::ops::Range;

use openraft::EntryPayload;

use super::types::RaftEntry;

/// The last entries, without a gap.
#[derive(Default)]
pub(super) struct EntryCache {
    entries: VecDeque<RaftEntry>,
    bytes: usize,
}

impl EntryCache {
    pub(super) fn first(&self) -> Option<u64> {
        self.entries.front().map(|entry| entry.log_id.index)
    }

    /// The entries of a range that are cached.
    pub(super) fn range(&self, range: Range<u64>) -> impl Iterator<Item = &RaftEntry> + Clone {
        let first = self.first().unwrap_or(0);
        let skipped = usize::try_from(range.start.saturating_sub(first)).unwrap_or(usize::MAX);
        self.entries.iter().skip(skipped).take_while(move |entry| entry.log_id.index < range.end)
    }

    pub(super) fn push(&mut self, entry: RaftEntry) {
        self.bytes += kept_bytes(&entry);
        self.entries.push_back(entry);
    }

    /// Removes entries up to index `upto` while there are more bytes than `bytes_max`.
    pub(super) fn trim(&mut self, upto: u64, bytes_max: usize) {
        while self.bytes > bytes_max
            && let Some(entry) = self.entries.pop_front_if(|entry| entry.log_id.index <= upto)
        {
            self.bytes -= kept_bytes(&entry);
        }
    }

    /// Removes the entries from index `since` on.
    pub(super) fn truncate(&mut self, since: u64) {
        while let Some(entry) = self.entries.pop_back_if(|entry| entry.log_id.index >= since) {
            self.bytes -= kept_bytes(&entry);
        }
    }
}

/// The number of entries that fit into `bytes_max`, but at least one.
pub(super) fn entries_within<'a>(
    entries: impl IntoIterator<Item = &'a RaftEntry>,
    bytes_max: usize,
) -> usize {
    let mut bytes = 0;
    let fit = entries.into_iter().take_while(|entry| {
        bytes += written_bytes(entry);
        bytes <= bytes_max
    });
    fit.count().max(1)
}

/// The approximate size of an entry on disk and in a message.
pub(super) fn written_bytes(entry: &RaftEntry) -> usize {
    const SMALL: usize = 64;
    match &entry.payload {
        EntryPayload::Normal(proposal) => SMALL + proposal.body.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => SMALL,
    }
}

// The cache keeps the decoded commands, which take several times the size of their bytes, and the bytes.
fn kept_bytes(entry: &RaftEntry) -> usize {
    written_bytes(entry) * 5
}
