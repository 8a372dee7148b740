//! Writes the result of a batch.

use std::sync::Arc;
use std::time::Duration;

use tenure_core::{Action, Answer, Change, SubmitError, Unready};
use tenure_runtime::Moment;
use tenure_store::{Expected, Revision};

use crate::conditional_write::{ABSENCE_TRUSTED_FOR, ConditionalWrite, WriteOutcome};
use crate::context::REQUEST_TIMEOUT;
use crate::injected_bug::InjectedBug;
use crate::locks::Locks;
use crate::locks::decide::BatchResult;
use crate::locks::entry::{LockEntry, PendingCommand};
use crate::locks::record::{LockRecord, lock_key};
use crate::locks::snapshot::RecordSnapshot;
use crate::locks::worker::{BatchOutcome, CommandBatch};
use crate::record::{Author, Authorship};

impl Locks {
    pub(super) async fn commit(
        self: &Arc<Self>,
        entry: &Arc<LockEntry>,
        batch: &mut CommandBatch,
        snapshot: &RecordSnapshot,
        decision: BatchResult,
        at: Moment,
    ) -> BatchOutcome {
        if self.context.reads_may_be_stale && snapshot.record.is_none() {
            return self.create_empty(entry, snapshot).await;
        }
        // Others may have created and deleted the record since this read. A record lives for an hour at least.
        if snapshot.record.is_none()
            && self.context.now().since(snapshot.read_at) >= ABSENCE_TRUSTED_FOR
        {
            self.invalidate(entry);
            return BatchOutcome::Read;
        }
        let author = self.context.author();
        let record = Arc::new(self.new_record(snapshot, &decision, author));
        let value = record.encode();
        if value.len() > self.context.value_bytes_max && batch.reject_acquires() {
            // Clients that are in the record already continue without the new ones.
            return BatchOutcome::Read;
        }
        let key = lock_key(&entry.name);
        let (expected, floor) = (snapshot.expected, Some(snapshot.floor));
        let write = ConditionalWrite { key: &key, value: Some(value), expected, floor };
        let pending = &mut batch.pending;
        let on_timeout = |error| {
            pending.iter_mut().for_each(|pending| pending.fail(error));
            self.fail_overdue(entry);
        };
        let outcome = self
            .context
            .write(write, |bytes| authorship_in_record(bytes, author), on_timeout)
            .await;
        self.note_confirmed(entry, outcome, snapshot);
        match outcome {
            WriteOutcome::Written(revision) => {
                let at = if self.context.has(InjectedBug::PromisesFromAnswer) {
                    self.context.now()
                } else {
                    at
                };
                let written = own_snapshot(record, revision, at);
                self.observe(entry, written, decision.summary.clone());
                self.report_write(&decision);
                self.sessions.record_lost_grants(&decision.changes).await;
                BatchOutcome::Decided { decision: Box::new(decision), at }
            }
            WriteOutcome::Overwritten => {
                self.invalidate(entry);
                entry.state.lock().dirty = true;
                self.sessions.record_lost_grants(&decision.changes).await;
                BatchOutcome::Decided { decision: Box::new(decision), at }
            }
            WriteOutcome::Conflict => {
                self.invalidate(entry);
                // These callers were told that the outcome is unknown. Their commands were not executed, and will not
                // be.
                batch.pending.retain(|pending| pending.reply.is_some());
                BatchOutcome::Again
            }
            WriteOutcome::Failed(error) => BatchOutcome::Failed(error),
            WriteOutcome::Unknown => {
                self.invalidate(entry);
                BatchOutcome::Failed(SubmitError::Unknown)
            }
        }
    }

    /// A write that was executed proves that the record before it was current.
    fn note_confirmed(&self, entry: &LockEntry, outcome: WriteOutcome, before: &RecordSnapshot) {
        let is_executed = matches!(outcome, WriteOutcome::Written(_) | WriteOutcome::Overwritten);
        if is_executed && self.context.reads_may_be_stale {
            entry.state.lock().confirmed = Some(before.clone());
        }
    }

    /// Counts a write, and has it announced if another coordinator waits for it.
    fn report_write(&self, decision: &BatchResult) {
        if grants_elsewhere(decision) {
            self.context.store.announce_writes();
        }
        self.context.metrics.combined(decision.answers.len());
        self.context.metrics.count_expired(expired_grants(&decision.changes));
    }

