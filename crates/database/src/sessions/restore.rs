//! Writes back the state of a session that the database has lost.
//!
//! Any write after a loss lets all coordinators count the whole TTL again. So a lost keep-alive needs no more than that.

use std::time::Duration;

use tenure_core::{SessionId, SubmitError};
use tenure_store::{Expected, Found, Revision};

use crate::conditional_write::{ConditionalWrite, WriteOutcome};
use crate::context::read_error;
use crate::dispatcher::Flows;
use crate::injected_bug::InjectedBug;
use crate::metrics::RestoredKind;
use crate::record::Authorship;
use crate::sessions::Sessions;
use crate::sessions::entry::SessionState;
use crate::sessions::record::{SessionRecord, session_key};

impl Sessions {
    /// Compares a session with its record.
    pub(crate) async fn restore(&self, flows: &Flows, id: SessionId) -> Result<(), SubmitError> {
        let Some(entry) = self.known(id) else { return Ok(()) };
        let stored = match self.context.get(flows, &session_key(id)).await.map_err(read_error)? {
            Found::Row(row) => Some(row.revision),
            Found::Absent { .. } => None,
        };
        {
            let mut state = entry.state.lock();
            if self.is_from_before_loss(id, &state) && state.last_row().map(|it| it.0) != stored {
                state.invalidate();
            }
        }
        self.row(flows, id, &entry).await.map(drop)
    }

    pub(super) fn is_from_before_loss(&self, id: SessionId, state: &SessionState) -> bool {
        let is_before = |(revision, _): &(Revision, _)| {
            self.context.may_have_lost(revision.order(), || session_key(id))
        };
        state.last_row().is_some_and(is_before)
    }

    /// The remembered record, if the stored one lacks its creation, a keep-alive or its end.
    pub(super) fn lost_record(
        &self,
        id: SessionId,
        state: &SessionState,
        stored: Option<(Revision, &SessionRecord)>,
    ) -> Option<SessionRecord> {
        let (known, remembered) = state.last_row()?;
        let is_missing = match stored {
            None => remembered.ended.is_none(),
            Some((revision, stored)) => {
                stored.ended.is_none() && (revision < *known || remembered.ended.is_some())
            }
        };
        let is_lost = is_missing && self.is_from_before_loss(id, state);
        (is_lost && !self.context.has(InjectedBug::RestoresNothing)).then(|| remembered.clone())
    }

    /// After a conflict, the caller reads again.
    pub(super) async fn write_back(
        &self,
        flows: &Flows,
        id: SessionId,
        remembered: SessionRecord,
        expected: Expected,
    ) -> Result<(), SubmitError> {
        let record =
            SessionRecord { author: self.context.author(), idle_for: Duration::ZERO, ..remembered };
        let key = &session_key(id);
        let write = ConditionalWrite::new(key, Some(record.encode()), expected, None);
        match self.context.write_with_timeout(flows, write, |_| Authorship::Forgotten).await {
            WriteOutcome::Written(revision) => {
                self.context.metrics.count_restored(RestoredKind::Session);
                self.observe(id, revision, record);
                Ok(())
            }
            WriteOutcome::Failed(error) => Err(error),
            WriteOutcome::Overwritten | WriteOutcome::Conflict | WriteOutcome::Unknown => Ok(()),
        }
    }
}
