//! The changes that the feed keeps, in blocks.

use std::collections::VecDeque;
use std::time::Duration;

use tenure_core::{Change, SessionIndex, WallTime};

use super::cursor::Cursor;
use crate::runtime::{Instant, wall_time};

/// Bytes of changes that are kept.
pub(super) const KEPT_BYTES_MAX: usize = 64 << 20;
/// Changes in one event.
pub(super) const EVENT_CHANGES_MAX: usize = 256;
/// Bytes of changes in one event. The last change may exceed it: a change of a row contains its value.
const EVENT_BYTES_MAX: usize = 1 << 20;
/// Bytes in one block, which is dropped as a whole. The last change may exceed it. Blocks then usually stay below 16
/// KiB, which is a size class of allocators; the next class is a quarter larger.
pub(super) const BLOCK_BYTES: usize = 15 * 1024 + 512;

/// A position in a block: the revision before the block, and the offset in bytes.
pub(super) type BlockPosition = (u64, usize);

/// Where a change is kept: its revision, and its offset in bytes in its block.
pub(super) type ChangePosition = (u64, usize);

/// The changes that are kept.
pub(super) struct Ring {
    // Added to the epoch for a log in memory, where revisions begin again with every process.
    epoch_base: u64,
    pub(super) epoch: u64,
    pub(super) last: u64,
    pub(super) blocks: VecDeque<Block>,
    pub(super) changes: usize,
    pub(super) bytes: usize,
    kept: Duration,
    changes_max: usize,
    pub(super) closed: bool,
    // All changes from this time on are kept.
    pub(super) complete_since: WallTime,
    // The time of the last change that has one.
    last_at: WallTime,
    pub(super) sessions: SessionIndex<ChangePosition>,
}

// Changes are kept encoded: in memory they would take several times the space.
pub(super) struct Block {
    before: u64,
    changes: usize,
    bytes: Vec<u8>,
    since: Instant,
    // The time of its first change.
    at: WallTime,
}

impl Ring {
    /// An empty ring.
    pub(super) fn new(kept: Duration, changes_max: usize, epoch_base: u64) -> Self {
        Ring {
            epoch_base,
            epoch: 0,
            last: 0,
            blocks: VecDeque::new(),
            changes: 0,
            bytes: 0,
            kept,
            changes_max,
            closed: false,
            complete_since: wall_time(),
            last_at: WallTime::default(),
            sessions: SessionIndex::default(),
        }
    }

    pub(super) fn end(&self) -> Cursor {
        // One more than the epoch of the state, so that no cursor looks like `Cursor::OLDEST`.
        Cursor { epoch: self.epoch_base + self.epoch + 1, revision: self.last }
    }

    /// The cursor before the oldest change.
    pub(super) fn start(&self) -> Cursor {
        Cursor { revision: self.before_oldest(), ..self.end() }
    }

    pub(super) fn before_oldest(&self) -> u64 {
        self.blocks.front().map_or(self.last, |block| block.before)
    }

    pub(super) fn push(&mut self, change: &Change, now: Instant) {
        let before = self.last;
        self.last = change.revision().0;
        if let Some(at) = change.at() {
            // A replayed log has changes from before the start.
            if self.last_at == WallTime::default() {
                self.complete_since = self.complete_since.min(at);
            }
            self.last_at = at;
        }
        if self.blocks.back().is_none_or(|block| block.bytes.len() >= BLOCK_BYTES) {
            if let Some(full) = self.blocks.back_mut() {
                full.bytes.shrink_to_fit();
            }
            let at = self.last_at;
            self.blocks.push_back(Block { before, changes: 0, bytes: Vec::new(), since: now, at });
        }
        let block = self.blocks.back_mut().expect("it was just added");
        let old = block.bytes.len();
        block.bytes = encode(change, std::mem::take(&mut block.bytes));
        block.changes += 1;
        self.bytes += block.bytes.len() - old;
        self.changes += 1;
        self.sessions.add((self.last, old), change);
    }

