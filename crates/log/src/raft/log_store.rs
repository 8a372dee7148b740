//! The log storage of openraft: the write-ahead log, or memory, with a small cache.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;
use std::time::Duration;

use openraft::storage::{LogFlushed, LogState, RaftLogStorage};
use openraft::{
    AnyError, EntryPayload, LogId, OptionalSend, RaftLogReader, StorageError, StorageIOError, Vote,
};
use parking_lot::Mutex;
use tenure_core::{FormatVersion, Time};
use tokio::sync::watch;

use super::types::{
    RaftEntry, Types, ballot, entry_id, from_stored_entry, log_id, to_stored_entry, vote,
};
use crate::injected_bug::{InjectedBug, has_bug};
use crate::metrics::Metrics;
use crate::runtime::{after_ready_tasks, spawn};
use crate::wal::position::LogPosition;
use crate::wal::record::Step;
use crate::wal::segment::LogMetadata;
use crate::wal::{Stopped, Wal};

/// Bytes of entries that are cached, for the state machine and for peers that have nearly caught up.
const CACHE_BYTES_MAX: usize = 1 << 20;
/// Bytes of entries in one frame. Only a node that catches up appends several entries at once.
const FRAME_BYTES_MAX: usize = 1 << 20;
/// Entries that are read at once while the log is scanned.
const WALK_ENTRIES_MAX: u64 = 8;
/// Entries that are sent to a peer at once.
const READ_ENTRIES_MAX: u64 = 256;
/// Bytes that are sent to a peer at once, unless a single entry is larger: they must arrive between two heartbeats.
const READ_BYTES_MAX: usize = 1 << 20;

/// The longest time in a simulation until a leader writes its own entries. In most cases a commit needs them earlier.
const SIMULATED_WRITE_DELAY_MAX: Duration = Duration::from_secs(1);

/// The log of one node. Clones share it.
#[derive(Clone)]
pub(crate) struct LogStore {
    inner: Arc<Mutex<StoreState>>,
    // Entries before this index are in a saved snapshot. `None`: no more snapshots will be saved.
    covered: Arc<watch::Sender<Option<u64>>>,
}

struct StoreState {
    // `None` for a log in memory.
    wal: Option<Wal>,
    // A copy of the write-ahead log's own record, if there is one.
    durable: LogMetadata,
    cache: Cache,
    // So many entries at the end of the cache are not written yet.
    unwritten: usize,
    // The id of this node in a cluster.
    member: Option<u64>,
    metrics: Arc<Metrics>,
}

/// The last entries, without a gap.
#[derive(Default)]
struct Cache {
    entries: VecDeque<RaftEntry>,
    bytes: usize,
}

impl LogStore {
    /// A log on disk.
    pub(crate) fn on_disk(wal: Wal, metrics: Arc<Metrics>) -> Self {
        let durable = wal.durable().clone();
        Self::new(Some(wal), durable, metrics)
    }

    /// A log in memory. Keeps the entries that are not applied, and some more.
    pub(crate) fn in_memory(metrics: Arc<Metrics>) -> Self {
        Self::new(None, LogMetadata::default(), metrics)
    }

    fn new(wal: Option<Wal>, durable: LogMetadata, metrics: Arc<Metrics>) -> Self {
        let cache = Cache::default();
        let inner = StoreState { wal, durable, cache, unwritten: 0, member: None, metrics };
        LogStore {
            inner: Arc::new(Mutex::new(inner)),
            covered: Arc::new(watch::Sender::new(Some(0))),
        }
    }
}

impl LogStore {
    /// The timestamp of the last batch in the log, committed or not. Zero if there is none.
    pub(crate) fn last_stamp(&self) -> Time {
        let inner = self.inner.lock();
        let stamp = (inner.first()..inner.end()).rev().find_map(|index| {
            // An entry that cannot be read is not committed: openraft would have ended.
            match inner.read(index..index + 1).ok()?.pop()?.payload {
                EntryPayload::Normal(proposal) => Some(proposal.batch.now),
                EntryPayload::Blank | EntryPayload::Membership(_) => None,
            }
        });
        stamp.unwrap_or(Time::ZERO)
    }

