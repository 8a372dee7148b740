//! Writes the result of a batch.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tenure_core::{Action, Answer, Change, SessionId, Settled, SubmitError, Time, Unready};
use tenure_runtime::Moment;
use tenure_store::Expected;

use crate::conditional_write::{ABSENCE_TRUSTED_FOR, ConditionalWrite, WriteOutcome};
use crate::context::REQUEST_TIMEOUT;
use crate::dispatcher::Flows;
use crate::injected_bug::InjectedBug;
use crate::locks::Locks;
use crate::locks::cache::entry::{LockEntry, PendingCommand};
use crate::locks::cache::remembered::Remembered;
use crate::locks::cache::snapshot::RecordSnapshot;
use crate::locks::stored::content::RecordContent;
use crate::locks::stored::layout::TicketLayout;
use crate::locks::stored::record::{LockRecord, lock_key};
use crate::locks::worker::decide::BatchResult;
use crate::locks::worker::{BatchOutcome, CommandBatch};
use crate::record::{Author, Authorship};

/// Most holders and waiters of one lock.
const TICKETS_MAX: usize = 20_000;

impl Locks {
    pub(super) async fn commit(
        self: &Arc<Self>,
        flows: &Flows,
        entry: &Arc<LockEntry>,
        batch: &mut CommandBatch,
        snapshot: &RecordSnapshot,
        decision: BatchResult,
        at: Moment,
    ) -> BatchOutcome {
        if self.context.reads_may_be_stale && snapshot.record.is_none() {
            return Box::pin(self.create_empty(flows, entry, snapshot)).await;
        }
        // Others may have created and deleted the record since this read. A record lives for an hour at least.
        if snapshot.expected == Expected::Absent
            && self.context.now().since(snapshot.read_at) >= ABSENCE_TRUSTED_FOR
        {
            self.invalidate(entry);
            return BatchOutcome::Read;
        }
        let (author, mut content) = (self.context.author(), decision.content.clone());
        let layout = self.write_pages(flows, &entry.name, snapshot, &mut content).await;
        let record = self.new_record(snapshot, &mut content, layout, author);
        let changes = decision.changes.clone();
        let mut record = LockRecord { now: decision.now, changes, ..record };
        record.keep_end_dates(&content.state, snapshot);
        let value = record.encode();
        let is_full = value.len() > self.context.value_bytes_max
            || content.state.tickets().len() > TICKETS_MAX;
        if is_full && batch.reject_acquires() {
            // Clients that are in the record already continue without the new ones.
            self.delete_pages(content.pages_not_in(&snapshot.content)).await;
            return BatchOutcome::Read;
        }
        let outcome = self.write_record(flows, entry, batch, snapshot, value, author).await;
        self.note_confirmed(entry, outcome, snapshot);
        // Its times count from `at`, like the validity of its grants.
        let after = RecordSnapshot {
            now: record.now,
            record: Some(record.into()),
            content: content.clone(),
            seen_at: at,
            age: Duration::ZERO,
            read_at: at,
            ..*snapshot
        };
        self.keep_written(entry, outcome, after);
        let unused_pages = match outcome {
            WriteOutcome::Written(_) | WriteOutcome::Overwritten => {
                snapshot.content.pages_not_in(&content)
            }
            WriteOutcome::Conflict | WriteOutcome::Failed(_) => {
                content.pages_not_in(&snapshot.content)
            }
            WriteOutcome::Unknown => Vec::new(),
        };
        let at =
            if self.context.has(InjectedBug::PromisesFromAnswer) { self.context.now() } else { at };
        let outcome = self.finish_write(entry, batch, outcome, decision, at).await;
        self.delete_pages(unused_pages).await;
        outcome
    }

