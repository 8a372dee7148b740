//! Session commands that also concern locks and rows.

use std::sync::Arc;
use std::time::Duration;

use tenure_core::{
    Answer, EndSession, EndedBy, KeptAlive, NameScope, OperatorAction, Refusal, SessionEnd,
    SessionEnded, SessionHandle, SessionId, SubmitError,
};
use tenure_runtime::Moment;

use crate::answers::{partial_error, refused};
use crate::context::REQUEST_TIMEOUT;
use crate::coordinator::Coordinator;
use crate::dispatcher::{Flow, Flows};
use crate::injected_bug::InjectedBug;
use crate::sessions::record::SessionRecord;
use crate::sessions::{RELEASE_DELAY, SessionError, SessionStatus, Sharing};

/// Delay before an expired session whose end could not be written is checked again.
const END_RETRY_DELAY: Duration = Duration::from_millis(200);
/// Delay before an ended session is checked for locks whose release has failed.
const RELEASE_RETRY_DELAY: Duration = Duration::from_secs(2);

impl Coordinator {
    /// Extends a session, and returns what it lost and what it is asked to release.
    pub(crate) async fn keep_alive(
        &self,
        flows: &Flows,
        handle: &SessionHandle,
        sharing: Sharing,
    ) -> Result<Answer, SubmitError> {
        let arrived_at = self.context.now();
        let (until, ttl) = match self.sessions.extend(flows, handle, sharing).await {
            Ok(extended) => extended,
            Err(SessionError::Submit(error)) => return Err(error),
            Err(SessionError::Ended(end)) => return Ok(refused(Refusal::SessionEnded(end))),
        };
        let has_bug = self.context.has(InjectedBug::SharesFromArrival);
        let expires_in = if has_bug { ttl } else { until.since(arrived_at).min(ttl) };
        let lost = self.sessions.recently_lost(handle.id, ttl);
        let recalled = self.locks.recalled_of_session(handle.id);
        Ok(Answer::KeptAlive(KeptAlive { ttl, expires_in, lost, recalled }))
    }

    /// Called by a timer: ends an expired session, releases the locks of an ended one, and schedules its deletion.
    pub(crate) async fn check_session_end(self: &Arc<Self>, id: SessionId) {
        let flows = &Flow::EXPIRY.into();
        let entry = self.sessions.entry(id);
        let check_again_at = |at: Moment| self.timers.set_session(id, Some(at));
        match self.sessions.status(flows, id).await {
            Err(_) => check_again_at(self.context.now() + self.context.jitter(END_RETRY_DELAY)),
            Ok(SessionStatus::Alive(_)) => {
                let next = entry.state.lock().expires_at().unwrap_or_default();
                // If the end could not be written, the expiry lies in the past: do not retry at once.
                check_again_at(
                    next.max(self.context.now() + END_RETRY_DELAY)
                        + self.context.jitter(RELEASE_DELAY / 25),
                );
            }
            Ok(SessionStatus::Ended(..)) => {
                let names = self.locks.index.lock().locks_of_session(id);
                for name in &names {
                    self.locks.update_and_wake(name, |state| state.has_ended_session = true);
                }
                if !names.is_empty() {
                    check_again_at(self.context.now() + self.context.jitter(RELEASE_RETRY_DELAY));
                }
                self.rows.end_rows_of(id).await;
                // If rows are left, a timer is set for them. The record is deleted after that.
                if self.rows.count_of(id) == 0 {
                    self.sessions.schedule_deletion(id, &entry);
                }
            }
        }
    }

    /// Ends a session and releases all its known locks and rows.
    pub(crate) async fn end_session(
        self: &Arc<Self>,
        flows: &Flows,
        end: &EndSession,
    ) -> Result<Answer, SubmitError> {
        let entry = self.sessions.entry(end.id);
        let (started_at, mut was_tried) = (self.context.now(), false);
        loop {
            let row = self.sessions.row(flows, end.id, &entry).await;
            let Some(row) = row.map_err(|error| partial_error(error, was_tried))? else {
                return Ok(refused(Refusal::NotFound { what: "session" }));
            };
            let reason = match self.may_end(end, &row.1) {
                Ok(reason) => reason,
                Err(refusal) => return Ok(refused(refusal)),
            };
            if row.1.ended.is_some() {
                return Ok(ended(0, 0, 0));
            }
            if self.sessions.mark_ended(flows, end.id, &entry, row, reason).await.is_some() {
                let (released, cancelled) = self.locks.release_session(end.id).await;
                let rows = self.rows.end_rows_detached(end.id).await;
                self.sessions.start_sweep();
                return Ok(ended(released, cancelled, rows));
            }
            was_tried = true;
            if self.context.now().since(started_at) >= REQUEST_TIMEOUT {
                return Err(SubmitError::Unknown);
            }
        }
    }

    fn may_end(&self, end: &EndSession, record: &SessionRecord) -> Result<SessionEnd, Refusal> {
        match &end.by {
            EndedBy::Itself(secret) if record.has_secret(secret) => Ok(SessionEnd::Closed),
            EndedBy::Itself(_) => Err(Refusal::NotFound { what: "session" }),
            EndedBy::Operator { reason, scope } => {
                let names = self.locks.index.lock().locks_of_session(end.id);
                let is_seen = record.key == end.caller.key || !names.is_empty();
                if *scope != NameScope::All && !(is_seen && scope.covers_all(&names)) {
                    return Err(Refusal::OutOfScope);
                }
                let force = OperatorAction { by: end.caller.key.clone(), reason: reason.clone() };
                Ok(SessionEnd::Broken(force))
            }
        }
    }
}

fn ended(released: usize, cancelled: usize, rows: usize) -> Answer {
    Answer::SessionEnded(SessionEnded { released, cancelled, rows })
}