    /// How far the log reaches.
    pub(crate) fn position(&self) -> LogPosition {
        let inner = self.inner.lock();
        let term = inner.durable.vote.map_or(0, |vote| vote.term);
        LogPosition { term, end: inner.end() }
    }

    /// Records that a snapshot up to this entry survives a crash.
    pub(crate) fn cover(&self, last: u64) {
        self.covered.send_modify(|covered| *covered = covered.map(|end| end.max(last + 1)));
    }

    /// Records that no more snapshots will be saved, so that no purge waits for one.
    pub(crate) fn end_coverage(&self) {
        self.covered.send_replace(None);
    }

    /// Prepares the log for this node's part in a cluster. From now on a leader's entries are sent while it writes them.
    ///
    /// Forgets that this node led when its process ended: only it knew the state of that term, so it must win another
    /// election. Its vote remains.
    pub(crate) fn join_cluster(&self, node: u64) {
        let mut inner = self.inner.lock();
        inner.member = Some(node);
        if let Some(vote) = &mut inner.durable.vote {
            vote.committed = false;
        }
    }

    /// Whether the entries up to this one are on disk.
    pub(super) fn has_written(&self, last: Option<LogId<u64>>) -> bool {
        let inner = self.inner.lock();
        let written = inner.end() - inner.unwritten as u64;
        last.is_none_or(|last| last.index < written) || has_bug(InjectedBug::CommitsUnwritten)
    }

    /// Writes a leader's own entries as soon as they are on their way to the other nodes.
    fn write_soon(&self) {
        let store = self.clone();
        drop(spawn(async move {
            after_ready_tasks(SIMULATED_WRITE_DELAY_MAX).await;
            // It fails only if the node is stopping. Then the entries are never committed here.
            let _ = store.inner.lock().write_pending();
        }));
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
            let entries = self.inner.lock().read(next..upto)?;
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
}

impl StoreState {
    /// Writes a step after all entries before it.
    fn write(&mut self, step: Step<'_>) -> Result<(), Stopped> {
        self.write_pending()?;
        let Some(wal) = &mut self.wal else { return Ok(()) };
        wal.write(step)?;
        self.durable = wal.durable().clone();
        Ok(())
    }

    /// Writes the entries that only the cache has. As many as fit share a frame and its sync.
    fn write_pending(&mut self) -> Result<(), Stopped> {
        while self.unwritten > 0 {
            let entries = &self.cache.entries;
            let pending = entries.range(entries.len() - self.unwritten..);
            let count = entries_within(pending.clone(), FRAME_BYTES_MAX);
            let frame = pending.take(count);
            let last = frame.clone().next_back().map(|entry| entry_id(entry.log_id));
            if let Some(wal) = &mut self.wal {
                wal.require_format(frame.clone().map(format_of).max().unwrap_or_default());
                let bytes = wal.write(Step::Append(frame.map(to_stored_entry).collect()))?;
                self.durable = wal.durable().clone();
                self.metrics.logged(bytes);
            }
            self.durable.last = last;
            self.unwritten -= count;
        }
        Ok(())
    }

    /// A single node has no peers, and reads no entry again that it has applied. It frees entries early, while their
    /// memory is still in the processor's cache.
    fn trim_cache(&mut self) {
        let is_read_again = self.member.is_some() || self.wal.is_none();
        let bytes_max = if is_read_again { CACHE_BYTES_MAX } else { 0 };
        self.cache.trim(bytes_max, self.durable.committed.map(|id| id.index));
    }

    /// Whether this node is the leader of a cluster.
    fn leads(&self) -> bool {
        let vote = self.durable.vote.filter(|vote| vote.committed);
        self.member.is_some() && vote.map(|vote| vote.node) == self.member
    }

    fn first(&self) -> u64 {
        match (&self.wal, self.cache.entries.front()) {
            (Some(wal), _) => wal.entries().start,
            (None, Some(entry)) => entry.log_id.index,
            (None, None) => self.end(),
        }
    }

