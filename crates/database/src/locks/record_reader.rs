//! Reads records of locks, and keeps their last known state.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tenure_core::{Command, LockName, SubmitError, Unready};
use tenure_runtime::Moment;
use tenure_store::{Expected, Found, Revision, StoreError};

use crate::context::{REQUEST_TIMEOUT, read_error, unreadable_record};
use crate::injected_bug::InjectedBug;
use crate::locks::Locks;
use crate::locks::entry::{EntryState, LockEntry};
use crate::locks::record::{LockRecord, lock_key};
use crate::locks::snapshot::{RecordSnapshot, RecordSummary};
use crate::locks::worker::BACKOFF_MAX;
use crate::options::Scope;
use crate::record::BadRecord;

/// How long an idle record is kept, for its request ids and its history.
const IDLE_RETENTION: Duration = Duration::from_secs(3600);

/// Spreads the deletion over time, so that not all coordinators attempt it at once.
const IDLE_DELETION_JITTER: Duration = Duration::from_secs(1);

impl Locks {
    pub(crate) async fn read_lock(
        &self,
        name: &LockName,
    ) -> Result<(RecordSnapshot, RecordSummary), StoreError> {
        let read_at = self.context.now();
        let key = lock_key(name);
        let (value, order) = match self.context.get(&key).await? {
            Found::Row(row) => (Some(row.value), Ok(row.revision)),
            Found::Absent { floor } => (None, Err(floor)),
        };
        self.snapshot_of(value, order, read_at).map_err(|error| unreadable_record(error.at(&key)))
    }

    /// The state of a record that was observed just now.
    pub(crate) fn snapshot_of(
        &self,
        value: Option<Bytes>,
        order: Result<Revision, u64>,
        read_at: Moment,
    ) -> Result<(RecordSnapshot, RecordSummary), BadRecord> {
        let record = value.as_deref().map(LockRecord::decode).transpose()?.map(Arc::new);
        let (expected, floor) = match (&record, order) {
            (Some(_), Ok(revision)) => (Expected::Revision(revision), revision.order()),
            (None, Ok(revision)) => (Expected::Absent, revision.order()),
            (_, Err(floor)) => (Expected::Absent, floor),
        };
        if let Some(record) = &record {
            // The record proves that the database was raised, also to a program that observes nothing else.
            self.context.raise_format(record.format);
        }
        let seen_at = self.context.now();
        let initial_time = tenure_core::Time::from_micros(self.context.runtime.random() >> 24);
        let first_ticket = self.context.first_ticket();
        let written_at = record.as_ref().map_or(self.context.wall(), |record| record.wall);
        let age = Duration::from_millis(self.context.wall().0.saturating_sub(written_at.0));
        let mut snapshot = RecordSnapshot {
            expected,
            record,
            format: self.context.format(),
            floor,
            token_floor: 0,
            initial_time,
            first_ticket,
            seen_at,
            age,
            read_at,
        };
        let mut machine = snapshot.open()?;
        // A record without grants starts above the tokens of records that were deleted before it.
        let is_new = machine.tokens_used() == 0 && !self.context.has(InjectedBug::ForgetsTokens);
        snapshot.token_floor = self.context.token_floor(if is_new { floor } else { 0 });
        machine.raise_floor(snapshot.token_floor);
        let summary = RecordSummary::of(&machine, &snapshot.metadata());
        Ok((snapshot, summary))
    }

    /// Lets new tokens begin above those of writes that the database may have lost.
    pub(super) fn above_lost_writes(
        &self,
        name: &LockName,
        mut snapshot: RecordSnapshot,
    ) -> RecordSnapshot {
        let lost_up_to = self.context.store.failover_floor(&lock_key(name));
        if snapshot.floor < lost_up_to {
            snapshot.floor = lost_up_to;
            if !self.context.has(InjectedBug::IgnoresFailovers) {
                snapshot.token_floor = self.context.token_floor(lost_up_to);
            }
        }
        snapshot
    }

