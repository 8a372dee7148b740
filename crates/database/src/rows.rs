//! Rows of tables: one record each, written only if no other writer changed it. Whether a write is allowed is decided
//! by [`WriteRow::rule`], as on a node with a log.

mod cache;
mod deletion;
mod index;
mod key_mutexes;
pub(crate) mod record;
mod snapshot;
mod tables;
mod views;

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use tenure_core::{
    Answer, Change, Condition, PreviousRow, Put, Refusal, Revision, Row, RowDecision, RowWritten,
    SessionId, SubmitError, Unready, WriteRow,
};
use tenure_runtime::Moment;
use tenure_store::{Expected, Found, Key};
use tokio::sync::OwnedMutexGuard;

use crate::answers::refused;
use crate::conditional_write::{ConditionalWrite, WriteOutcome};
use crate::context::{Context, REQUEST_TIMEOUT, read_error, unreadable_record};
use crate::dispatcher::Flows;
use crate::feed::Feed;
use crate::injected_bug::InjectedBug;
use crate::rows::cache::RowCache;
use crate::rows::index::RowIndex;
use crate::rows::key_mutexes::KeyMutexes;
use crate::rows::record::{RowContent, RowRecord, change_of, row_key};
use crate::rows::snapshot::RowSnapshot;
use crate::sessions::{SessionError, SessionStatus, Sessions};
use crate::timers::Timers;
use crate::yields::{Attempts, YieldRequests};

/// The first delay after another writer changed the row. Random up to twice that, so that writers do not act in step.
const CONFLICT_RETRY_DELAY: Duration = Duration::from_millis(1);

/// The rows of all tables. [`Coordinator`](crate::coordinator::Coordinator) defines the order of the mutexes.
pub(crate) struct Rows {
    context: Arc<Context>,
    timers: Arc<Timers>,
    sessions: Arc<Sessions>,
    feed: Arc<Feed>,
    pub(crate) index: RowIndex,
    cache: RowCache,
    /// Held from the read to the write of a command that accepts any revision. Otherwise each write of a busy row would make all
    /// others conflict and start again.
    overwrites: KeyMutexes,
    key_mutexes: KeyMutexes,
    yield_requests: Arc<YieldRequests>,
}

impl Rows {
    pub(crate) fn new(
        context: Arc<Context>,
        timers: Arc<Timers>,
        sessions: Arc<Sessions>,
        feed: Arc<Feed>,
        yield_requests: Arc<YieldRequests>,
    ) -> Self {
        Rows {
            index: RowIndex::new(context.scope),
            context,
            timers,
            sessions,
            feed,
            cache: RowCache::default(),
            overwrites: KeyMutexes::default(),
            key_mutexes: KeyMutexes::default(),
            yield_requests,
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.index.count()
    }

    /// The number of rows that end with a session.
    pub(crate) fn count_of(&self, id: SessionId) -> usize {
        self.index.count_of(id)
    }

    /// Writes or deletes a row.
    pub(crate) async fn write_row(
        &self,
        flows: &Flows,
        write: &WriteRow,
    ) -> Result<Answer, SubmitError> {
        let write = &*self.with_injected_bug(write);
        if let Put::Value { session: Some(handle), .. } = &write.put {
            match self.sessions.ensure_alive(flows, handle).await {
                Ok(_) => {}
                Err(SessionError::Ended(end)) => return Ok(refused(Refusal::SessionEnded(end))),
                Err(SessionError::Submit(error)) => return Err(error),
            }
        }
        let (started_at, key) = (self.context.now(), row_key(&write.name));
        let _guard = match write.condition {
            Condition::Present => Some(self.take_mutex(&self.overwrites, &key).await?),
            Condition::Absent | Condition::At(_) => None,
        };
        let mut attempts = self.begin_attempts(&key).await;
        let answer = self.try_until_answered(flows, write, &key, started_at, &mut attempts).await;
        attempts.end(flows).await;
        answer
    }

    async fn begin_attempts(&self, key: &Key) -> Attempts<'_> {
        if self.yield_requests.has_any() {
            Box::pin(self.yield_requests.yield_record(key, None)).await;
        }
        self.yield_requests.attempts(key.clone())
    }

    async fn pause_after_conflict(&self, flows: &Flows, attempts: &mut Attempts<'_>) {
        attempts.note_conflict(flows, false).await;
        self.context.sleep(self.context.jitter(CONFLICT_RETRY_DELAY)).await;
    }

    async fn try_until_answered(
        &self,
        flows: &Flows,
        write: &WriteRow,
        key: &Key,
        started_at: Moment,
        attempts: &mut Attempts<'_>,
    ) -> Result<Answer, SubmitError> {
        let mut seen = match self.cached_row(write, key) {
            Some(seen) => seen,
            None => self.read_row(flows, key).await?,
        };
        while self.context.now().since(started_at) < REQUEST_TIMEOUT {
            seen = match self.try_write(flows, write, key, &seen).await? {
                WriteAttempt::Answered(answer) => return Ok(answer),
                WriteAttempt::Confirmed(seen) => seen,
                WriteAttempt::Retry => {
                    self.pause_after_conflict(flows, attempts).await;
                    self.read_row(flows, key).await?
                }
            };
        }
        // Each attempt conflicted with another write, so none was executed.
        Err(SubmitError::Unavailable(Unready::Overloaded))
    }

