//! Measurements of the log, as counters that can be read at any time.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

/// How many syncs show the current speed of the disk.
const RECENT_SYNCS_MAX: usize = 5;
const SECONDS: &[f64] =
    &[0.000_1, 0.000_2, 0.000_5, 0.001, 0.002, 0.005, 0.01, 0.025, 0.1, 0.5, 1.0, 5.0, 30.0];
const COMMANDS: &[f64] = &[1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0, 1024.0, 4096.0];

/// A file operation that can fail, by its name in the metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Write,
    Sync,
    Prepare,
    Snapshot,
    Purge,
    Read,
}

const OPERATIONS: [(Operation, &str); 6] = [
    (Operation::Write, "write"),
    (Operation::Sync, "sync"),
    (Operation::Prepare, "prepare"),
    (Operation::Snapshot, "snapshot"),
    (Operation::Purge, "purge"),
    (Operation::Read, "read"),
];

/// Measurements since the start.
#[derive(Debug)]
pub struct Metrics {
    sync_seconds: HistogramRecorder,
    batch_commands: HistogramRecorder,
    snapshot_seconds: HistogramRecorder,
    log_bytes: AtomicU64,
    snapshot_bytes: AtomicU64,
    // Indexes of the last entry that is being written, and of the last applied one.
    written: AtomicU64,
    applied: AtomicU64,
    elections: AtomicU64,
    clock_stall_micros: AtomicU64,
    recent_syncs: Mutex<VecDeque<Duration>>,
    errors: [AtomicU64; OPERATIONS.len()],
}

