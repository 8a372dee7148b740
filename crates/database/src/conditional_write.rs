//! A conditional write (compare-and-swap), repeated until its outcome is known.
//!
//! A write without a response may have been executed, or may still be on its way. It is *unsettled*, and must not be
//! reported as failed. A read that shows the old revision settles nothing, because the write can arrive just after it.
//! So the write is repeated unchanged. All attempts expect the same revision, so at most one of them can replace it.
//!
//! If a repetition conflicts, the winner was either another writer or our own earlier attempt. To tell which, each
//! write stores its *author*, a unique ID like an idempotency key, and a lock's record keeps the latest one of each of
//! its last 16 writers. For example, our write over revision 41 times out, its repetition conflicts, and a read finds
//! revision 43. If that record lists our author, the first attempt was executed (`Overwritten`). If it would list our
//! author but does not, another writer won (`Conflict`). If the author may have been dropped from the list, or the
//! record was deleted, or the read finds no later revision, the outcome stays `Unknown`.
//!
//! A database can show a write that a failover may still lose. So a write that was only seen, and not acknowledged,
//! counts after [`Context::confirm`].

use std::time::Duration;

use bytes::Bytes;
use tenure_core::{SubmitError, Unready};
use tenure_store::{Expected, Found, Key, KeyWrite, Revision, StoreError, Written};

use crate::context::{Context, REQUEST_TIMEOUT, read_error};
use crate::dispatcher::Flows;
use crate::error::CallError;
use crate::injected_bug::InjectedBug;
use crate::options::Scope;
use crate::record::Authorship;

/// How long after a read that found no record a write may still assume that there is none.
pub(crate) const ABSENCE_TRUSTED_FOR: Duration = Duration::from_secs(60);
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// When a write with an unknown outcome is given up: a little later than one that certainly did not happen.
const SETTLE_TIMEOUT: Duration = REQUEST_TIMEOUT.saturating_add(Duration::from_secs(2));

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteOutcome {
    /// It was executed, and gave the record this revision.
    Written(Revision),
    /// It was executed, but its revision is not known, and others may have followed: the record must be read again.
    Overwritten,
    /// It was not executed: the record has changed.
    Conflict,
    /// It was not executed and will not be.
    Failed(SubmitError),
    /// It may have been executed, or may still be.
    Unknown,
}

pub(crate) struct ConditionalWrite<'a> {
    pub(crate) key: &'a Key,
    /// `None` deletes the record.
    pub(crate) value: Option<Bytes>,
    pub(crate) expected: Expected,
    /// The revision from which the fencing tokens or row revisions in the value were derived, if it has any. The write
    /// conflicts if a failover may have lost later revisions, because those numbers could then repeat.
    pub(crate) floor: Option<u64>,
    /// Whether it waits while another transaction has locked its row.
    pub(crate) waits_for_row: bool,
}

impl<'a> ConditionalWrite<'a> {
    pub(crate) fn new(
        key: &'a Key,
        value: Option<Bytes>,
        expected: Expected,
        floor: Option<u64>,
    ) -> Self {
        ConditionalWrite { key, value, expected, floor, waits_for_row: true }
    }
}

