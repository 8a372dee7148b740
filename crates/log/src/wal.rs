//! Writes the write-ahead log, which stores Raft's entries and votes. `docs/design/log.md` has the file format.
//!
//! The log is a chain of *segments*: files of a fixed size that are prepared in advance, so that a sync need not store
//! a new file size. Each write adds one *frame*, with a sequence number and a checksum. The invariant, on which
//! [`recover`] relies, is that a frame is written only after the previous one was synced. A new segment is put into use
//! in three steps, each synced before the next: its header, its number in the identity file `log.id`, and its first
//! frame. So recovery notices if a header or the newest segment has been lost.
//!
//! A frame's failed sync cannot simply be repeated. The kernel may consider the pages clean, and report success without
//! writing them (known as "fsyncgate"). So the writer leaves that segment. For example, the sync of frame 8 fails at
//! byte 9000 of segment 3. The writer begins segment 4, whose header says that segment 3 ends at byte 9000, and writes
//! frame 8 there again. Recovery ignores the first copy, whether or not it has reached the disk.
//!
//! A write is retried until it succeeds or the node stops, because openraft would shut down on an error. Meanwhile the
//! [`Monitor`] is told of the failure, so that clients get errors instead of waiting.

pub(crate) mod entry_reader;
mod frame;
pub(crate) mod identity;
mod index;
pub(crate) mod position;
pub(crate) mod record;
pub(crate) mod recover;
pub(crate) mod segment;
mod segment_allocator;

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use tenure_core::{FormatVersion, Time};

use crate::disk::{Disk, DiskFile};
use crate::error::OpenError;
use crate::injected_bug::{InjectedBug, has_bug};
use crate::metrics::Operation;
use crate::monitor::Monitor;
use crate::runtime::Instant;
use entry_reader::EntryReader;
use frame::{FRAME_HEADER_BYTES, seal};
use identity::IdentityFile;
use index::{Index, Slot};
use record::{EntryId, Record, Step};
use recover::{Link, Tip};
use segment::{HEADER_BYTES, Header, Identity, LogMetadata, encode_header, segment_name};
use segment_allocator::{AllocationResult, SegmentAllocator, is_full};

/// The size of a new segment.
pub(crate) const SEGMENT_BYTES: u64 = 16 << 20;
/// Pause before a failed write is repeated. Doubles up to [`BACKOFF_MAX`].
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// How long one wait for a prepared segment may take.
const SEGMENT_WAIT: Duration = Duration::from_millis(100);

/// The node stopped before a write succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the storage was stopped before a write reached the disk")]
pub(crate) struct Stopped;

impl From<Stopped> for io::Error {
    fn from(stopped: Stopped) -> Self {
        io::Error::other(stopped)
    }
}

/// An open log.
pub(crate) struct Wal {
    disk: Arc<dyn Disk>,
    monitor: Arc<Monitor>,
    identity: Identity,
    identity_file: IdentityFile,
    durable: LogMetadata,
    index: Arc<RwLock<Index>>,
    next_sequence: u64,
    chain: VecDeque<Link>,
    active: Option<Active>,
    // The next segment, if its header is on disk but the identity file does not name it yet.
    begun: Option<Active>,
    // The last segment with a valid frame, and where that frame ends.
    end: Option<(u64, u64)>,
    buffer: Vec<u8>,
    allocator: SegmentAllocator,
    segment_bytes: u64,
}

/// Space at the end of the last segment that a full disk keeps for ticks (entries that only advance the time) and
/// purges (which drop the entries that a snapshot replaces), at most a quarter of a segment: without them no snapshot
/// could free space.
const RESERVE_BYTES: u64 = 64 * 1024;

/// The segment that is written to.
struct Active {
    number: u64,
    file: Box<dyn DiskFile>,
    end: u64,
    bytes: u64,
}

/// What was found while opening a log.
#[derive(Debug)]
pub(crate) struct OpenedLog {
    /// The timestamp of the last batch.
    pub(crate) stamp: Time,
    /// The last entry and the size of each frame with entries.
    pub(crate) appended: Vec<(u64, u64)>,
}