    /// Stores a newer state of a record. Returns false if it is not newer.
    pub(crate) fn observe(
        &self,
        entry: &LockEntry,
        snapshot: RecordSnapshot,
        mut summary: RecordSummary,
    ) -> bool {
        summary.counts.set_origin(&snapshot);
        let mut state = entry.state.lock();
        let before = state.summary.clone();
        if self.context.has(InjectedBug::CountsAnewWithEachRevision) {
            state.deadlines = Default::default();
        }
        if !state.observe(snapshot, summary) {
            return false;
        }
        self.index.lock().update(&entry.name, &before, &state.summary);
        state.delete_at = self.delete_at(&state);
        if self.context.scope == Scope::All {
            self.context
                .checkpoints
                .set(&entry.name, self.context.checkpoint_at(state.countdown()));
        }
        true
    }

    /// When an idle record may be deleted: there is no holder, waiter, delay or job, and a new record would start with
    /// higher tokens.
    fn delete_at(&self, state: &EntryState) -> Option<Moment> {
        let snapshot = state.snapshot.as_ref().filter(|snapshot| snapshot.record.is_some())?;
        let token_floor = self.context.token_floor(snapshot.order());
        let is_disposable = state.summary.unused
            && state.summary.job.is_none()
            && token_floor >= state.summary.tokens_used;
        let may_delete = is_disposable && self.context.scope == Scope::All;
        may_delete
            .then(|| snapshot.seen_at + IDLE_RETENTION + self.context.jitter(IDLE_DELETION_JITTER))
    }

    /// The state of a record, read at `newest` or later. `None`: any known state will do.
    pub(crate) async fn snapshot(
        &self,
        entry: &LockEntry,
        newest: Option<Moment>,
    ) -> Result<RecordSnapshot, SubmitError> {
        let known = entry.state.lock().snapshot.clone();
        let is_stale =
            |snapshot: &RecordSnapshot| newest.is_some_and(|newest| snapshot.read_at < newest);
        if let Some(snapshot) = known.filter(|snapshot| !is_stale(snapshot)) {
            return Ok(snapshot);
        }
        let started_at = self.context.now();
        loop {
            match self.read_lock(&entry.name).await {
                Ok((snapshot, summary)) => {
                    self.observe(entry, snapshot.clone(), summary);
                    return Ok(entry.state.lock().snapshot.clone().unwrap_or(snapshot));
                }
                // The record cannot be decoded, however often it is read.
                Err(error @ StoreError::Refused(_)) => return Err(read_error(error)),
                Err(_)
                    if self.context.now().since(started_at) < REQUEST_TIMEOUT
                        && !self.context.health.is_stopping() =>
                {
                    self.context.sleep(self.context.jitter(BACKOFF_MAX)).await;
                }
                Err(error) => return Err(read_error(error)),
            }
        }
    }

    /// Where reads may be stale: a state that the record had during this call. Costs a write.
    pub(crate) async fn confirmed_snapshot(
        self: &Arc<Self>,
        name: &LockName,
    ) -> Result<RecordSnapshot, SubmitError> {
        self.submit_to_lock(name, Command::Tick).await.map_err(|error| match error {
            // The write changes nothing for the caller.
            SubmitError::Unknown => SubmitError::Unavailable(Unready::StoreDown),
            other => other,
        })?;
        let confirmed = self.known_entry(name).and_then(|entry| {
            let state = entry.state.lock();
            let confirmed = state.confirmed.as_ref()?;
            let later = state
                .last_snapshot()
                .filter(|last| last.record.is_some() && last.order() > confirmed.order());
            Some(later.unwrap_or(confirmed).clone())
        });
        // A program without a server may have evicted the entry.
        confirmed.ok_or(SubmitError::Unavailable(Unready::Overloaded))
    }

    /// The record must be read before the next decision.
    pub(super) fn invalidate(&self, entry: &LockEntry) {
        entry.state.lock().invalidate();
    }
}
