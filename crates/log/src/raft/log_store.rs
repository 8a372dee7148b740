//! The log of a node: the write-ahead log, or memory, with a small cache. An appended entry can be read at once, and is
//! written later.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;
use std::time::Duration;

use openraft::storage::IOFlushed;
use openraft::{EntryPayload, RaftLogReader};
use parking_lot::Mutex;
use tenure_core::{FormatVersion, Time};
use tokio::sync::Notify;

use super::entry_cache::{EntryCache, entries_within};
use super::types::{
    LogId, RaftEntry, Types, Vote, entry_id, from_stored_entry, to_stored_entry, vote,
};
use crate::injected_bug::{InjectedBug, has_bug};
use crate::metrics::{Metrics, Operation};
use crate::runtime::Instant;
use crate::wal::entry_reader::EntryReader;
use crate::wal::position::LogPosition;
use crate::wal::record::{EntryId, Step, StoredVote};
use crate::wal::segment::LogMetadata;
use crate::wal::{Stopped, Wal};

/// Bytes of applied entries that a cluster node caches for peers that have nearly caught up.
const CACHE_BYTES_MAX: usize = 4 << 20;
/// Bytes of entries that share a frame and its sync.
const FRAME_BYTES_MAX: usize = 1 << 20;
/// Entries that are read at once while the log is scanned.
const WALK_ENTRIES_MAX: u64 = 8;
/// Entries that are sent to a peer at once.
const READ_ENTRIES_MAX: u64 = 256;
/// Bytes that are sent to a peer at once, unless a single entry is larger: they must arrive between two heartbeats.
const READ_BYTES_MAX: usize = 1 << 20;

/// The log of one node. Clones share it.
#[derive(Clone)]
pub(crate) struct LogStore(Arc<SharedLog>);

struct SharedLog {
    /// Locked during a write, and before `state`. `None` for a log in memory, like `reader`.
    wal: Mutex<Option<Wal>>,
    reader: Option<EntryReader>,
    /// Never locked while the disk is used.
    state: Mutex<StoreState>,
    write_ended: Notify,
    metrics: Arc<Metrics>,
}

#[derive(Default)]
struct StoreState {
    /// As it will be once all entries are written.
    metadata: LogMetadata,
    applied: Option<EntryId>,
    /// Has at least the entries that this process has appended and not applied.
    cache: EntryCache,
    /// 0 on a single node, which frees applied entries while their memory is still in the processor's cache.
    cache_bytes_max: usize,
    unwritten: VecDeque<Unwritten>,
    has_stopped: bool,
}

/// Entries of one append that only the cache has.
struct Unwritten {
    entries: Range<u64>,
    since: Instant,
    callback: IOFlushed<Types>,
}

impl LogStore {
    /// A log on disk.
    pub(crate) fn on_disk(wal: Wal, metrics: Arc<Metrics>) -> Self {
        let state = StoreState { metadata: wal.durable().clone(), ..StoreState::default() };
        Self::new(Some(wal), state, metrics)
    }

    /// A log in memory. Keeps the entries that are not applied.
    pub(crate) fn in_memory(metrics: Arc<Metrics>) -> Self {
        Self::new(None, StoreState::default(), metrics)
    }

    fn new(wal: Option<Wal>, state: StoreState, metrics: Arc<Metrics>) -> Self {
        let (reader, write_ended) = (wal.as_ref().map(Wal::reader), Notify::new());
        let (wal, state) = (Mutex::new(wal), Mutex::new(state));
        LogStore(Arc::new(SharedLog { wal, reader, state, write_ended, metrics }))
    }

    /// Keeps applied entries in memory from now on, because peers may still need them.
    pub(crate) fn cache_for_peers(&self) {
        self.0.state.lock().cache_bytes_max = CACHE_BYTES_MAX;
    }

    /// The timestamp of the last batch in the log, committed or not. Zero if there is none.
    pub(crate) fn last_stamp(&self) -> Time {
        let LogMetadata { purged, last, .. } = self.metadata();
        let stamp = (index_after(purged)..index_after(last)).rev().find_map(|index| {
            // An entry that cannot be read is not committed: openraft would have ended.
            match self.read(index..index + 1).ok()?.pop()?.payload {
                EntryPayload::Normal(proposal) => Some(proposal.batch.now),
                EntryPayload::Blank | EntryPayload::Membership(_) => None,
            }
        });
        stamp.unwrap_or(Time::ZERO)
    }

    /// How far the log reaches on disk.
    pub(crate) fn position(&self) -> LogPosition {
        let state = self.0.state.lock();
        let term = state.metadata.vote.map_or(0, |vote| vote.term);
        let end = state.first_unwritten().unwrap_or(index_after(state.metadata.last));
        LogPosition { term, end }
    }