impl Wal {
    /// Reads the log in a directory. Begins a new one if there is only an identity file.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        mut identity_file: IdentityFile,
        segment_bytes: u64,
        monitor: Arc<Monitor>,
    ) -> Result<(Self, OpenedLog), OpenError> {
        let identity = identity_file.identity();
        let log = recover::recover(&*disk, dir, identity, identity_file.begun())?;
        let retired = log.void.iter().chain(&log.prepared).copied().map(segment_name).collect();
        let failed = |what| move |error| OpenError::Io { what, path: dir.into(), error };
        let active = match log.tip {
            Some(tip) => {
                let active = reopen(&*disk, tip).map_err(failed("rewrite the end of"))?;
                // The process may have died before this was recorded, or after the sync of it failed.
                identity_file
                    .set_begun(tip.number)
                    .map_err(failed("record the newest segment of"))?;
                Some(active)
            }
            None => None,
        };
        let allocator = SegmentAllocator::start(
            disk.clone(),
            monitor.clone(),
            segment_bytes,
            log.highest + 1,
            retired,
        )
        .map_err(failed("start a thread for"))?;
        let wal = Wal {
            disk,
            monitor,
            identity,
            identity_file,
            durable: log.durable,
            index: Arc::new(RwLock::new(log.index)),
            next_sequence: log.next_sequence,
            chain: log.chain,
            end: active.as_ref().map(|active| (active.number, active.end)),
            active,
            begun: None,
            buffer: Vec::new(),
            allocator,
            segment_bytes,
        };
        Ok((wal, OpenedLog { stamp: log.stamp, appended: log.appended }))
    }

    /// About how many bytes of entries fit into any segment, also into the small ones of tests.
    pub(crate) fn frame_bytes_max(&self) -> usize {
        (self.segment_bytes / 4) as usize
    }

    /// The state of the log apart from its entries.
    pub(crate) fn durable(&self) -> &LogMetadata {
        &self.durable
    }

    /// Reads the entries that are on disk, also while others are written.
    pub(crate) fn reader(&self) -> EntryReader {
        EntryReader::new(self.disk.clone(), self.identity, self.index.clone())
    }

    /// Sets the last committed entry. It is written with the next frame.
    pub(crate) fn set_committed(&mut self, committed: Option<EntryId>) {
        self.durable.committed = committed;
    }

    /// Writes a step (a vote, new entries, a truncation or a purge) and syncs it. Returns the number of bytes. Blocks
    /// and retries until the disk accepts it.
    pub(crate) fn write(&mut self, step: Step<'_>) -> Result<u64, Stopped> {
        let record = Record { committed: self.durable.committed, step };
        let mut buffer = std::mem::take(&mut self.buffer);
        buffer.clear();
        buffer.resize(FRAME_HEADER_BYTES, 0);
        let mut buffer = record.encode(buffer);
        let written = self.write_frame(&mut buffer);
        let bytes = buffer.len() as u64;
        self.buffer = buffer;
        let (segment, offset) = written?;
        self.note(&record.step, segment, offset);
        Ok(bytes)
    }

    /// Makes older programs refuse the log, before it gets entries of this format version. A failure must not stop the
    /// log, which may have to free a full disk: those programs then fail at the entries, with a less clear error.
    pub(crate) fn require_format(&mut self, format: FormatVersion) {
        if let Err(error) = self.identity_file.require_format(&*self.disk, format) {
            tracing::warn!(
                event = "format_version_not_marked",
                %error,
                "cannot record the format version in the data directory: check the disk"
            );
        }
    }

    /// Frees the segments whose entries are all purged.
    pub(crate) fn retire(&mut self) {
        let purged = self.durable.purged.map(|id| id.index);
        let mut names = Vec::new();
        while self.chain.get(1).is_some_and(|next| next.last_before <= purged) {
            let oldest = self.chain.pop_front().expect("there are two");
            names.push(segment_name(oldest.number));
        }
        self.allocator.retire(names);
    }

    // Returns the segment and the offset of the frame. Dropping `active` after a failure makes the next attempt begin a
    // new segment.
    fn write_frame(&mut self, buffer: &mut [u8]) -> Result<(u64, u64), Stopped> {
        let mut backoff = BACKOFF_MIN;
        loop {
            match self.try_frame(buffer) {
                Ok(Some(location)) => {
                    self.monitor.disk_succeeded();
                    self.next_sequence += 1;
                    self.end = self.active.as_ref().map(|active| (active.number, active.end));
                    return Ok(location);
                }
                Ok(None) => {}
                Err((operation, error)) => {
                    self.active = None;
                    self.monitor.disk_failed(operation, &error, is_full(&error));
                    self.monitor.pause(backoff);
                    backoff = (backoff * 2).min(BACKOFF_MAX);
                }
            }
            if self.monitor.is_stopping() {
                return Err(Stopped);
            }
        }
    }

    // `None`: the next segment is not ready yet.
    fn try_frame(
        &mut self,
        buffer: &mut [u8],
    ) -> Result<Option<(u64, u64)>, (Operation, io::Error)> {
        let bytes = buffer.len() as u64;
        if self.active.as_ref().is_none_or(|active| active.end + bytes > active.bytes)
            && !self.activate(bytes)?
        {
            return Ok(None);
        }
        if !self.can_write(bytes) {
            return Ok(None);
        }
        let active = self.active.as_mut().expect("there is a segment with room");
        seal(buffer, self.next_sequence, self.identity.salt(active.number));
        let offset = active.end;
        active.file.write_at(buffer, offset).map_err(|error| (Operation::Write, error))?;
        sync(&self.monitor, &*active.file)?;
        active.end += bytes;
        Ok(Some((active.number, offset)))
    }

    // A frame that reaches into the segment's last `RESERVE_BYTES` waits until the allocator has tried to prepare the
    // next segment. If that has failed on a full disk, this frame is still written, but `reserve_only` keeps further
    // commands out.
    fn can_write(&self, frame_bytes: u64) -> bool {
        let active = self.active.as_ref().expect("there is a segment with room");
        let left = active.bytes - active.end - frame_bytes;
        if left >= RESERVE_BYTES.min((active.bytes - HEADER_BYTES as u64) / 4) {
            return true;
        }
        let known = self.allocator.result(SEGMENT_WAIT);
        if known == Some(AllocationResult::Failed) {
            self.monitor.health.change(|flags| flags.reserve_only = flags.full);
        }
        known.is_some()
    }

    // Puts the next segment into use. `false`: it is not ready yet.
    fn activate(&mut self, frame_bytes: u64) -> Result<bool, (Operation, io::Error)> {
        let begun = match self.begun.take() {
            Some(begun) => begun,
            None => match self.begin(frame_bytes)? {
                Some(begun) => begun,
                None => return Ok(false),
            },
        };
        if let Err(error) = self.identity_file.set_begun(begun.number) {
            // The identity file may name this segment already, so it must be used next, however many attempts that
            // takes.
            self.begun = Some(begun);
            return Err((Operation::Sync, error));
        }
        // A segment without a valid frame does not belong to the chain.
        let end = self.end.map(|(number, _)| number);
        while self.chain.back().is_some_and(|link| Some(link.number) > end) {
            let void = self.chain.pop_back().expect("it was just checked");
            self.allocator.retire([segment_name(void.number)]);
        }
        let last_before = self.durable.last.map(|id| id.index);
        self.chain.push_back(Link { number: begun.number, last_before });
        self.active = Some(begun);
        Ok(true)
    }

    // `None`: the next segment is not ready yet.
    fn begin(&mut self, frame_bytes: u64) -> Result<Option<Active>, (Operation, io::Error)> {
        let Some(prepared) = self.prepared()? else { return Ok(None) };
        let space = prepared.bytes - HEADER_BYTES as u64;
        assert!(frame_bytes <= space, "the size of a batch is bounded");
        let header = Header {
            identity: self.identity,
            number: prepared.number,
            bytes: prepared.bytes,
            first_sequence: self.next_sequence,
            previous: self.end,
            durable: self.durable.clone(),
        };
        let written = prepared
            .file
            .write_at(&encode_header(&header), 0)
            .map_err(|error| (Operation::Write, error))
            .and_then(|()| sync(&self.monitor, &*prepared.file));
        if let Err(failed) = written {
            self.allocator.retire([segment_name(prepared.number)]);
            return Err(failed);
        }
        Ok(Some(Active {
            number: prepared.number,
            file: prepared.file,
            end: HEADER_BYTES as u64,
            bytes: prepared.bytes,
        }))
    }

    fn prepared(&mut self) -> Result<Option<segment_allocator::Prepared>, (Operation, io::Error)> {
        self.allocator.take(SEGMENT_WAIT).map_err(|segment_allocator::NoSegment| {
            let full = self.monitor.health.flags().full;
            let kind = if full { io::ErrorKind::StorageFull } else { io::ErrorKind::Other };
            (Operation::Prepare, io::Error::new(kind, "the next segment cannot be created"))
        })
    }

    fn note(&mut self, step: &Step<'_>, segment: u64, offset: u64) {
        let offset = u32::try_from(offset).expect("a segment is below 4 GiB");
        let mut index = self.index.write();
        match step {
            Step::Vote(vote) => self.durable.vote = Some(*vote),
            Step::Append(entries) => {
                for (position, entry) in entries.iter().enumerate() {
                    let position = u32::try_from(position).expect("few entries in a frame");
                    index.push(entry.id, Slot { segment, offset, position });
                    self.durable.last = Some(entry.id);
                }
            }
            Step::Truncate(since) => {
                index.truncate(*since);
                self.durable.last = since
                    .checked_sub(1)
                    .and_then(|before| index.id(before))
                    .or(self.durable.purged);
            }
            Step::Purge(upto) => {
                index.purge(upto.index);
                self.durable.purged = Some(*upto);
                if self.durable.last.is_none_or(|last| last.index < upto.index) {
                    self.durable.last = Some(*upto);
                }
            }
        }
    }
}

// The last frame may have been read from the page cache and not be on disk, if an earlier process died after a failed
// sync. Writing it again makes its pages dirty, and the sync then covers them before anything builds on the frame.
fn reopen(disk: &dyn Disk, tip: Tip) -> io::Result<Active> {
    let file = disk.open(&segment_name(tip.number))?;
    let again = [(0, HEADER_BYTES as u64), (tip.last_frame, tip.end)];
    for (from, to) in again.into_iter().filter(|(from, to)| from < to) {
        let mut bytes = vec![0; usize::try_from(to - from).expect("a frame fits in memory")];
        file.read_at(&mut bytes, from)?;
        file.write_at(&bytes, from)?;
    }
    file.sync()?;
    Ok(Active { number: tip.number, file, end: tip.end, bytes: tip.bytes })
}

fn sync(monitor: &Monitor, file: &dyn DiskFile) -> Result<(), (Operation, io::Error)> {
    if has_bug(InjectedBug::AcknowledgesUnsynced) {
        return Ok(());
    }
    let begun = Instant::now();
    file.sync().map_err(|error| (Operation::Sync, error))?;
    monitor.metrics.synced(begun.elapsed());
    Ok(())
}