    /// The cached row, if it has the revision that the write expects. The condition of the write then replaces a
    /// read.
    fn cached_row(&self, write: &WriteRow, key: &Key) -> Option<RowSnapshot> {
        match write.condition {
            Condition::At(revision) => self.cache.recall(key, revision),
            Condition::Absent | Condition::Present => None,
        }
    }

    async fn try_write(
        &self,
        flows: &Flows,
        write: &WriteRow,
        key: &Key,
        seen: &RowSnapshot,
    ) -> Result<WriteAttempt, SubmitError> {
        if let Some(id) = self.ended_session_of(flows, seen.row()).await? {
            // The row ended with its session. Its deletion is a change of its own.
            self.end_row(flows, key, id).await?;
            return Ok(WriteAttempt::Retry);
        }
        let has_bug = self.context.has(InjectedBug::ForgetsRevisions) && seen.row().is_none();
        let revision = if has_bug {
            Revision(1)
        } else {
            seen.next(self.context.row_revision_floor(seen.order))
        };
        let content = match write.rule(seen.row(), revision) {
            Ok(RowDecision::Repeated(written)) => {
                let answered =
                    self.answer_if_durable(flows, key, seen, Answer::Written(written)).await;
                return answered.map_err(|_| SubmitError::Unknown);
            }
            // A rejection writes nothing, so no condition proves that the row was read correctly.
            Err(_) if !seen.is_fresh => return self.confirm(flows, key, seen).await,
            // No row has this revision: the caller asks for the current one, to rely on what it has read.
            Err(refusal) if write.condition == Condition::At(Revision(0)) => {
                return self.answer_if_durable(flows, key, seen, refused(refusal)).await;
            }
            Err(refusal) => return Ok(WriteAttempt::Answered(refused(refusal))),
            // The floor of an absent record may be outdated, too.
            Ok(RowDecision::Write(Some(_))) if !seen.is_fresh && seen.record.is_none() => {
                return self.confirm(flows, key, seen).await;
            }
            Ok(RowDecision::Write(Some(row))) => RowContent::Row(row),
            Ok(RowDecision::Write(None)) => RowContent::deleted(seen.row(), revision),
        };
        let created = seen.row().is_none();
        match self.put_row(flows, key, seen, content, true).await {
            WriteOutcome::Written(_) | WriteOutcome::Overwritten => {
                Ok(WriteAttempt::Answered(Answer::Written(RowWritten { revision, created })))
            }
            WriteOutcome::Conflict => Ok(WriteAttempt::Retry),
            WriteOutcome::Failed(error) => Err(error),
            WriteOutcome::Unknown => Err(SubmitError::Unknown),
        }
    }

    async fn answer_if_durable(
        &self,
        flows: &Flows,
        key: &Key,
        seen: &RowSnapshot,
        answer: Answer,
    ) -> Result<WriteAttempt, SubmitError> {
        let is_durable = self.context.confirm(flows, key, seen.expected).await?;
        Ok(if is_durable { WriteAttempt::Answered(answer) } else { WriteAttempt::Retry })
    }

    /// Where reads may be stale: writes the record unchanged, on the condition that it is as it was read.
    async fn confirm(
        &self,
        flows: &Flows,
        key: &Key,
        seen: &RowSnapshot,
    ) -> Result<WriteAttempt, SubmitError> {
        let record = seen.record.as_ref().map(|record| record.content.clone());
        let content = record.unwrap_or_else(|| RowContent::deleted(None, Revision::default()));
        match self.put_row(flows, key, seen, content.clone(), false).await {
            WriteOutcome::Written(revision) => {
                let record = Some(RowRecord {
                    authors: seen.authors(),
                    is_change: false,
                    previous: None,
                    content,
                });
                let (expected, order) = (Expected::Revision(revision), revision.order());
                Ok(WriteAttempt::Confirmed(RowSnapshot { expected, order, record, is_fresh: true }))
            }
            WriteOutcome::Failed(error) => Err(error),
            // Nothing was changed, whatever the outcome is. The record is read again.
            WriteOutcome::Overwritten | WriteOutcome::Conflict | WriteOutcome::Unknown => {
                Ok(WriteAttempt::Retry)
            }
        }
    }

    /// Confirms a row, or reads it again if it has changed.
    async fn confirmed_row(
        &self,
        flows: &Flows,
        key: &Key,
        seen: &RowSnapshot,
    ) -> Result<RowSnapshot, SubmitError> {
        match self.confirm(flows, key, seen).await? {
            WriteAttempt::Confirmed(seen) => Ok(seen),
            WriteAttempt::Answered(_) | WriteAttempt::Retry => self.read_row(flows, key).await,
        }
    }

