//! What readers see of sessions.

use tenure_core::{AttachedSession, SessionId, SessionView};
use tenure_runtime::Moment;

use crate::sessions::Sessions;
use crate::sessions::entry::{unknown_session, unmatchable_secret};

impl Sessions {
    /// A session without its locks and rows.
    pub(crate) fn view(&self, id: SessionId) -> Option<SessionView> {
        let (entry, now) = (self.known(id)?, self.context.now());
        let state = entry.state.lock();
        let (_, record) = state.row.as_ref()?;
        Some(SessionView {
            id,
            note: record.note.clone(),
            key: record.key.clone(),
            ttl: record.ttl,
            idle_for: state.idle_for(now),
            expires_in: state.remaining(now),
            grants: vec![],
            waits: vec![],
            grant_count: 0,
            wait_count: 0,
            rows: 0,
        })
    }

    /// A session as the view of a lock shows it.
    pub(crate) fn attached_for_view(&self, id: SessionId, now: Moment) -> AttachedSession {
        let Some(entry) = self.known(id) else { return unknown_session(id).session };
        let state = entry.state.lock();
        let validity =
            state.validity(id, unmatchable_secret(), now).unwrap_or_else(|| unknown_session(id));
        AttachedSession { expires_in: state.remaining(now), ..validity.session }
    }
}