    fn end(&self) -> u64 {
        self.durable.last.map_or(0, |id| id.index + 1) + self.unwritten as u64
    }

    fn read(&self, range: Range<u64>) -> io::Result<Vec<RaftEntry>> {
        let range = range.start.max(self.first())..range.end.min(self.end());
        let cached =
            self.cache.first().unwrap_or(u64::MAX).clamp(range.start, range.end.max(range.start));
        let mut entries = Vec::new();
        if let Some(wal) = &self.wal {
            wal.read(range.start..cached, |entry| {
                entries.push(from_stored_entry(entry)?);
                Ok(())
            })?;
        }
        entries.extend(self.cache.range(cached..range.end));
        Ok(entries)
    }
}

// The number of entries that fit into `bytes_max`, but at least one.
fn entries_within<'a>(entries: impl IntoIterator<Item = &'a RaftEntry>, bytes_max: usize) -> usize {
    let mut bytes = 0;
    let fit = entries.into_iter().take_while(|entry| {
        bytes += written_bytes(entry);
        bytes <= bytes_max
    });
    fit.count().max(1)
}

fn format_of(entry: &RaftEntry) -> FormatVersion {
    match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.format(),
        EntryPayload::Blank | EntryPayload::Membership(_) => FormatVersion::FIRST,
    }
}

fn written_bytes(entry: &RaftEntry) -> usize {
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

impl Cache {
    fn first(&self) -> Option<u64> {
        self.entries.front().map(|entry| entry.log_id.index)
    }

    fn push(&mut self, entry: RaftEntry) {
        self.bytes += kept_bytes(&entry);
        self.entries.push_back(entry);
    }

    // Entries that are not committed stay: a log in memory has no other copy.
    fn trim(&mut self, bytes_max: usize, committed: Option<u64>) {
        while self.bytes > bytes_max && self.first() < committed {
            self.pop_front();
        }
    }

    fn pop_front(&mut self) {
        if let Some(entry) = self.entries.pop_front() {
            self.bytes -= kept_bytes(&entry);
        }
    }

    fn truncate(&mut self, since: u64) {
        while self.entries.back().is_some_and(|entry| entry.log_id.index >= since) {
            let entry = self.entries.pop_back().expect("it was just checked");
            self.bytes -= kept_bytes(&entry);
        }
    }

    fn purge(&mut self, upto: u64) {
        while self.first().is_some_and(|first| first <= upto) {
            self.pop_front();
        }
    }

    fn range(&self, range: Range<u64>) -> impl Iterator<Item = RaftEntry> + '_ {
        let first = self.first().unwrap_or(0);
        let skipped = usize::try_from(range.start.saturating_sub(first)).unwrap_or(usize::MAX);
        let count = usize::try_from(range.end.saturating_sub(range.start)).unwrap_or(0);
        self.entries.iter().skip(skipped).take(count).cloned()
    }

    fn id(&self, index: u64) -> Option<LogId<u64>> {
        self.range(index..index + 1).next().map(|entry| entry.log_id).filter(|id| id.index == index)
    }
}