    /// A change that is kept, with the cursor after it.
    pub(super) fn change_at(&self, (revision, offset): ChangePosition) -> (Cursor, Change) {
        let block = &self.blocks[self.blocks.partition_point(|block| block.before < revision) - 1];
        (Cursor { revision, ..self.end() }, decode(&block.bytes[offset..]).0)
    }

    // Only the time of a block's first change is known: a block is kept until the next one is old enough.
    pub(super) fn forget_old(&mut self, now: Instant) {
        while let Some(oldest) = self.blocks.front() {
            let next = self.blocks.get(1).map(|block| block.since);
            let aged = next.is_some_and(|next| now.since(next) > self.kept);
            let over = self.changes > self.changes_max || self.bytes > KEPT_BYTES_MAX;
            // The block that is being filled is kept.
            let crowded = over && self.changes > oldest.changes;
            if !(aged || crowded) {
                break;
            }
            let gone = self.blocks.pop_front().expect("it was just checked");
            self.sessions.forget_before((self.before_oldest() + 1, 0));
            self.changes -= gone.changes;
            self.bytes -= gone.bytes.len();
            self.complete_since = self.blocks.front().map_or(self.last_at, |oldest| oldest.at);
        }
    }

    pub(super) fn forget_all(&mut self) {
        self.blocks.clear();
        (self.changes, self.bytes) = (0, 0);
        (self.complete_since, self.last_at) = (wall_time(), WallTime::default());
        self.sessions.clear();
    }

    /// The revision before the first change at or after a time.
    pub(super) fn before_time(&self, time: WallTime) -> u64 {
        let first = self.blocks.partition_point(|block| block.at < time).max(1) - 1;
        for block in self.blocks.iter().skip(first) {
            let (mut before, mut bytes) = (block.before, block.bytes.as_slice());
            while !bytes.is_empty() {
                let (change, rest) = decode(bytes);
                if change.at() >= Some(time) {
                    return before;
                }
                (before, bytes) = (change.revision().0, rest);
            }
        }
        self.last
    }

    pub(super) fn after(
        &self,
        revision: u64,
        position: &mut BlockPosition,
    ) -> Vec<(Cursor, Change)> {
        let first = self.blocks.partition_point(|block| block.before <= revision).max(1) - 1;
        let (mut found, mut bytes) = (Vec::new(), 0);
        let is_full = |found: usize, bytes| found >= EVENT_CHANGES_MAX || bytes >= EVENT_BYTES_MAX;
        for block in self.blocks.iter().skip(first) {
            let mut at = if position.0 == block.before { position.1 } else { 0 };
            while at < block.bytes.len() && !is_full(found.len(), bytes) {
                let (change, rest) = decode(&block.bytes[at..]);
                let behind = block.bytes.len() - rest.len();
                bytes += behind - at;
                at = behind;
                if change.revision().0 > revision {
                    let cursor = Cursor { revision: change.revision().0, ..self.end() };
                    found.push((cursor, change));
                }
            }
            *position = (block.before, at);
            if is_full(found.len(), bytes) {
                break;
            }
        }
        found
    }
}

/// Appends a change, with the fields that its own encoding lacks.
fn encode(change: &Change, bytes: Vec<u8>) -> Vec<u8> {
    // One option for both, so that the change of a plain lock needs one byte for them.
    let rare = match change {
        Change::Lock(lock) if lock.under.is_some() || lock.attributes.is_some() => {
            Some((&lock.under, &lock.attributes))
        }
        _ => None,
    };
    postcard::to_extend(&(change, change.at(), rare), bytes).expect("plain data can be encoded")
}

/// The first change, and the bytes after it.
fn decode(bytes: &[u8]) -> (Change, &[u8]) {
    let decoded = postcard::take_from_bytes::<(Change, Option<WallTime>, Option<_>)>(bytes);
    let ((mut change, at, rare), rest) = decoded.expect("it was encoded by the feed");
    change.set_time(at);
    if let (Change::Lock(change), Some(rare)) = (&mut change, rare) {
        (change.under, change.attributes) = rare;
    }
    (change, rest)
}
