//! The last known state of a lock's record.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use tenure_core::job::Job;
use tenure_core::{
    Deadline, FormatVersion, KeyName, LeaseKey, LockName, Machine, Participant, RequestKey,
    SessionId, TicketId, Time, Usage,
};
use tenure_runtime::Moment;
use tenure_store::Expected;

use crate::locks::counts::RecordCounts;
use crate::locks::metadata::RecordMetadata;
use crate::locks::observed_deadlines::machine_time;
use crate::locks::record::LockRecord;
use crate::record::{Authors, BadRecord};

/// The last known state of a lock's record.
#[derive(Clone, Debug)]
pub(crate) struct RecordSnapshot {
    /// The condition of the next write.
    pub(crate) expected: Expected,
    /// `None`: there is no record.
    pub(crate) record: Option<Arc<LockRecord>>,
    /// The format version of the next write. Not below that of the record.
    pub(crate) format: FormatVersion,
    /// No earlier write of the key had a higher revision.
    pub(crate) floor: u64,
    /// New tokens and revisions of changes are above this.
    pub(crate) token_floor: u64,
    /// The initial logical time of a new record. Random, so that no deadline equals one of an earlier record.
    pub(crate) initial_time: Time,
    /// The first ticket of a new record. Random, too.
    pub(crate) first_ticket: u32,
    /// When the record was seen. Its logical time was `now` at this moment or earlier.
    pub(crate) seen_at: Moment,
    /// How old the record was, by date. Only shown to people, because dates may be wrong.
    pub(crate) age: Duration,
    /// When the read began. Everything that was acknowledged before is included.
    pub(crate) read_at: Moment,
}

impl RecordSnapshot {
    /// Decodes the state machine, as of the last write.
    pub(crate) fn open(&self) -> Result<Machine, BadRecord> {
        let Some(record) = &self.record else { return Ok(self.empty_machine()) };
        let mut machine = Machine::open(record.now, &record.body)?;
        machine.raise_format(self.format);
        machine.raise_floor(self.token_floor);
        Ok(machine)
    }

    /// The state machine of a record that does not exist yet.
    fn empty_machine(&self) -> Machine {
        let mut machine = Machine::new_single_record(self.token_floor, self.first_ticket);
        machine.raise_format(self.format);
        machine
    }

    /// Whether the encoded state machine or the metadata differ from the stored ones.
    pub(crate) fn differs(&self, body: &[u8], metadata: &RecordMetadata) -> bool {
        match &self.record {
            Some(record) if record.metadata != *metadata => true,
            Some(record) if record.body == body => false,
            // A raised format version, or a floor that a failover has raised, is not worth a write.
            Some(record) => {
                let is_raised = self.format > record.format || self.floor > self.order();
                !is_raised || !self.open().is_ok_and(|mut it| it.close() == body)
            }
            None => self.empty_machine().close() != body || *metadata != RecordMetadata::default(),
        }
    }

    /// The logical time of the record at `at`.
    pub(crate) fn time(&self, at: Moment) -> Time {
        let now = self.record.as_ref().map_or(self.initial_time, |record| record.now);
        machine_time(now, self.seen_at, at)
    }

    /// The revision of the last write, or of a deletion after it.
    pub(crate) fn order(&self) -> u64 {
        match self.expected {
            Expected::Revision(revision) => revision.order(),
            Expected::Absent => self.floor,
        }
    }

    pub(crate) fn metadata(&self) -> RecordMetadata {
        self.record.as_ref().map(|record| record.metadata.clone()).unwrap_or_default()
    }

    pub(crate) fn authors(&self) -> Authors {
        self.record.as_ref().map(|record| record.authors.clone()).unwrap_or_default()
    }
}

/// What a coordinator needs of a record without decoding it again.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecordSummary {
    pub(crate) deadlines: Vec<(Deadline, Time)>,
    pub(crate) shortenings: u64,
    pub(crate) sessions: BTreeSet<SessionId>,
    /// Sessions with an absent waiter.
    pub(crate) absent_sessions: BTreeSet<SessionId>,
    pub(crate) tickets: BTreeSet<TicketId>,
    /// Of live and ended grants.
    pub(crate) leases: BTreeSet<LeaseKey>,
    /// All locks of each lease with several.
    pub(crate) lease_locks: BTreeMap<LeaseKey, Vec<LockName>>,
    /// Owners that may hold other locks.
    pub(crate) parties: Vec<Participant>,
    pub(crate) owners: BTreeSet<RequestKey>,
    /// Grants and waits of each API key.
    pub(crate) usages: BTreeMap<KeyName, Usage>,
    pub(crate) counts: RecordCounts,
    pub(crate) job: Option<Arc<Job>>,
    pub(crate) has_recalls: bool,
    /// Whether there is no holder, no waiter and no delay.
    pub(crate) unused: bool,
    pub(crate) tokens_used: u64,
}

impl RecordSummary {
    /// Whether the lock is unused, and not that of a job.
    pub(super) fn is_idle(&self) -> bool {
        self.unused && self.job.is_none() && !self.counts.has_job
    }

    pub(crate) fn of(machine: &Machine, metadata: &RecordMetadata) -> Self {
        let parties = machine.participants();
        RecordSummary {
            deadlines: machine.deadlines(),
            shortenings: machine.shortenings(),
            sessions: machine.sessions_named(),
            absent_sessions: machine.absent_sessions().collect(),
            tickets: machine.tickets().collect(),
            leases: machine.leases().collect(),
            lease_locks: metadata.lease_locks().clone(),
            owners: parties.iter().map(|party| party.owner_hash).collect(),
            parties,
            usages: machine.usages().map(|(key, usage)| (key.clone(), *usage)).collect(),
            counts: RecordCounts::of(machine),
            job: machine.jobs(Bound::Unbounded).pop().map(|(_, job)| job),
            has_recalls: machine.has_recalls(),
            unused: machine.is_unused(),
            tokens_used: machine.tokens_used(),
        }
    }
}
