//! The kept changes, and where a cursor lies among them.

use std::collections::VecDeque;
use std::time::Duration;

use tenure_core::{Change, SessionIndex, WallTime};
use tenure_store::{Cursor, PartitionOffset, Position};

/// Bytes of row values in the kept changes.
const VALUES_KEPT_BYTES_MAX: usize = 64 << 20;
/// Bytes of row values after which a page ends.
pub(super) const PAGE_BYTES_MAX: usize = 1 << 20;
/// The cursor before the oldest kept change.
const OLDEST_CURSOR: &str = "0";

/// [`Store::position`](tenure_store::Store::position).
type PositionOf = Box<dyn Fn(&Cursor) -> Position + Send>;

/// The changes of one write.
pub(super) struct Entry {
    cursor: Cursor,
    write: Option<PartitionOffset>,
    changes: Box<[Change]>,
    /// When the write was observed. Its own time is that of another machine.
    seen_at: WallTime,
}

/// Where a cursor lies in the buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Location {
    /// Its reader lacks exactly the entries from this number on.
    Before(u64),
    /// This is the first entry that its reader lacks, but it has later ones: its server read the partitions in another order.
    Interleaved(u64),
    /// Its reader may lack changes that are not kept.
    TooOld,
    /// It is after writes that were not observed here.
    Ahead,
    /// It is of another history.
    Foreign,
}

pub(super) struct ChangeBuffer {
    position_of: PositionOf,
    /// Most entries that are kept.
    kept_max: usize,
    /// How long entries are kept.
    pub(super) kept_for: Duration,
    /// All changes from this time on are kept.
    pub(super) complete_since: WallTime,
    /// All changes after this cursor are kept.
    complete_after: Cursor,
    /// The number of the oldest entry.
    pub(super) first: u64,
    entries: VecDeque<Entry>,
    /// The numbers of the entries that concern each session.
    pub(super) sessions: SessionIndex<u64>,
    /// Bytes of row values in the entries.
    bytes: usize,
    /// The cursor after the last write. Writes without changes, such as keep-alives, advance only this.
    pub(super) end: Cursor,
    end_position: Position,
    /// The latest known cursor before the oldest entry, if there is an entry.
    before: Cursor,
    /// Readers that are before this number have missed changes.
    pub(super) gap_at: u64,
    pub(super) is_closed: bool,
}

impl ChangeBuffer {
    pub(super) fn new(kept_max: usize, position_of: PositionOf) -> Self {
        let oldest = Cursor::new(OLDEST_CURSOR);
        ChangeBuffer {
            position_of,
            kept_max,
            kept_for: Duration::MAX,
            complete_since: WallTime::default(),
            complete_after: oldest.clone(),
            first: 0,
            entries: VecDeque::new(),
            sessions: SessionIndex::default(),
            bytes: 0,
            end: oldest.clone(),
            end_position: Position::default(),
            before: oldest,
            gap_at: 0,
            is_closed: false,
        }
    }

    pub(super) fn push(&mut self, cursor: Cursor, changes: Vec<Change>, now: WallTime) {
        let position = (self.position_of)(&cursor);
        let write = position.write_after(&self.end_position);
        self.end_position = position;
        let previous = std::mem::replace(&mut self.end, cursor);
        if changes.is_empty() {
            return;
        }
        if self.entries.is_empty() {
            self.before = previous;
        }
        let number = self.next();
        changes.iter().for_each(|change| self.sessions.add(number, change));
        let entry =
            Entry { cursor: self.end.clone(), write, changes: changes.into(), seen_at: now };
        self.bytes += entry.bytes();
        self.entries.push_back(entry);
        self.forget_old(now);
    }

    pub(super) fn restart(&mut self, cursor: Cursor, now: WallTime) {
        // The gap has a number of its own, so that a reader that had received everything before it is informed, too.
        self.first = self.next() + 1;
        self.gap_at = self.first;
        self.entries.clear();
        self.sessions.clear();
        self.bytes = 0;
        (self.complete_since, self.complete_after) = (now, cursor.clone());
        (self.end_position, self.end) = ((self.position_of)(&cursor), cursor);
    }

