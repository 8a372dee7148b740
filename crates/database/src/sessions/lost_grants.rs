//! Grants that were taken from sessions. Keep-alives report them.

use tenure_core::{Action, Change, LostGrant, LostReason, OperatorAction, SessionId, limits};
use tenure_store::Expected;

use crate::conditional_write::WriteOutcome;
use crate::context::REQUEST_TIMEOUT;
use crate::sessions::Sessions;

impl Sessions {
    /// Remembers the loss of a grant, for the next keep-alives of its session.
    pub(crate) fn note_lost_grant(&self, change: &Change) {
        let Some((id, lost)) = lost_by(change) else { return };
        let Some(entry) = self.known(id) else { return };
        let mut state = entry.state.lock();
        if state.lost.iter().any(|(_, known)| *known == lost) {
            return;
        }
        if state.lost.len() == limits::LOST_GRANTS_MAX {
            state.lost.pop_front();
        }
        state.lost.push_back((self.context.now(), lost));
    }

    /// Writes lost grants into the records of their sessions, so that a coordinator which starts later reports them,
    /// too. If this fails, those that observed the loss still report it.
    pub(crate) async fn record_lost_grants(&self, changes: &[Change]) {
        for (id, lost) in changes.iter().filter_map(lost_by) {
            self.record_lost_grant(id, lost).await;
        }
    }

    async fn record_lost_grant(&self, id: SessionId, lost: LostGrant) {
        let flows = &self.keep_alive_flow(id).into();
        let entry = self.entry(id);
        let _guard = entry.keep_alive_mutex.lock().await;
        let started_at = self.context.now();
        while self.context.now().since(started_at) < REQUEST_TIMEOUT {
            let Ok(Some((revision, mut record))) = self.row(flows, id, &entry).await else {
                break;
            };
            if record.ended.is_some() || record.lost.len() >= limits::LOST_GRANTS_MAX {
                break;
            }
            record.author = self.context.author();
            record.lost.push((record.keep_alives, lost.clone()));
            match self.write_record(flows, id, &record, Expected::Revision(revision)).await {
                WriteOutcome::Written(revision) => {
                    self.observe(id, revision, record);
                    break;
                }
                WriteOutcome::Overwritten | WriteOutcome::Conflict => {
                    entry.state.lock().invalidate()
                }
                WriteOutcome::Failed(_) | WriteOutcome::Unknown => break,
            }
        }
    }
}

/// The grant that a change took from a session, if the session did not release it itself.
fn lost_by(change: &Change) -> Option<(SessionId, LostGrant)> {
    let (Change::Lock(lock), Some(id)) = (change, change.affected_session()) else { return None };
    let force =
        lock.by.clone().zip(lock.reason.clone()).map(|(by, reason)| OperatorAction { by, reason });
    let reason = match (lock.action, force) {
        (Action::Broken, Some(force)) => LostReason::Broken(force),
        (Action::HandedOver, _) => LostReason::HandedOver,
        (Action::Expired, _) => LostReason::Expired,
        _ => return None,
    };
    Some((id, LostGrant { name: lock.name.clone(), token: lock.token?, reason }))
}
