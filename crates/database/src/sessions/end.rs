//! Ends sessions, and deletes the records of ended ones.

use std::time::Duration;

use tenure_core::{SessionEnd, SessionId};
use tenure_store::{Expected, Revision};

use crate::conditional_write::WriteOutcome;
use crate::injected_bug::InjectedBug;
use crate::sessions::entry::SessionEntry;
use crate::sessions::record::{SessionRecord, session_key};
use crate::sessions::{RELEASE_DELAY, Sessions};

/// How long the record of an ended session is kept, so that its client can learn the reason.
const ENDED_RETENTION: Duration = Duration::from_secs(3600);

const DELETE_RETRY_DELAY: Duration = Duration::from_secs(60);

impl Sessions {
    pub(crate) async fn delete_ended(&self, id: SessionId, entry: &SessionEntry) {
        let (row, seen) = {
            let state = entry.state.lock();
            (state.row.clone(), state.seen)
        };
        let Some((revision, record)) = row else { return };
        let deleted_at = seen + record.ttl + ENDED_RETENTION;
        if self.context.now() < deleted_at {
            return self
                .timers
                .set_session(id, Some(deleted_at + self.context.jitter(RELEASE_DELAY)));
        }
        // Another coordinator may have deleted it, which the watcher observes.
        let deleted =
            self.context.store.write_if(&session_key(id), None, Expected::Revision(revision)).await;
        if deleted.is_err() {
            self.timers.set_session(
                id,
                Some(self.context.now() + self.context.jitter(DELETE_RETRY_DELAY)),
            );
        }
    }

    /// Ends a session without a keep-alive for its TTL. This write and a keep-alive compete for one
    /// revision: one of them wins.
    pub(super) async fn end_expired(
        &self,
        id: SessionId,
        entry: &SessionEntry,
        mut row: (Revision, SessionRecord),
    ) {
        if self.context.has(InjectedBug::EndsUnconditionally) {
            entry.state.lock().row = None;
            row = self.row(id, entry).await.ok().flatten().unwrap_or(row);
        }
        self.mark_ended(id, entry, row, SessionEnd::Expired).await;
    }

    /// Writes that a session has ended. Returns how it ended, by this write or an earlier one. `None`: not known.
    pub(crate) async fn mark_ended(
        &self,
        id: SessionId,
        entry: &SessionEntry,
        (revision, record): (Revision, SessionRecord),
        end: SessionEnd,
    ) -> Option<SessionEnd> {
        if record.ended.is_some() {
            return record.ended;
        }
        let author = self.context.author();
        let record = SessionRecord { author, ended: Some(end.clone()), ..record };
        let written = self.write_record(id, &record, Expected::Revision(revision)).await;
        match written {
            WriteOutcome::Written(revision) => {
                self.context.metrics.count_expired(usize::from(end == SessionEnd::Expired));
                self.observe(id, revision, record);
                Some(end)
            }
            _ => {
                let mut state = entry.state.lock();
                if state.row.as_ref().is_some_and(|(known, _)| *known == revision) {
                    state.row = None;
                }
                None
            }
        }
    }
}