impl Context {
    /// Writes until the outcome is known, or can no longer be found out. `authorship_of` inspects the bytes of a
    /// changed record for an earlier attempt of this write. `on_timeout` is called when callers have waited long enough
    /// and need an error; the write continues.
    pub(crate) async fn write(
        &self,
        flows: &Flows,
        write: ConditionalWrite<'_>,
        authorship_of: impl Fn(&[u8]) -> Authorship,
        mut on_timeout: impl FnMut(SubmitError),
    ) -> WriteOutcome {
        // A server finds out by test writes when a full database has room again. A program without a server
        // (`Scope::Own`) makes none, so it must try each write.
        if write.value.is_some() && self.scope == Scope::All && self.health.is_certainly_full() {
            return WriteOutcome::Failed(SubmitError::Unavailable(Unready::StorageFull));
        }
        let started_at = self.now();
        let mut unsettled = false;
        let mut backoff = BACKOFF_MIN;
        loop {
            // An absent record can be created and deleted again. After this time the condition no longer excludes
            // that.
            if write.expected == Expected::Absent
                && self.now().since(started_at) >= ABSENCE_TRUSTED_FOR
            {
                return if unsettled {
                    WriteOutcome::Unknown
                } else {
                    WriteOutcome::Failed(SubmitError::Unavailable(Unready::StoreDown))
                };
            }
            match self.send(flows, &write).await {
                Ok(Written::At(revision)) => return WriteOutcome::Written(revision),
                Ok(Written::Conflict) if !unsettled => return WriteOutcome::Conflict,
                Ok(Written::Conflict) => {
                    if let Some(outcome) =
                        self.resolve_conflict(flows, &write, &authorship_of).await
                    {
                        return outcome;
                    }
                }
                Err(CallError::Overloaded) if !unsettled => {
                    return WriteOutcome::Failed(SubmitError::Unavailable(Unready::Overloaded));
                }
                // An earlier attempt may have been executed.
                Err(CallError::Store(StoreError::Refused(_))) if unsettled => {
                    return WriteOutcome::Unknown;
                }
                Err(CallError::Store(StoreError::Full { is_unknown: false, .. })) if !unsettled => {
                    return WriteOutcome::Failed(SubmitError::Unavailable(Unready::StorageFull));
                }
                Err(CallError::Store(StoreError::Refused(why))) => {
                    tracing::warn!(event = "write_refused", key = %write.key, why);
                    return WriteOutcome::Failed(SubmitError::Unavailable(Unready::StoreRefused));
                }
                Err(CallError::Store(StoreError::Unknown(_)))
                    if self.has(InjectedBug::TakesUnknownForFailure) =>
                {
                    return WriteOutcome::Failed(SubmitError::Unavailable(Unready::StoreDown));
                }
                Err(error) => unsettled |= error.is_unknown(),
            }
            if self.has_tried_enough(started_at) {
                if !unsettled {
                    return WriteOutcome::Failed(SubmitError::Unavailable(Unready::StoreDown));
                }
                on_timeout(SubmitError::Unknown);
            }
            if self.health.is_stopping() {
                return if unsettled { WriteOutcome::Unknown } else { stopping_error() };
            }
            self.sleep(self.jitter(backoff)).await;
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
    }

    /// Makes one attempt of a write.
    pub(crate) async fn send(
        &self,
        flows: &Flows,
        write: &ConditionalWrite<'_>,
    ) -> Result<Written, CallError> {
        let ConditionalWrite { key, expected, .. } = *write;
        let (key, value) = (key.clone(), write.value.clone());
        let floor = write.floor.filter(|_| value.is_some());
        let request = KeyWrite { key, value, expected, floor };
        let written = Box::pin(self.dispatcher.write(flows, request, write.waits_for_row)).await;
        if matches!(written, Err(CallError::Overloaded)) {
            return written;
        }
        self.metrics.wrote(&written);
        self.note_response(&written);
        self.health.note_write(&written, expected == Expected::Absent);
        written
    }

    /// Makes one attempt of a write that has no floor.
    pub(crate) async fn write_once(
        &self,
        flows: &Flows,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
    ) -> Result<Written, CallError> {
        self.send(flows, &ConditionalWrite::new(key, value, expected, None)).await
    }

    /// Like [`Context::write`], but gives up with an unknown outcome after a timeout. Only for records whose next
    /// write has the same expected revision, whatever became of this one.
    pub(crate) async fn write_with_timeout(
        &self,
        flows: &Flows,
        write: ConditionalWrite<'_>,
        authorship_of: impl Fn(&[u8]) -> Authorship,
    ) -> WriteOutcome {
        tokio::select! {
            biased;
            outcome = self.write(flows, write, authorship_of, |_| {}) => outcome,
            () = self.sleep(SETTLE_TIMEOUT) => WriteOutcome::Unknown,
        }
    }

    /// Waits until a record that was read is as durable as an acknowledged write. False: it must be read again.
    pub(crate) async fn confirm(
        &self,
        flows: &Flows,
        key: &Key,
        read: Expected,
    ) -> Result<bool, SubmitError> {
        let Expected::Revision(revision) = read else { return Ok(true) };
        if self.store.is_confirmed(key, revision) {
            return Ok(true);
        }
        let confirmed = self.dispatcher.query(
            flows,
            (key.clone(), revision),
            |store, (key, revision)| async move { store.confirm(&key, revision).await },
        );
        let confirmed = confirmed.await;
        self.note_response(&confirmed);
        confirmed.map_err(read_error)
    }

    fn may_have_lost_attempt(&self, write: &ConditionalWrite<'_>) -> bool {
        write.floor.is_some_and(|floor| self.may_have_lost(floor, || write.key.clone()))
    }

    /// After a conflict: whether an earlier attempt of this write was executed. `None`: this could not be determined.
    async fn resolve_conflict(
        &self,
        flows: &Flows,
        write: &ConditionalWrite<'_>,
        authorship_of: &impl Fn(&[u8]) -> Authorship,
    ) -> Option<WriteOutcome> {
        match self.get(flows, write.key).await {
            // Either the read is stale, or the database has lost the expected revision, and no attempt will ever succeed.
            Ok(Found::Row(row)) if !is_later(row.revision, write.expected) => {
                Some(WriteOutcome::Unknown)
            }
            Ok(Found::Row(row)) => match authorship_of(&row.value) {
                Authorship::Ours => {
                    let confirmed =
                        self.confirm(flows, write.key, Expected::Revision(row.revision)).await;
                    confirmed.ok()?.then_some(WriteOutcome::Overwritten)
                }
                // Another coordinator may have seen the write before it was lost, and may restore it.
                Authorship::NotOurs if self.may_have_lost_attempt(write) => {
                    Some(WriteOutcome::Unknown)
                }
                Authorship::NotOurs => Some(WriteOutcome::Conflict),
                Authorship::Forgotten => Some(WriteOutcome::Unknown),
            },
            // The record was deleted, perhaps after our write.
            Ok(Found::Absent { .. }) => Some(WriteOutcome::Unknown),
            Err(_) => None,
        }
    }
}

fn is_later(found: Revision, expected: Expected) -> bool {
    match expected {
        Expected::Revision(revision) => found.order() > revision.order(),
        Expected::Absent => true,
    }
}

fn stopping_error() -> WriteOutcome {
    WriteOutcome::Failed(SubmitError::Unavailable(Unready::Stopping))
}