    async fn read_row(&self, flows: &Flows, key: &Key) -> Result<RowSnapshot, SubmitError> {
        let is_fresh =
            !self.context.reads_may_be_stale || self.context.has(InjectedBug::TrustsOldReads);
        match self.context.get(flows, key).await.map_err(read_error)? {
            Found::Absent { floor } => {
                Ok(RowSnapshot { expected: Expected::Absent, order: floor, record: None, is_fresh })
            }
            Found::Row(row) => {
                let record = RowRecord::decode(&row.value);
                let record =
                    record.map_err(|error| read_error(unreadable_record(error.at(key))))?;
                let expected = Expected::Revision(row.revision);
                // The next revision must also be above those of lost writes.
                let order = row.revision.order().max(self.context.store.failover_floor(key));
                let seen = RowSnapshot { expected, order, record: Some(record), is_fresh };
                self.cache.remember(key, &seen);
                Ok(seen)
            }
        }
    }

    /// Writes the record of a row in place of `seen`. `is_change`: whether readers of changes see it.
    async fn put_row(
        &self,
        flows: &Flows,
        key: &Key,
        seen: &RowSnapshot,
        content: RowContent,
        is_change: bool,
    ) -> WriteOutcome {
        let _guard = match self.lock_key(key).await {
            Ok(guard) => guard,
            Err(error) => return WriteOutcome::Failed(error),
        };
        let author = self.context.author();
        let is_deletion = matches!(content, RowContent::Deleted { .. });
        let is_change =
            is_change && !(is_deletion && self.context.has(InjectedBug::DeletesSilently));
        let record = RowRecord {
            authors: seen.authors().with(author),
            is_change,
            previous: seen.row().filter(|_| is_change).map(PreviousRow::from),
            content,
        };
        let now = self.context.wall();
        let value = record.encode(now);
        if self.context.has(InjectedBug::TellsBeforeCommit) {
            let change = change_of(key, &value).map(Change::Row);
            self.feed.push(self.feed.end(), change.into_iter().collect(), now);
        }
        let (expected, floor) = (seen.expected, Some(seen.order));
        let write = ConditionalWrite::new(key, Some(value), expected, floor);
        let outcome = self
            .context
            .write_with_timeout(flows, write, |bytes| author.authorship_in(bytes))
            .await;
        if let WriteOutcome::Written(revision) = outcome {
            self.observe_decoded(key, revision, &record);
            let (expected, order) = (Expected::Revision(revision), revision.order());
            let seen = RowSnapshot { expected, order, record: Some(record), is_fresh: true };
            self.cache.remember(key, &seen);
        }
        outcome
    }

    /// Locks a key for one write of this coordinator.
    async fn lock_key(&self, key: &Key) -> Result<Option<OwnedMutexGuard<()>>, SubmitError> {
        if self.context.has(InjectedBug::WritesOutOfTurn) {
            return Ok(None);
        }
        self.take_mutex(&self.key_mutexes, key).await.map(Some)
    }

    /// A caller that waits too long has changed nothing.
    async fn take_mutex(
        &self,
        mutexes: &KeyMutexes,
        key: &Key,
    ) -> Result<OwnedMutexGuard<()>, SubmitError> {
        let deadline = self.context.now() + REQUEST_TIMEOUT;
        let guard = self.context.runtime.until(deadline, mutexes.take(key)).await;
        guard.ok_or(SubmitError::Unavailable(Unready::Overloaded))
    }

    /// The session that a row is bound to, if that has ended.
    async fn ended_session_of(
        &self,
        flows: &Flows,
        row: Option<&Row>,
    ) -> Result<Option<SessionId>, SubmitError> {
        let Some(id) = row.and_then(|row| row.session) else { return Ok(None) };
        let is_over =
            matches!(self.sessions.fresh_status(flows, id).await?, SessionStatus::Ended(..));
        Ok(is_over.then_some(id))
    }

    /// Applies the bugs that change the meaning of a write.
    pub(crate) fn with_injected_bug<'a>(&self, write: &'a WriteRow) -> Cow<'a, WriteRow> {
        if self.context.has(InjectedBug::ForgetsRequests) {
            return Cow::Owned(WriteRow { request: None, ..write.clone() });
        }
        if self.context.has(InjectedBug::SwapsWithoutComparing)
            && matches!(write.condition, Condition::At(_))
        {
            return Cow::Owned(WriteRow { condition: Condition::Present, ..write.clone() });
        }
        Cow::Borrowed(write)
    }
}

/// The result of one attempt.
enum WriteAttempt {
    Answered(Answer),
    /// The row was confirmed to be in this state.
    Confirmed(RowSnapshot),
    /// The row has changed: read it again.
    Retry,
}