    /// Resolves once no entry up to this index waits to be written.
    pub(crate) async fn written(&self, index: u64) -> Result<(), Stopped> {
        loop {
            let write_ended = self.0.write_ended.notified();
            if self.0.state.lock().has_written(index)? || has_bug(InjectedBug::CommitsUnwritten) {
                return Ok(());
            }
            write_ended.await;
        }
    }

    /// For how long the oldest entry has waited that is not on disk.
    pub(crate) fn unwritten_for(&self) -> Option<Duration> {
        self.0.state.lock().unwritten.front().map(|unwritten| unwritten.since.elapsed())
    }

    /// Blocks until all entries are on disk, also those that are appended meanwhile, or until the node stops.
    pub(crate) fn flush(&self) {
        // The callbacks have got the error.
        let _ = self.write_entries(&mut self.0.wal.lock());
    }

    /// Calls `each` for the entries of a range, in order. Reads a few at a time, so that writers do not wait long. An
    /// error if an entry is missing.
    pub(crate) fn for_each_entry(
        &self,
        range: Range<u64>,
        mut each: impl FnMut(RaftEntry) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut next = range.start;
        while next < range.end {
            let upto = range.end.min(next + WALK_ENTRIES_MAX);
            let entries = self.read(next..upto)?;
            for entry in entries {
                if entry.log_id.index != next {
                    break;
                }
                next += 1;
                each(entry)?;
            }
            if next < upto {
                return Err(io::Error::new(io::ErrorKind::NotFound, format!("no entry {next}")));
            }
        }
        Ok(())
    }

    pub(super) fn metadata(&self) -> LogMetadata {
        self.0.state.lock().metadata.clone()
    }

    pub(super) fn is_in_memory(&self) -> bool {
        self.0.reader.is_none()
    }

    /// Adds entries in memory. A flush writes them, and then calls `callback`.
    pub(super) fn append(
        &self,
        entries: impl IntoIterator<Item = RaftEntry>,
        callback: IOFlushed<Types>,
    ) {
        let mut state = self.0.state.lock();
        let mut first = None;
        for entry in entries {
            first.get_or_insert(entry.log_id.index);
            self.0.metrics.writes(entry.log_id.index);
            state.metadata.last = Some(entry_id(entry.log_id));
            state.cache.push(entry);
        }
        let end = index_after(state.metadata.last);
        let entries = first.unwrap_or(end)..end;
        state.unwritten.push_back(Unwritten { entries, since: Instant::now(), callback });
    }

    pub(super) fn has_unapplied(&self) -> bool {
        let state = self.0.state.lock();
        state.applied < state.metadata.last
    }

    /// Records the last committed entry with the next frame, unless that entry is not on this disk yet.
    pub(super) fn note_committed(&self, committed: Option<EntryId>) {
        let mut state = self.0.state.lock();
        if committed.is_none_or(|id| state.has_written(id.index) == Ok(true)) {
            state.metadata.committed = committed;
        }
    }

    /// Allows the cache to drop the entries up to this one.
    pub(super) fn note_applied(&self, id: LogId) {
        let state = &mut *self.0.state.lock();
        state.applied = Some(entry_id(id));
        state.metadata.committed = state.metadata.committed.max(state.applied);
        state.cache.trim(id.index, state.cache_bytes_max);
    }

    /// Blocks until a vote is on disk.
    pub(super) fn save_vote(&self, vote: StoredVote) -> Result<(), Stopped> {
        if !has_bug(InjectedBug::ForgetsVotes) {
            self.write(Step::Vote(vote))?;
        }
        self.0.state.lock().metadata.vote = Some(vote);
        Ok(())
    }

    /// Blocks until the entries after `last` are removed.
    pub(super) fn truncate_after(&self, last: Option<EntryId>) -> Result<(), Stopped> {
        let since = index_after(last);
        if since >= index_after(self.metadata().last) {
            return Ok(());
        }
        if !has_bug(InjectedBug::TruncatesInMemoryOnly) {
            self.write(Step::Truncate(since))?;
        }
        let mut state = self.0.state.lock();
        state.cache.truncate(since);
        state.metadata.last = last.or(state.metadata.purged);
        Ok(())
    }

    /// Blocks until the entries up to this one are removed.
    pub(super) fn purge(&self, upto: EntryId) -> Result<(), Stopped> {
        self.write(Step::Purge(upto))?;
        self.0.wal.lock().iter_mut().for_each(Wal::retire);
        let mut state = self.0.state.lock();
        state.cache.trim(upto.index, 0);
        state.metadata.purged = Some(upto);
        if index_after(state.metadata.last) <= upto.index {
            state.metadata.last = Some(upto);
        }
        Ok(())
    }

