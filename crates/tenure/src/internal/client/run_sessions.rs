//! The sessions that end with their runs. At the limit of sessions, one of them becomes the client's session instead.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::error::SessionEnd;
use crate::internal::lease::SessionState;

#[derive(Default)]
pub(crate) struct RunSessions(Mutex<Vec<Listed>>);

struct Listed {
    session: Arc<SessionState>,
    /// A start can have a place in the queue, which only the end of its session removes.
    is_starting: bool,
}

impl RunSessions {
    pub(crate) fn add(&self, session: Arc<SessionState>) {
        self.0.lock().push(Listed { session, is_starting: true });
    }

    pub(crate) fn has(&self, session: &Arc<SessionState>) -> bool {
        self.update(session, |_| {})
    }

    /// Notes that its start has run or was skipped.
    pub(crate) fn end_start(&self, session: &Arc<SessionState>) {
        self.update(session, |listed| listed.is_starting = false);
    }

    /// Ends it in this process; it stays listed until the server knows. False: it is the client's session.
    pub(crate) fn end(&self, session: &Arc<SessionState>) -> bool {
        self.update(session, |listed| {
            listed.is_starting = false;
            listed.session.end(SessionEnd::Closed);
        })
    }

    pub(crate) fn remove(&self, session: &Arc<SessionState>) {
        self.0.lock().retain(|listed| !Arc::ptr_eq(&listed.session, session));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// A session that its run no longer ends. It may have ended already.
    pub(super) fn take(&self) -> Option<Arc<SessionState>> {
        Some(self.0.lock().extract_if(.., |listed| !listed.is_starting).next()?.session)
    }

    fn update(&self, session: &Arc<SessionState>, change: impl FnOnce(&mut Listed)) -> bool {
        let mut sessions = self.0.lock();
        sessions.iter_mut().find(|it| Arc::ptr_eq(&it.session, session)).map(change).is_some()
    }
}
