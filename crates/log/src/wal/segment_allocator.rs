//! Prepares the next segment before it is needed. So a full disk is noticed while the current segment still has space
//! for releases and renewals.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::segment::{HEADER_BYTES, SEGMENT_TEMPORARY, segment_name};
use crate::disk::{Disk, DiskFile};
use crate::metrics::Operation;
use crate::monitor::Monitor;
use crate::runtime::is_simulated;

/// Pause before another attempt to create a segment.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How often the free space on the disk is read.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// A segment of zeros, or of old frames that are invalid under its new number.
pub(crate) struct Prepared {
    /// The number of the segment.
    pub(crate) number: u64,
    /// The open file.
    pub(crate) file: Box<dyn DiskFile>,
    /// The size in bytes.
    pub(crate) bytes: u64,
}

/// Prepares segments on its own thread. In a simulation, which cannot wait for a thread, it prepares them when they are
/// needed.
pub(crate) struct SegmentAllocator {
    allocator: Arc<Allocator>,
    thread: Option<JoinHandle<()>>,
}

struct Allocator {
    state: Mutex<AllocatorState>,
    changed: Condvar,
    disk: Arc<dyn Disk>,
    monitor: Arc<Monitor>,
    segment_bytes: u64,
}

struct AllocatorState {
    number: u64,
    ready: Option<Prepared>,
    // Files to be reused or removed, oldest first.
    retired: VecDeque<String>,
    failing: bool,
    closing: bool,
}

impl AllocatorState {
    fn result(&self) -> Option<AllocationResult> {
        match self.ready {
            Some(_) => Some(AllocationResult::Ready),
            None => self.failing.then_some(AllocationResult::Failed),
        }
    }

    fn next_job(&mut self) -> Option<Job> {
        // A freed segment can be reused even if no new one can be created.
        if self.ready.is_none() && (!self.failing || !self.retired.is_empty()) {
            // A number is used once, even if its segment cannot be created.
            let number = self.number;
            self.number += 1;
            return Some(Job::Prepare { number, from: self.retired.pop_front() });
        }
        self.retired.pop_front().map(Job::Remove)
    }
}

/// The next task of the thread.
enum Job {
    Prepare { number: u64, from: Option<String> },
    Remove(String),
    CheckSpace,
}

impl SegmentAllocator {
    /// Starts the thread. Segments are numbered from `number` on, and reuse the `retired` files where possible.
    pub(crate) fn start(
        disk: Arc<dyn Disk>,
        monitor: Arc<Monitor>,
        segment_bytes: u64,
        number: u64,
        retired: Vec<String>,
    ) -> io::Result<Self> {
        let retired = retired.into();
        let state = AllocatorState { number, ready: None, retired, failing: false, closing: false };
        let state = Mutex::new(state);
        let changed = Condvar::new();
        let allocator = Arc::new(Allocator { state, changed, disk, monitor, segment_bytes });
        if is_simulated() {
            return Ok(SegmentAllocator { allocator, thread: None });
        }
        let worker = allocator.clone();
        let thread = std::thread::Builder::new()
            .name("tenure-segments".into())
            .spawn(move || worker.work())?;
        Ok(SegmentAllocator { allocator, thread: Some(thread) })
    }

    /// Takes the next segment. `None` if it is not ready within `wait`, an error if it cannot be created.
    pub(crate) fn take(&self, wait: Duration) -> Result<Option<Prepared>, NoSegment> {
        self.work_inline();
        let mut state = self.allocator.state.lock();
        if state.ready.is_none() && !state.failing {
            self.allocator.changed.wait_for(&mut state, wait);
        }
        match state.ready.take() {
            Some(prepared) => {
                self.allocator.changed.notify_all();
                Ok(Some(prepared))
            }
            None if state.failing => Err(NoSegment),
            None => Ok(None),
        }
    }

    /// Whether the next segment is ready or has failed. `None` if that is not known within `wait`.
    pub(crate) fn result(&self, wait: Duration) -> Option<AllocationResult> {
        self.work_inline();
        let mut state = self.allocator.state.lock();
        if state.result().is_none() {
            self.allocator.changed.wait_for(&mut state, wait);
        }
        state.result()
    }

    fn work_inline(&self) {
        if self.thread.is_some() {
            return;
        }
        loop {
            let job = self.allocator.state.lock().next_job();
            let Some(job) = job else { return };
            self.allocator.run_job(job);
        }
    }