    fn new_record(
        &self,
        snapshot: &RecordSnapshot,
        decision: &BatchResult,
        author: Author,
    ) -> LockRecord {
        LockRecord {
            format: snapshot.format,
            authors: snapshot.authors().with(author),
            now: decision.now,
            wall: self.context.wall(),
            changes: decision.changes.clone(),
            metadata: decision.metadata.clone(),
            body: decision.body.clone(),
            sections: snapshot.record.as_ref().map(|it| it.sections.clone()).unwrap_or_default(),
        }
    }

    /// While a write is unsettled, nothing can be decided. Commands that arrived meanwhile must not wait for ever.
    fn fail_overdue(&self, entry: &LockEntry) {
        let now = self.context.now();
        let is_overdue =
            |pending: &PendingCommand| now.since(pending.received_at) >= REQUEST_TIMEOUT;
        let overdue = entry.state.lock().pending.take_while(is_overdue);
        let is_full = self.context.health.is_certainly_full();
        let reason = if is_full { Unready::StorageFull } else { Unready::StoreDown };
        let unavailable = SubmitError::Unavailable(reason);
        overdue.into_iter().for_each(|mut pending| pending.fail(unavailable));
    }

    /// If reads may be stale, so may be the floor. Creates an empty record first; its own revision is the floor then.
    async fn create_empty(
        self: &Arc<Self>,
        entry: &Arc<LockEntry>,
        snapshot: &RecordSnapshot,
    ) -> BatchOutcome {
        let author = self.context.author();
        let mut machine = tenure_core::Machine::new_single_record(0, self.context.first_ticket());
        machine.raise_format(snapshot.format);
        let record = LockRecord {
            format: snapshot.format,
            authors: snapshot.authors().with(author),
            now: tenure_core::Time::ZERO,
            wall: self.context.wall(),
            changes: vec![],
            metadata: Default::default(),
            sections: Default::default(),
            body: machine.close(),
        };
        let key = lock_key(&entry.name);
        let (expected, value) = (snapshot.expected, Some(record.encode()));
        let write = ConditionalWrite { key: &key, value, expected, floor: None };
        self.invalidate(entry);
        let read_at = self.context.now();
        let on_timeout = |_| self.fail_overdue(entry);
        match self
            .context
            .write(write, |bytes| authorship_in_record(bytes, author), on_timeout)
            .await
        {
            WriteOutcome::Written(revision) => {
                if let Ok((snapshot, summary)) =
                    self.snapshot_of(Some(record.encode()), Ok(revision), read_at)
                {
                    self.observe(entry, snapshot, summary);
                }
                BatchOutcome::Read
            }
            WriteOutcome::Failed(error) => BatchOutcome::Failed(error),
            // The record is read, whatever it contains.
            WriteOutcome::Overwritten | WriteOutcome::Conflict | WriteOutcome::Unknown => {
                BatchOutcome::Again
            }
        }
    }
}

/// The snapshot of a record that was written here. Its times count from `at`, like the validity of its grants.
fn own_snapshot(record: Arc<LockRecord>, revision: Revision, at: Moment) -> RecordSnapshot {
    RecordSnapshot {
        expected: Expected::Revision(revision),
        format: record.format,
        record: Some(record),
        floor: revision.order(),
        token_floor: 0,
        initial_time: tenure_core::Time::ZERO,
        first_ticket: 0,
        seen_at: at,
        age: Duration::ZERO,
        read_at: at,
    }
}

/// The number of grants whose TTL expired.
fn expired_grants(changes: &[Change]) -> usize {
    let is_expiry =
        |change: &&Change| matches!(change, Change::Lock(lock) if lock.action == Action::Expired);
    changes.iter().filter(is_expiry).count()
}

fn authorship_in_record(bytes: &[u8], author: Author) -> Authorship {
    match LockRecord::decode(bytes) {
        Ok(record) => record.authors.authorship_of(author),
        Err(_) => Authorship::Forgotten,
    }
}

/// Whether the decision passes the lock to a waiter of another coordinator.
fn grants_elsewhere(decision: &BatchResult) -> bool {
    let is_grant =
        |change: &Change| matches!(change, Change::Lock(lock) if lock.action == Action::Granted);
    let is_answer = |answer: &&Answer| matches!(answer, Answer::Granted(_));
    let grants = decision.changes.iter().filter(|change| is_grant(change)).count();
    grants > decision.settled.len() + decision.answers.iter().filter(is_answer).count()
}
