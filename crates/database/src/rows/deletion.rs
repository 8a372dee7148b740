//! Deletes rows whose session has ended, and the records that mark deleted rows.

use std::sync::Arc;
use std::time::Duration;

use tenure_core::{Row, SessionId, SubmitError, Unready, long_timer};
use tenure_store::{Key, Revision};
use tokio::sync::oneshot;

use crate::conditional_write::WriteOutcome;
use crate::context::unreadable_record;
use crate::dispatcher::{Flow, Flows};
use crate::injected_bug::InjectedBug;
use crate::maintenance_timers::MAINTENANCE_JITTER;
use crate::options::Scope;
use crate::rows::Rows;
use crate::rows::record::{RowContent, RowRecord, row_of};

/// How long the record of a deleted row is kept. No creation from before the deletion can arrive later than that.
const TOMBSTONE_RETENTION: Duration = Duration::from_secs(3600);
/// Delay before a row of an ended session is deleted again after an error.
const ROW_END_RETRY_DELAY: Duration = Duration::from_millis(500);
/// Attempts to delete a row that others change.
const TRIES_MAX: usize = 20;

impl Rows {
    /// Updates what is known of a row. A row whose session is not known to be alive may have been written while the
    /// session ended, so the session is checked.
    pub(crate) fn observe_row(self: &Arc<Self>, key: &Key, value: &[u8], revision: Revision) {
        if row_of(key).is_none() {
            return;
        }
        let record = match RowRecord::decode(value) {
            Ok(record) => record,
            Err(error) => return drop(unreadable_record(error.at(key))),
        };
        self.observe_decoded(key, revision, &record);
        if let RowContent::Row(row) = &record.content
            && let Some(id) = row.session
            && self.context.scope == Scope::All
            && !self.sessions.is_alive(id)
        {
            self.timers.set_session(id, Some(self.context.now()));
        }
    }

    /// Updates the index, and when the record is deleted.
    pub(super) fn observe_decoded(&self, key: &Key, revision: Revision, record: &RowRecord) {
        if !self.index.observe(key, revision, record) {
            return;
        }
        let (context, order) = (&self.context, revision.order());
        match record.content {
            RowContent::Deleted { .. } if context.scope == Scope::Own => {
                self.index.forget_tombstone(key, revision)
            }
            // A new row starts above this floor. The record can go only if that is not below the last revision.
            RowContent::Deleted { revision: last, .. }
                if last.0 <= context.row_revision_floor(order) =>
            {
                let kept = long_timer(TOMBSTONE_RETENTION) + context.jitter(MAINTENANCE_JITTER);
                context.maintenance.schedule_deletion(key.clone(), revision, context.now() + kept);
            }
            _ => context.maintenance.cancel_deletion(key.clone(), order),
        }
    }

    /// Deletes the known rows of a session. Returns how many this coordinator deleted. A server retries the others.
    pub(crate) async fn end_rows_of(&self, id: SessionId) -> usize {
        if self.context.has(InjectedBug::LeavesRowsOfSessions) {
            return 0;
        }
        let mut ended = 0;
        for key in self.index.take_rows_of(id) {
            match self.end_row(&Flow::EXPIRY.into(), &key, id).await {
                Ok(true) => ended += 1,
                Ok(false) => {}
                Err(error) => {
                    tracing::warn!(
                        event = "row_not_ended",
                        session = %id,
                        %error,
                        "cannot delete a row of an ended session; retrying later"
                    );
                    self.index.bind(key, id);
                    if self.context.scope == Scope::All {
                        self.timers.set_session(
                            id,
                            Some(self.context.now() + self.context.jitter(ROW_END_RETRY_DELAY)),
                        );
                    }
                }
            }
        }
        ended
    }

    /// Deletes the rows of an ended session in a task of its own, which continues if the caller disconnects.
    pub(crate) async fn end_rows_detached(self: &Arc<Self>, id: SessionId) -> usize {
        let (rows, (sender, receiver)) = (self.clone(), oneshot::channel());
        self.context.spawn(async move {
            // The caller may have disconnected.
            let _ = sender.send(rows.end_rows_of(id).await);
        });
        receiver.await.unwrap_or_default()
    }

    /// Deletes a row if it is still bound to this ended session. Returns whether it was there.
    pub(super) async fn end_row(
        &self,
        flows: &Flows,
        key: &Key,
        id: SessionId,
    ) -> Result<bool, SubmitError> {
        let by_any = self.context.has(InjectedBug::EndsRowsOfFormerSessions);
        self.delete_row_when(flows, key, |row| row.session == Some(id) || by_any).await
    }

    /// Deletes a row if `is_meant` applies to it, and retries while other clients change it. Returns whether it was deleted.
    pub(super) async fn delete_row_when(
        &self,
        flows: &Flows,
        key: &Key,
        is_meant: impl Fn(&Row) -> bool,
    ) -> Result<bool, SubmitError> {
        let mut seen = self.read_row(flows, key).await?;
        for _ in 0..TRIES_MAX {
            let Some(row) = seen.row().filter(|row| is_meant(row)) else {
                if seen.is_fresh {
                    return Ok(false);
                }
                seen = self.confirmed_row(flows, key, &seen).await?;
                continue;
            };
            let content = RowContent::deleted(
                Some(row),
                seen.next(self.context.row_revision_floor(seen.order)),
            );
            match self.put_row(flows, key, &seen, content, true).await {
                WriteOutcome::Written(_) | WriteOutcome::Overwritten => return Ok(true),
                WriteOutcome::Conflict => seen = self.read_row(flows, key).await?,
                WriteOutcome::Failed(error) => return Err(error),
                WriteOutcome::Unknown => return Err(SubmitError::Unknown),
            }
        }
        Err(SubmitError::Unavailable(Unready::Overloaded))
    }
}