    async fn write_record(
        &self,
        flows: &Flows,
        entry: &LockEntry,
        batch: &mut CommandBatch,
        before: &RecordSnapshot,
        value: Bytes,
        author: Author,
    ) -> WriteOutcome {
        let (key, expected, floor) = (&lock_key(&entry.name), before.expected, Some(before.floor));
        let write = ConditionalWrite::new(key, Some(value), expected, floor);
        let on_timeout = |error| {
            batch.pending.iter_mut().for_each(|pending| pending.fail(error));
            self.fail_overdue(entry);
        };
        self.context
            .write(flows, write, |bytes| authorship_in_record(bytes, author), on_timeout)
            .await
    }

    async fn finish_write(
        &self,
        entry: &LockEntry,
        batch: &mut CommandBatch,
        outcome: WriteOutcome,
        decision: BatchResult,
        at: Moment,
    ) -> BatchOutcome {
        match outcome {
            WriteOutcome::Written(_) => {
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

    /// `after` still has the revision that the write has replaced.
    fn keep_written(&self, entry: &LockEntry, outcome: WriteOutcome, after: RecordSnapshot) {
        match outcome {
            WriteOutcome::Written(revision) => {
                let (expected, floor) = (Expected::Revision(revision), revision.order());
                self.observe(entry, RecordSnapshot { expected, floor, ..after });
            }
            // The database may lose it before the next read.
            WriteOutcome::Overwritten if self.context.store.last_loss().is_some() => {
                entry.state.lock().remembered.push(Remembered::Record(Box::new(after)));
            }
            _ => {}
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
        if grants_elsewhere(decision, |id| self.sessions.has_fresh_keep_alive(id)) {
            self.context.store.announce_writes();
        }
        self.context.metrics.combined(decision.answers.len());
        self.context.metrics.count_expired(expired_grants(&decision.changes));
    }

    /// The record after `snapshot`, without a time and changes.
    fn new_record(
        &self,
        snapshot: &RecordSnapshot,
        content: &mut RecordContent,
        layout: TicketLayout,
        author: Author,
    ) -> LockRecord {
        let (metadata, body) = content.encode(layout);
        LockRecord {
            format: snapshot.format,
            authors: snapshot.authors().with(author),
            now: Time::ZERO,
            wall: self.context.wall(),
            changes: Vec::new(),
            metadata,
            body,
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
        flows: &Flows,
        entry: &Arc<LockEntry>,
        snapshot: &RecordSnapshot,
    ) -> BatchOutcome {
        let author = self.context.author();
        let mut content = RecordContent::empty(self.context.first_ticket());
        let layout = content.layout();
        let record = self.new_record(snapshot, &mut content, layout, author);
        let key = lock_key(&entry.name);
        let (expected, value) = (snapshot.expected, Some(record.encode()));
        let write = ConditionalWrite::new(&key, value, expected, None);
        self.invalidate(entry);
        let read_at = self.context.now();
        let on_timeout = |_| self.fail_overdue(entry);
        match self
            .context
            .write(flows, write, |bytes| authorship_in_record(bytes, author), on_timeout)
            .await
        {
            WriteOutcome::Written(revision) => {
                self.observe(
                    entry,
                    self.new_snapshot(Some((record, revision)), content, revision.order(), read_at),
                );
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
fn grants_elsewhere(decision: &BatchResult, is_served_here: impl Fn(SessionId) -> bool) -> bool {
    let answered = decision.answers.iter().filter_map(|answer| match answer {
        Answer::Granted(granted) => Some(granted.token()),
        _ => None,
    });
    let settled = decision.settled.iter().filter_map(|(_, settled)| match settled {
        Settled::Granted(granted) => Some(granted.token()),
        Settled::Refused(_) => None,
    });
    let reported = BTreeSet::from_iter(answered.chain(settled));
    decision.changes.iter().any(|change| {
        matches!(change, Change::Lock(lock) if lock.action == Action::Granted
            && !lock.token.is_some_and(|token| reported.contains(&token))
            && !lock.session.is_some_and(&is_served_here))
    })
}
