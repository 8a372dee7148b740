//! The sessions that clients opened at this server, so that it can end them before it stops.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_api::SessionOpened;
use tenure_core::{Change, Command, EndSession, EndedBy, SessionId};
use tenure_service::{Backend, Event};
use tokio::time::{sleep, timeout};

use crate::identity::Identity;

/// Time limit for ending the sessions, for a database or a disk that does not respond. Sessions that are left end with
/// their TTL.
const END_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before sessions that could not be ended are tried again.
const END_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The open sessions of this server's clients, each with the command that ends it. There are none unless they are
/// tracked: other servers leave them to their clients.
#[derive(Default)]
pub(crate) struct OpenedSessions(Mutex<Option<HashMap<SessionId, EndSession>>>);

impl OpenedSessions {
    /// Adds all sessions from now on.
    pub(crate) fn track(&self) {
        self.0.lock().get_or_insert_default();
    }

    /// Adds a session, if sessions are tracked.
    pub(crate) fn add(&self, identity: &Identity, opened: &SessionOpened) {
        if let Some(sessions) = &mut *self.0.lock() {
            let by = EndedBy::Itself(opened.session.secret);
            sessions.insert(opened.id, EndSession { caller: identity.caller(), id: opened.id, by });
        }
    }

    /// Removes sessions as they end, so that only open ones are kept. Returns when the backend stops.
    pub(crate) async fn remove_ended(&self, backend: &dyn Backend) {
        let mut changes = backend.changes(None);
        loop {
            match changes.next().await {
                Event::Changes(changes) => {
                    let ended = changes.iter().filter_map(|(_, change)| match change {
                        Change::SessionEnded { id, .. } => Some(*id),
                        Change::Lock(_) | Change::Row(_) => None,
                    });
                    self.remove(ended);
                }
                Event::Resync(_) => self.remove_absent(backend).await,
                Event::Slow => {
                    changes = backend.changes(None);
                    self.remove_absent(backend).await;
                }
                Event::Stopping => return,
            }
        }
    }

    /// Removes the sessions whose end was missed.
    async fn remove_absent(&self, backend: &dyn Backend) {
        let ids: Vec<SessionId> = self.ends().iter().map(|end| end.id).collect();
        for id in ids {
            if backend.is_over(id).await.unwrap_or(false) {
                self.remove([id]);
            }
        }
    }

    /// Ends all sessions: their locks are free at once, and their requests leave the queues.
    pub(crate) async fn end_all(&self, backend: &dyn Backend) {
        let ending = async {
            loop {
                let ends = self.ends();
                if ends.is_empty() {
                    return;
                }
                let ids: Vec<SessionId> = ends.iter().map(|end| end.id).collect();
                let commands = ends.into_iter().map(|end| Command::EndSession(Box::new(end)));
                // A refusal means that the session has ended before. Repeated after an unknown outcome, it does no harm.
                match backend.submit_all(commands.collect()).await {
                    Ok(_) => self.remove(ids),
                    Err(_) => sleep(END_RETRY_DELAY).await,
                }
            }
        };
        if timeout(END_TIMEOUT, ending).await.is_err() {
            tracing::warn!(
                event = "sessions_not_ended",
                sessions = self.ends().len(),
                "the storage did not respond during the shutdown: the locks of these sessions stay held until their \
                 TTL ends"
            );
        }
    }

    fn ends(&self) -> Vec<EndSession> {
        self.0.lock().iter().flat_map(HashMap::values).cloned().collect()
    }

    fn remove(&self, ended: impl IntoIterator<Item = SessionId>) {
        if let Some(sessions) = &mut *self.0.lock() {
            ended.into_iter().for_each(|id| drop(sessions.remove(&id)));
        }
    }
}