    /// Writes a step after all entries before it.
    fn write(&self, step: Step<'_>) -> Result<(), Stopped> {
        let mut wal = self.0.wal.lock();
        self.write_entries(&mut wal)?;
        let Some(wal) = &mut *wal else { return Ok(()) };
        wal.set_committed(self.metadata().committed);
        wal.write(step).map(drop)
    }

    fn write_entries(&self, wal: &mut Option<Wal>) -> Result<(), Stopped> {
        let bytes_max = FRAME_BYTES_MAX.min(wal.as_ref().map_or(usize::MAX, Wal::frame_bytes_max));
        loop {
            let Some(frame) = self.0.state.lock().next_frame(bytes_max)? else { return Ok(()) };
            let written = wal.as_mut().map_or(Ok(()), |wal| self.write_frame(wal, &frame));
            let end = frame.last().map_or(0, |last| last.log_id.index + 1);
            drop(frame);
            let ended = self.0.state.lock().end_write(written.map(|()| end));
            self.0.write_ended.notify_waiters();
            for Unwritten { callback, .. } in ended {
                callback.io_completed(written.map_err(io::Error::from));
            }
        }
    }

    fn write_frame(&self, wal: &mut Wal, entries: &[RaftEntry]) -> Result<(), Stopped> {
        let Some(format) = entries.iter().map(format_of).max() else { return Ok(()) };
        wal.require_format(format);
        wal.set_committed(self.metadata().committed);
        let bytes = wal.write(Step::Append(entries.iter().map(to_stored_entry).collect()))?;
        self.0.metrics.logged(bytes);
        Ok(())
    }

    fn read(&self, range: Range<u64>) -> io::Result<Vec<RaftEntry>> {
        let cached: Vec<_> = self.0.state.lock().cache.range(range.clone()).cloned().collect();
        let end = cached.first().map_or(range.end, |first| first.log_id.index);
        let Some(reader) = self.0.reader.as_ref().filter(|_| range.start < end) else {
            return Ok(cached);
        };
        let mut entries = Vec::new();
        reader.read(range.start.max(reader.entries().start)..end, |entry| {
            entries.push(from_stored_entry(entry)?);
            Ok(())
        })?;
        entries.extend(cached);
        Ok(entries)
    }
}

impl StoreState {
    fn first_unwritten(&self) -> Option<u64> {
        self.unwritten.front().map(|unwritten| unwritten.entries.start)
    }

    fn has_written(&self, index: u64) -> Result<bool, Stopped> {
        if self.has_stopped {
            return Err(Stopped);
        }
        Ok(self.first_unwritten().is_none_or(|first| index < first))
    }

    /// As many unwritten entries as fit into a frame.
    fn next_frame(&self, bytes_max: usize) -> Result<Option<Vec<RaftEntry>>, Stopped> {
        if self.has_stopped {
            return Err(Stopped);
        }
        let Some(first) = self.first_unwritten() else { return Ok(None) };
        let unwritten = self.cache.range(first..u64::MAX);
        let count = entries_within(unwritten.clone(), bytes_max);
        Ok(Some(unwritten.take(count).cloned().collect()))
    }

    /// Takes the result of writing the entries before an index. Returns the appends that it completes or fails.
    fn end_write(&mut self, end: Result<u64, Stopped>) -> Vec<Unwritten> {
        self.has_stopped = end.is_err();
        for Unwritten { entries, .. } in &mut self.unwritten {
            entries.start = entries.start.max(end.unwrap_or(u64::MAX));
        }
        let ended = self.unwritten.iter().take_while(|append| append.entries.is_empty()).count();
        self.unwritten.drain(..ended).collect()
    }
}

/// The index of the entry that follows.
pub(super) fn index_after(last: Option<EntryId>) -> u64 {
    last.map_or(0, |last| last.index + 1)
}

fn format_of(entry: &RaftEntry) -> FormatVersion {
    match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.format(),
        EntryPayload::Blank | EntryPayload::Membership(_) => FormatVersion::FIRST,
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<RaftEntry>> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last + 1,
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        self.read(start..end).inspect_err(|_| self.0.metrics.failed(Operation::Read))
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.metadata().vote.map(vote))
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> io::Result<Vec<RaftEntry>> {
        let end = end.min(start + READ_ENTRIES_MAX);
        let (mut entries, mut next) = (Vec::new(), start);
        // A few at a time: some are large.
        while next < end && entries_within(&entries, READ_BYTES_MAX) >= entries.len() {
            let some = self.try_get_log_entries(next..end.min(next + WALK_ENTRIES_MAX)).await?;
            next += WALK_ENTRIES_MAX;
            entries.extend(some);
        }
        entries.truncate(entries_within(&entries, READ_BYTES_MAX));
        Ok(entries)
    }
}
