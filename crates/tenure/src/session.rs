//! Sessions that the caller opens besides the connection's own.

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tenure_core::SessionId;
use tokio::sync::oneshot;

use crate::error::{Error, SessionEnd};
use crate::internal::cleanup::{CleanupTask, GiveUpAt, PendingSessionEnd};
use crate::internal::client::closing::unconfirmed;
use crate::internal::lease::{SessionState, keeper};
use crate::internal::open_work::OpenWork;
use crate::internal::{ClientHandle, nesting};

/// How long [`Tenure::close`](crate::Tenure::close) and [`Session::close`] take at most.
pub const CLOSE_LIMIT_DEFAULT: Duration = Duration::from_secs(10);

/// A lifetime that several grants and rows share; see [`Tenure::session`](crate::Tenure::session). All locks that
/// were acquired [in it](crate::Request::in_session) are released when it ends. The library keeps it alive until the
/// last clone and its last grant are dropped, or it is [closed](Session::close).
#[derive(Clone)]
pub struct Session {
    shared: Arc<SharedSession>,
}

struct SharedSession {
    state: Arc<SessionState>,
    client: Arc<ClientHandle>,
    work: Arc<OpenWork>,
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
            let shared =
                SharedSession { state, client: its_client, work: Arc::default(), is_closed };
            Ok(Session { shared: Arc::new(shared) })
        };
        client.start(open).await?
    }

    pub(crate) fn state(&self) -> Arc<SessionState> {
        self.shared.state.clone()
    }

    pub(crate) fn work(&self) -> &Arc<OpenWork> {
        &self.shared.work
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
            let _watched = state.watch();
            state.over().await
        }
    }

    /// Closes it within 10 s; see [`Session::close_within`].
    pub async fn close(self) -> Result<(), Error> {
        self.close_within(CLOSE_LIMIT_DEFAULT).await
    }

    /// Tells the work under its grants to stop, waits until they are released, and ends it, as
    /// [`Tenure::close_within`](crate::Tenure::close_within) does for a connection.
    pub async fn close_within(self, limit: Duration) -> Result<(), Error> {
        let (shared, blocks) = (self.shared.clone(), nesting::enclosing_blocks());
        let (deadline, ended) = (shared.client.now() + limit, shared.clone().end_after_work());
        let closing = self.shared.client.start(|client| async move {
            if client.runtime.until(deadline, shared.work.ended_except(&blocks)).await.is_none() {
                shared.work.abandon().inspect_err(|_| shared.state.end(SessionEnd::Closed))?;
            }
            if shared.work.has_holdings() {
                return Ok(());
            }
            let result = client.runtime.until(deadline, ended).await.and_then(Result::ok);
            result.ok_or_else(|| unconfirmed(limit))?
        });
        closing.await?
    }
}

impl SharedSession {
    /// Ends the session in the background after its last release.
    fn end_after_work(self: Arc<Self>) -> oneshot::Receiver<Result<(), Error>> {
        let (sender, ended) = oneshot::channel();
        self.work.begin_closing();
        self.client.runtime.clone().spawn(Box::pin(async move {
            self.work.ended_except(&[]).await;
            let result = self.client.end_session(&self.state).await;
            self.is_closed.fetch_or(result.is_ok(), Ordering::Release);
            let _unread = sender.send(result);
        }));
        ended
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
