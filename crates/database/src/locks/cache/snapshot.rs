//! The last known state of a lock's record.

use std::sync::Arc;
use std::time::Duration;

use tenure_core::{FormatVersion, LeaseKey, Machine, RecordState, Time};
use tenure_runtime::Moment;
use tenure_store::Expected;

use crate::locks::cache::counts::RecordCounts;
use crate::locks::cache::observed_deadlines::machine_time;
use crate::locks::stored::content::RecordContent;
use crate::locks::stored::metadata::RecordMetadata;
use crate::locks::stored::record::LockRecord;
use crate::record::Authors;

/// The last known state of a lock's record.
#[derive(Clone, Debug)]
pub(crate) struct RecordSnapshot {
    /// The condition of the next write.
    pub(crate) expected: Expected,
    /// `None`: there is no record.
    pub(crate) record: Option<Arc<LockRecord>>,
    /// Its tokens may have been raised above those of the record.
    pub(crate) content: RecordContent,
    /// The format version of the next write. Not below that of the record.
    pub(crate) format: FormatVersion,
    /// No earlier write of the key had a higher revision.
    pub(crate) floor: u64,
    /// The logical time of the write. Random without a record, so that no deadline equals one of an earlier record.
    pub(crate) now: Time,
    /// When the record was seen. Its logical time was `now` at this moment or earlier.
    pub(crate) seen_at: Moment,
    /// How old the record was, by date. No deadline depends on it, because dates may be wrong.
    pub(crate) age: Duration,
    /// When the read began. Everything that was acknowledged before is included.
    pub(crate) read_at: Moment,
}

impl RecordSnapshot {
    /// A new state machine, as of the last write.
    pub(crate) fn open(&self) -> Machine {
        self.content.open(self.now, self.format)
    }

    /// The logical time of the record at `at`.
    pub(crate) fn time(&self, at: Moment) -> Time {
        machine_time(self.now, self.seen_at, at)
    }

    /// The revision of the last write, or of a deletion after it.
    pub(crate) fn order(&self) -> u64 {
        match self.expected {
            Expected::Revision(revision) => revision.order(),
            Expected::Absent => self.floor,
        }
    }

    pub(crate) fn authors(&self) -> Authors {
        self.record.as_ref().map(|record| record.authors.clone()).unwrap_or_default()
    }
}

/// What a record adds to the index of all locks.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecordSummary {
    pub(crate) state: Arc<RecordState>,
    pub(crate) metadata: Arc<RecordMetadata>,
    /// Also known of a lock whose state is not kept.
    pub(crate) ended_leases: Box<[LeaseKey]>,
    pub(crate) counts: RecordCounts,
    /// Whether there is no holder, no waiter and no delay.
    pub(crate) unused: bool,
}

impl RecordSummary {
    /// Whether the lock is unused, and not that of a job.
    pub(crate) fn is_idle(&self) -> bool {
        self.unused && !self.counts.has_job
    }

    pub(crate) fn of(snapshot: &RecordSnapshot) -> Self {
        let RecordContent { state, metadata, .. } = &snapshot.content;
        RecordSummary {
            state: state.clone(),
            metadata: metadata.clone(),
            ended_leases: state.ended_leases().collect(),
            counts: RecordCounts::of(snapshot),
            unused: state.is_unused(snapshot.now),
        }
    }
}