    /// Adds files that are not needed any more, oldest first.
    pub(crate) fn retire(&self, names: impl IntoIterator<Item = String>) {
        self.allocator.state.lock().retired.extend(names);
        self.allocator.changed.notify_all();
    }
}

/// The result of preparing the next segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AllocationResult {
    Ready,
    Failed,
}

/// The next segment cannot be created at the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NoSegment;

impl Drop for SegmentAllocator {
    fn drop(&mut self) {
        self.allocator.state.lock().closing = true;
        self.allocator.changed.notify_all();
        if let Some(thread) = self.thread.take() {
            // A panic of the thread was reported when it happened.
            let _ = thread.join();
        }
    }
}

impl Allocator {
    fn work(&self) {
        while let Some(job) = self.await_job() {
            self.run_job(job);
        }
    }

    fn run_job(&self, job: Job) {
        match job {
            Job::CheckSpace => self.monitor.health.set_disk_free(self.disk.free_bytes().ok()),
            Job::Remove(name) => {
                if let Err(error) = self.disk.remove(&name) {
                    self.monitor.metrics.failed(Operation::Purge);
                    tracing::warn!(
                        event = "segment_kept",
                        %name,
                        %error,
                        "cannot remove an unused file of the data directory: check its permissions"
                    );
                }
            }
            Job::Prepare { number, from } => self.prepare(number, from),
        }
    }

    // `None`: the allocator is being dropped.
    fn await_job(&self) -> Option<Job> {
        let mut state = self.state.lock();
        loop {
            if state.closing {
                return None;
            }
            if let Some(job) = state.next_job() {
                return Some(job);
            }
            let pause = if state.failing { RETRY_DELAY } else { SPACE_CHECK_INTERVAL };
            let woken = !self.changed.wait_for(&mut state, pause).timed_out();
            state.failing = state.failing && woken;
            if !woken && state.ready.is_some() {
                return Some(Job::CheckSpace);
            }
        }
    }

    fn prepare(&self, number: u64, from: Option<String>) {
        let made = match from {
            Some(old) => self.recycle(&old, number),
            None => self.make(number),
        };
        self.monitor.health.set_disk_free(self.disk.free_bytes().ok());
        let mut state = self.state.lock();
        match made {
            Ok(file) => {
                state.failing = false;
                state.ready = Some(Prepared { number, file, bytes: self.segment_bytes });
                self.monitor.health.change(|flags| {
                    (flags.full, flags.reserve_only) = (false, false);
                });
            }
            Err(error) => {
                self.monitor.metrics.failed(Operation::Prepare);
                tracing::error!(
                    event = "segment_not_made",
                    %error,
                    "cannot create a file in the data directory, trying again: check free space and permissions"
                );
                state.failing = true;
                if is_full(&error) {
                    self.monitor.health.change(|flags| flags.full = true);
                    // Wakes the proposer, because a snapshot may free an old segment for reuse.
                    self.monitor.queue.wake();
                }
            }
        }
        drop(state);
        self.changed.notify_all();
    }

    fn make(&self, number: u64) -> io::Result<Box<dyn DiskFile>> {
        let made = self.disk.create(SEGMENT_TEMPORARY, self.segment_bytes);
        if made.is_err() {
            // The partial file takes space that releases can use. If it cannot be removed, the next attempt overwrites
            // it.
            let _ = self.disk.remove(SEGMENT_TEMPORARY);
        }
        let file = made?;
        self.name(number)?;
        Ok(file)
    }

    // Renamed before its header is cleared, so that a valid segment is never found without its header.
    fn recycle(&self, old: &str, number: u64) -> io::Result<Box<dyn DiskFile>> {
        let file = self.disk.open(old)?;
        if file.bytes()? != self.segment_bytes {
            self.disk.remove(old)?;
            return self.make(number);
        }
        self.disk.rename(old, SEGMENT_TEMPORARY)?;
        self.disk.sync_names()?;
        file.write_at(&[0; HEADER_BYTES], 0)?;
        file.sync()?;
        self.name(number)?;
        Ok(file)
    }

    fn name(&self, number: u64) -> io::Result<()> {
        self.disk.rename(SEGMENT_TEMPORARY, &segment_name(number))?;
        self.disk.sync_names()
    }
}

/// Whether an error means that the disk is full.
pub(crate) fn is_full(error: &io::Error) -> bool {
    use io::ErrorKind::{QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded)
}