    pub(super) fn close(&mut self) {
        self.is_closed = true;
        self.sessions.interrupt();
    }

    /// The number of the next entry.
    pub(super) fn next(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    pub(super) fn entry(&self, number: u64) -> Option<&Entry> {
        self.entries.get(usize::try_from(number.checked_sub(self.first)?).ok()?)
    }

    pub(super) fn oldest(&self) -> Cursor {
        self.cursor_before_index(0)
    }

    /// `None` if that entry is no longer kept.
    pub(super) fn cursor_before(&self, number: u64) -> Option<Cursor> {
        Some(self.cursor_before_index(usize::try_from(number.checked_sub(self.first)?).ok()?))
    }

    pub(super) fn cursor_before_time(&self, time: WallTime) -> Cursor {
        let written_at = |entry: &Entry| entry.changes[0].at().unwrap_or(entry.seen_at);
        self.cursor_before_index(self.entries.partition_point(|entry| written_at(entry) < time))
    }

    /// Finds a cursor of this or another server.
    pub(super) fn locate(&self, cursor: &Cursor) -> Location {
        if *cursor == self.end {
            return Location::Before(self.next());
        }
        if cursor.as_str() == OLDEST_CURSOR {
            return Location::Before(self.first);
        }
        let position = (self.position_of)(cursor);
        if !position.is_comparable(&self.end_position) {
            Location::Foreign
        } else if !self.end_position.includes(&position) {
            Location::Ahead
        } else if !position.includes(&(self.position_of)(&self.complete_after)) {
            Location::TooOld
        } else {
            self.search(&position)
        }
    }

    fn search(&self, position: &Position) -> Location {
        let after = |entry: &Entry| (self.position_of)(&entry.cursor);
        let is_read =
            |entry: &Entry| entry.write.is_some_and(|write| position.includes_write(write));
        let mut read = self.entries.partition_point(|entry| position.includes(&after(entry)));
        // No entry after this one was read. For a cursor of this server, none lies between the two.
        let last = self.entries.partition_point(|entry| !after(entry).includes(position));
        read += self.entries.range(read..).take_while(|entry| is_read(entry)).count();
        let number = self.first + read as u64;
        match (read..=last).filter_map(|index| self.entries.get(index)).any(is_read) {
            true => Location::Interleaved(number),
            false => Location::Before(number),
        }
    }

    fn cursor_before_index(&self, index: usize) -> Cursor {
        match index {
            _ if index == self.entries.len() => self.end.clone(),
            0 => self.before.clone(),
            _ => self.entries[index - 1].cursor.clone(),
        }
    }

    fn forget_old(&mut self, now: WallTime) {
        // The newest entry stays, however large it is.
        while self.entries.len() > self.kept_max
            || self.bytes > VALUES_KEPT_BYTES_MAX && self.entries.len() > 1
            || self.entries.front().is_some_and(|oldest| now.since(oldest.seen_at) > self.kept_for)
        {
            let Some(oldest) = self.entries.pop_front() else { break };
            self.bytes -= oldest.bytes();
            self.before = oldest.cursor.clone();
            (self.complete_after, self.complete_since) = (oldest.cursor, oldest.seen_at);
            self.first += 1;
            self.sessions.forget_before(self.first);
        }
    }
}

impl Entry {
    /// The selected changes, each with the cursor after the write.
    pub(super) fn changes(
        &self,
        select: impl Fn(&Change) -> bool,
    ) -> impl Iterator<Item = (Cursor, Change)> {
        let selected = self.changes.iter().filter(move |change| select(change));
        selected.map(|change| (self.cursor.clone(), change.clone()))
    }

    /// Bytes of the row values. Everything else in a change is small.
    pub(super) fn bytes(&self) -> usize {
        self.changes.iter().map(value_bytes).sum()
    }
}

/// The size of the row values in a change.
pub(super) fn value_bytes(change: &Change) -> usize {
    match change {
        Change::Row(row) => {
            let previous = row.previous.as_ref().and_then(|previous| previous.value.as_ref());
            row.value.iter().chain(previous).map(|value| value.as_str().len()).sum()
        }
        Change::Lock(_) | Change::SessionEnded { .. } => 0,
    }
}