fn stopped(Stopped: Stopped) -> StorageError<u64> {
    StorageIOError::write(AnyError::new(&Stopped)).into()
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<RaftEntry>, StorageError<u64>> {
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
        let inner = self.inner.lock();
        inner.read(start..end).map_err(|error| {
            inner.metrics.failed(crate::metrics::Operation::Read);
            StorageIOError::read_logs(AnyError::new(&error)).into()
        })
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<RaftEntry>, StorageError<u64>> {
        let end = end.min(start + READ_ENTRIES_MAX);
        let (mut entries, mut next) = (Vec::new(), start);
        // A few at a time: some are large, and entries for an unresponsive node are read again and again.
        while next < end && entries_within(&entries, READ_BYTES_MAX) >= entries.len() {
            let some = self.try_get_log_entries(next..end.min(next + WALK_ENTRIES_MAX)).await?;
            next += WALK_ENTRIES_MAX;
            entries.extend(some);
        }
        entries.truncate(entries_within(&entries, READ_BYTES_MAX));
        Ok(entries)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, StorageError<u64>> {
        let inner = self.inner.lock();
        Ok(LogState {
            last_purged_log_id: inner.durable.purged.map(log_id),
            last_log_id: inner.durable.last.map(log_id),
        })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote<u64>) -> Result<(), StorageError<u64>> {
        let mut inner = self.inner.lock();
        inner.durable.vote = Some(ballot(vote));
        if has_bug(InjectedBug::ForgetsVotes) {
            return Ok(());
        }
        inner.write(Step::Vote(ballot(vote))).map_err(stopped)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote<u64>>, StorageError<u64>> {
        Ok(self.inner.lock().durable.vote.map(vote))
    }

    async fn save_committed(
        &mut self,
        committed: Option<LogId<u64>>,
    ) -> Result<(), StorageError<u64>> {
        let mut inner = self.inner.lock();
        if !has_bug(InjectedBug::CommitsUnwritten) {
            // openraft has counted this node, too. Nothing is applied or announced before this returns.
            inner.write_pending().map_err(stopped)?;
        }
        let committed = committed.map(entry_id);
        inner.durable.committed = committed;
        if let Some(wal) = &mut inner.wal {
            wal.set_committed(committed);
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId<u64>>, StorageError<u64>> {
        // It may have been reported with a snapshot that was not saved because of a crash.
        let inner = self.inner.lock();
        Ok(inner.durable.committed.min(inner.durable.last).map(log_id))
    }

    /// Blocks until the entries are on disk. This runs on the log's own thread, and openraft does nothing else until
    /// the sync is complete.
    ///
    /// The leader of a cluster reports them as written at once, so that openraft sends them while this disk syncs, too.
    /// They are written at the latest before openraft commits them, votes, or changes the log in another way.
    async fn append<I>(
        &mut self,
        entries: I,
        callback: LogFlushed<Types>,
    ) -> Result<(), StorageError<u64>>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut inner = self.inner.lock();
        for entry in entries {
            inner.metrics.writes(entry.log_id.index);
            inner.cache.push(entry);
            inner.unwritten += 1;
        }
        let is_sent_first = inner.leads();
        let written = if is_sent_first { Ok(()) } else { inner.write_pending() };
        inner.trim_cache();
        drop(inner);
        if is_sent_first {
            self.write_soon();
        }
        callback.log_io_completed(written.map_err(io::Error::other));
        Ok(())
    }

    async fn truncate(&mut self, since: LogId<u64>) -> Result<(), StorageError<u64>> {
        let mut inner = self.inner.lock();
        if !has_bug(InjectedBug::TruncatesInMemoryOnly) {
            inner.write(Step::Truncate(since.index)).map_err(stopped)?;
        }
        inner.cache.truncate(since.index);
        if inner.wal.is_none() && inner.end() > since.index {
            let before = since.index.checked_sub(1).and_then(|index| inner.cache.id(index));
            inner.durable.last = before.map(entry_id).or(inner.durable.purged);
        }
        Ok(())
    }

    async fn purge(&mut self, upto: LogId<u64>) -> Result<(), StorageError<u64>> {
        // openraft purges the log while a snapshot from another node is still being saved. After a crash in between
        // both would be missing.
        let mut covered = self.covered.subscribe();
        let is_covered = covered.wait_for(|end| end.is_none_or(|end| end > upto.index)).await;
        if is_covered.is_ok_and(|end| end.is_none()) {
            return Err(stopped(Stopped));
        }
        let mut inner = self.inner.lock();
        inner.write(Step::Purge(entry_id(upto))).map_err(stopped)?;
        if let Some(wal) = &mut inner.wal {
            wal.retire();
        }
        inner.cache.purge(upto.index);
        inner.durable.purged = Some(entry_id(upto));
        if inner.end() <= upto.index {
            inner.durable.last = Some(entry_id(upto));
        }
        Ok(())
    }
}
