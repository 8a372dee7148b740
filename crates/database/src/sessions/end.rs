//! Ends sessions, and schedules the deletion of their records.

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_core::{SessionEnd, SessionId, SubmitError, Unready, long_timer};
use tenure_store::{Expected, Revision};

use crate::conditional_write::WriteOutcome;
use crate::dispatcher::Flows;
use crate::injected_bug::InjectedBug;
use crate::maintenance_timers::MAINTENANCE_JITTER;
use crate::options::Scope;
use crate::sessions::entry::SessionEntry;
use crate::sessions::record::{SessionRecord, session_key};
use crate::sessions::{RELEASE_DELAY, Sessions};
use crate::timers::TimerSubject;

/// How long the record of an ended session is kept, so that its client can learn the reason.
pub(super) const ENDED_RETENTION: Duration = Duration::from_secs(3600);

impl Sessions {
    /// Lets a server check those sessions of a lock that are not known to be alive. It may have seen their end before the lock.
    pub(crate) fn check_later(&self, ids: &BTreeSet<SessionId>) {
        let context = &self.context;
        for id in ids.iter().filter(|id| context.scope == Scope::All && !self.is_alive(**id)) {
            let at = context.now() + context.jitter(RELEASE_DELAY);
            self.timers.update(TimerSubject::Session(*id), |timer| timer.or(Some((at, ()))));
        }
    }

    pub(crate) fn schedule_deletion(&self, id: SessionId, entry: &SessionEntry) {
        let state = entry.state.lock();
        let Some((revision, record)) = &state.row else { return };
        let kept = long_timer(ENDED_RETENTION) + self.context.jitter(MAINTENANCE_JITTER);
        self.context.maintenance.schedule_deletion(
            session_key(id),
            *revision,
            state.seen + record.ttl + kept,
        );
    }

    /// Ends a session without a keep-alive for its TTL. This write and a keep-alive compete for one
    /// revision: one of them wins.
    pub(super) async fn end_expired(
        &self,
        flows: &Flows,
        id: SessionId,
        entry: &SessionEntry,
        mut row: (Revision, SessionRecord),
    ) {
        if self.context.has(InjectedBug::EndsUnconditionally) {
            entry.state.lock().invalidate();
            row = self.row(flows, id, entry).await.ok().flatten().unwrap_or(row);
        }
        self.mark_ended(flows, id, entry, row, SessionEnd::Expired).await;
    }

    /// Writes that a session has ended. Returns how it ended, by this write or an earlier one. `None`: not known.
    pub(crate) async fn mark_ended(
        &self,
        flows: &Flows,
        id: SessionId,
        entry: &SessionEntry,
        (revision, record): (Revision, SessionRecord),
        end: SessionEnd,
    ) -> Option<SessionEnd> {
        if record.ended.is_some() {
            return record.ended;
        }
        let author = self.context.author();
        let is_swept = self.context.scope == Scope::Own && end == SessionEnd::Closed;
        let closed_on = is_swept.then(|| self.context.wall());
        let record = SessionRecord { author, ended: Some(end.clone()), closed_on, ..record };
        let written = self.write_record(flows, id, &record, Expected::Revision(revision)).await;
        match written {
            WriteOutcome::Written(revision) => {
                self.context.metrics.count_expired(usize::from(end == SessionEnd::Expired));
                self.observe(id, revision, record);
                Some(end)
            }
            // The write was never sent, and a new read would count the TTL again.
            WriteOutcome::Failed(SubmitError::Unavailable(
                Unready::Overloaded | Unready::Recovering,
            )) => None,
            _ => {
                let mut state = entry.state.lock();
                if state.row.as_ref().is_some_and(|(known, _)| *known == revision) {
                    state.invalidate();
                }
                None
            }
        }
    }
}