/// The current values of a histogram.
#[derive(Clone, Debug, PartialEq)]
pub struct Histogram {
    /// Upper bounds, each with the number of values up to it. The last bound is infinite.
    pub buckets: Vec<(f64, u64)>,
    /// The sum of all values.
    pub sum: f64,
    /// The number of values.
    pub count: u64,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        Metrics {
            sync_seconds: HistogramRecorder::new(SECONDS),
            batch_commands: HistogramRecorder::new(COMMANDS),
            snapshot_seconds: HistogramRecorder::new(SECONDS),
            log_bytes: AtomicU64::new(0),
            snapshot_bytes: AtomicU64::new(0),
            written: AtomicU64::new(0),
            applied: AtomicU64::new(0),
            elections: AtomicU64::new(0),
            clock_stall_micros: AtomicU64::new(0),
            recent_syncs: Mutex::default(),
            errors: Default::default(),
        }
    }

    /// Seconds for each sync of the log.
    pub fn sync_seconds(&self) -> Histogram {
        self.sync_seconds.read(1e-6)
    }

    /// Commands in each log entry.
    pub fn batch_commands(&self) -> Histogram {
        self.batch_commands.read(1.0)
    }

    /// Seconds for each snapshot.
    pub fn snapshot_seconds(&self) -> Histogram {
        self.snapshot_seconds.read(1e-6)
    }

    /// Bytes of log since the last snapshot.
    pub fn log_bytes(&self) -> u64 {
        self.log_bytes.load(Ordering::Relaxed)
    }

    /// The size of the newest snapshot. 0 if there is none.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        self.snapshot_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn set_snapshot_bytes(&self, bytes: usize) {
        self.snapshot_bytes.store(bytes as u64, Ordering::Relaxed);
    }

    /// Entries that are being written or not applied yet.
    pub fn commit_lag(&self) -> u64 {
        self.written.load(Ordering::Relaxed).saturating_sub(self.applied.load(Ordering::Relaxed))
    }

    /// Terms that this node has begun as the leader.
    pub fn elections(&self) -> u64 {
        self.elections.load(Ordering::Relaxed)
    }

    /// How long the logical clock stood still while anything had a deadline: because of pauses, stalls, and time
    /// without a leader.
    pub fn clock_stall(&self) -> Duration {
        Duration::from_micros(self.clock_stall_micros.load(Ordering::Relaxed))
    }

    /// Failed file operations by name: `write`, `sync`, `prepare`, `snapshot`, `purge`, `read`.
    pub fn errors(&self) -> Vec<(&'static str, u64)> {
        let counts = self.errors.iter().map(|count| count.load(Ordering::Relaxed));
        OPERATIONS.iter().map(|(_, name)| *name).zip(counts).collect()
    }

    /// The number of snapshots.
    #[cfg(test)]
    pub(crate) fn snapshots(&self) -> u64 {
        self.snapshot_seconds.read(1.0).count
    }

    /// How long the last sync took. `None` before the first.
    pub(crate) fn last_sync(&self) -> Option<Duration> {
        self.recent_syncs.lock().back().copied()
    }

    /// The fastest and the slowest of the last few syncs. `None` until there are enough.
    pub(crate) fn recent_syncs(&self) -> Option<RangeInclusive<Duration>> {
        let syncs = self.recent_syncs.lock();
        let range = *syncs.iter().min()?..=*syncs.iter().max()?;
        (syncs.len() == RECENT_SYNCS_MAX).then_some(range)
    }

    pub(crate) fn synced(&self, took: Duration) {
        self.sync_seconds.note(whole_micros(took), took.as_secs_f64());
        let mut syncs = self.recent_syncs.lock();
        if syncs.len() == RECENT_SYNCS_MAX {
            syncs.pop_front();
        }
        syncs.push_back(took);
    }

    pub(crate) fn writes(&self, last: u64) {
        self.written.fetch_max(last, Ordering::Relaxed);
    }

    pub(crate) fn applied(&self, last: u64) {
        self.applied.fetch_max(last, Ordering::Relaxed);
    }

    pub(crate) fn elected(&self) {
        self.elections.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn clock_stalled(&self, time: Duration) {
        self.clock_stall_micros.fetch_add(whole_micros(time), Ordering::Relaxed);
    }

    pub(crate) fn batch_written(&self, commands: usize) {
        self.batch_commands.note(commands as u64, commands as f64);
    }

    pub(crate) fn snapshot_taken(&self, took: Duration) {
        self.snapshot_seconds.note(whole_micros(took), took.as_secs_f64());
    }

    pub(crate) fn logged(&self, bytes: u64) {
        self.log_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Subtracts the bytes of log that a new snapshot covers.
    pub(crate) fn log_compacted(&self, bytes: u64) {
        self.log_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    pub(crate) fn failed(&self, operation: Operation) {
        let at = OPERATIONS.iter().position(|(known, _)| *known == operation);
        self.errors[at.expect("every operation has a name")].fetch_add(1, Ordering::Relaxed);
    }
}

fn whole_micros(took: Duration) -> u64 {
    u64::try_from(took.as_micros()).unwrap_or(u64::MAX)
}

#[derive(Debug)]
struct HistogramRecorder {
    bounds: &'static [f64],
    // One more than the bounds, for values above all of them.
    counts: Vec<AtomicU64>,
    sum: AtomicU64,
}

impl HistogramRecorder {
    fn new(bounds: &'static [f64]) -> Self {
        let counts = (0..=bounds.len()).map(|_| AtomicU64::new(0)).collect();
        HistogramRecorder { bounds, counts, sum: AtomicU64::new(0) }
    }

    fn note(&self, whole: u64, value: f64) {
        let at = self.bounds.partition_point(|bound| *bound < value);
        self.counts[at].fetch_add(1, Ordering::Relaxed);
        self.sum.fetch_add(whole, Ordering::Relaxed);
    }

    fn read(&self, unit: f64) -> Histogram {
        let mut count = 0;
        let bounds = self.bounds.iter().copied().chain([f64::INFINITY]);
        let buckets = bounds
            .zip(&self.counts)
            .map(|(bound, values)| {
                count += values.load(Ordering::Relaxed);
                (bound, count)
            })
            .collect();
        Histogram { buckets, sum: self.sum.load(Ordering::Relaxed) as f64 * unit, count }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_bucket_of_a_histogram_has_no_bound() {
        let metrics = Metrics::new();
        for commands in [1, 3, 5_000] {
            metrics.batch_written(commands);
        }
        let histogram = metrics.batch_commands();
        assert_eq!((histogram.count, histogram.sum), (3, 5_004.0));
        assert_eq!(histogram.buckets[..3], [(1.0, 1), (2.0, 1), (4.0, 2)]);
        assert_eq!(histogram.buckets.last(), Some(&(f64::INFINITY, 3)));
    }

    #[test]
    fn failures_are_counted_by_name() {
        let metrics = Metrics::new();
        metrics.failed(Operation::Sync);
        assert!(
            metrics.errors().contains(&("sync", 1)) && metrics.errors().contains(&("write", 0))
        );
    }
}
