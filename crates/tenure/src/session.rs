//! Sessions that the caller opens besides the connection's own.

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tenure_core::SessionId;

use crate::error::{Error, SessionEnd};
use crate::internal::ClientHandle;
use crate::internal::cleanup::{CleanupTask, GiveUpAt, PendingSessionEnd};

use crate::internal::lease::{SessionState, keeper};

/// A lifetime that several grants and rows share; see [`Tenure::session`](crate::Tenure::session). All locks that
/// were acquired [in it](crate::Request::in_session) are released when it ends. The library keeps it alive until the
/// last clone is dropped or it is [closed](Session::close).
#[derive(Clone)]
pub struct Session {
    shared: Arc<SharedSession>,
}

struct SharedSession {
    state: Arc<SessionState>,
    client: Arc<ClientHandle>,
    /// Whether the server has confirmed its end.
    is_closed: AtomicBool,
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Session").field(&self.id()).finish()
    }
}

impl Session {
    pub(crate) async fn open(client: &Arc<ClientHandle>, ttl: Duration) -> Result<Self, Error> {
        let its_client = client.clone();
        // Completed on the library's thread: if the caller no longer waits for it, it is dropped there and ends.
        let open = |inner: Arc<crate::internal::Client>| async move {
            let state = inner.open_session(ttl, inner.now(), Some(Duration::ZERO)).await?;
            let is_closed = AtomicBool::new(false);
            let shared = SharedSession { state, client: its_client, is_closed };
            Ok(Session { shared: Arc::new(shared) })
        };
        client.start(open).await?
    }

    pub(crate) fn state(&self) -> Arc<SessionState> {
        self.shared.state.clone()
    }

    /// Its id, which is no secret.
    pub fn id(&self) -> SessionId {
        self.shared.state.handle.id
    }

    /// How long everything in it is certainly valid, even if the server cannot be reached any more. Zero after its end.
    pub fn for_sure(&self) -> Duration {
        match self.shared.state.ended() {
            Some(_) => Duration::ZERO,
            None => self.shared.state.lease.read(|lease, now| lease.validity().left(now)),
        }
    }

    /// Sends a keep-alive now, besides the library's own. Returns the new [`for_sure`](Session::for_sure).
    pub async fn keep_alive(&self) -> Result<Duration, Error> {
        let state = self.state();
        self.shared
            .client
            .start(|client| async move { keeper::keep_alive(&client, &state).await })
            .await??;
        Ok(self.for_sure())
    }

    /// Resolves when it has ended, with the reason.
    pub fn ended(&self) -> impl Future<Output = SessionEnd> + Send + 'static {
        let state = self.state();
        async move {
            state.lease.over().await;
            state.ended().expect("it is over")
        }
    }

    /// Ends it, releases all that it holds, and waits for the server's answer.
    pub async fn close(self) -> Result<(), Error> {
        let state = self.state();
        self.shared
            .client
            .start(|client| async move { client.end_session(&state).await })
            .await??;
        self.shared.is_closed.store(true, Ordering::Release);
        Ok(())
    }
}

impl Drop for SharedSession {
    fn drop(&mut self) {
        // An end that this program requested is repeated until the server confirms it. Any other end is final.
        let is_over = self.state.ended().is_some_and(|end| end != SessionEnd::Closed);
        if is_over || self.is_closed.load(Ordering::Acquire) {
            return;
        }
        self.state.end(SessionEnd::Closed);
        let (session, give_up_at) =
            (self.state.handle, GiveUpAt::after(self.client.now(), self.state.lease.ttl));
        let task = CleanupTask::EndSession(PendingSessionEnd { session, give_up_at });
        self.client.cleanup.add(task);
    }
}
