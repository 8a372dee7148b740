//! Closes a client. Its sessions are ended only after the last grant was released.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};

use super::Client;
use crate::error::{Error, SessionEnd};
use crate::internal::lease::{HeldGrant, SessionState};

/// Longest time for the last releases and the ends of the sessions.
const SHUT_DOWN_MAX: Duration = Duration::from_secs(5);

impl Client {
    /// Tells the work to stop, and waits up to `limit` until the client is closed. It does not wait for the grants of
    /// `blocks`, whose work is the caller. The client is closed after the last release, even if that is later.
    pub(crate) fn close(
        self: Arc<Self>,
        limit: Duration,
        blocks: Vec<Arc<HeldGrant>>,
    ) -> BoxFuture<'static, Result<(), Error>> {
        let deadline = self.now() + limit;
        self.begin_closing();
        Box::pin(async move {
            if self.runtime.until(deadline, self.work.ended_except(&blocks)).await.is_none() {
                self.work.abandon().inspect_err(|_| self.stop_keep_alives())?;
            }
            if self.work.has_holdings() {
                return Ok(());
            }
            self.runtime.until(deadline, self.closed()).await.ok_or_else(|| unconfirmed(limit))?
        })
    }

    /// Closes the client in the background.
    pub(crate) fn begin_closing(self: &Arc<Self>) {
        if self.work.begin_closing() {
            let client = self.clone();
            self.runtime.spawn(Box::pin(async move {
                client.work.ended_except(&[]).await;
                client.close_result.send_replace(Some(client.shut_down().await));
            }));
        }
    }

    /// Resolves when the client is closed and its backend has stopped.
    pub(crate) async fn closed(&self) -> Result<(), Error> {
        let mut results = self.close_result.subscribe();
        let result = results.wait_for(Option::is_some).await;
        result.ok().and_then(|result| result.clone()).expect("the client has the sender")
    }

    pub(crate) fn has_stopped(&self) -> bool {
        self.close_result.borrow().is_some()
    }

    /// Whether the client is about to end this session, which cancels all its requests.
    pub(crate) fn is_ending(&self, session: &Arc<SessionState>) -> bool {
        self.work.is_closing()
            && !self.work.has_holdings()
            && self.open_sessions().iter().any(|open| Arc::ptr_eq(open, session))
    }

    /// Leaves the sessions to their TTL.
    fn stop_keep_alives(&self) {
        self.open_sessions().iter().for_each(|session| session.end(SessionEnd::Closed));
    }

    async fn shut_down(&self) -> Result<(), Error> {
        let deadline = self.now() + SHUT_DOWN_MAX;
        let released = self.flush(deadline).await;
        let sessions = self.open_sessions();
        let ends = join_all(sessions.iter().map(|session| self.end_session(session)));
        let ended = self.runtime.until(deadline, ends).await;
        self.is_closed.send_replace(true);
        // They end with the runtime, whose timers they use. Later calls fail before they need one.
        self.inline_calls.move_all(&*self.runtime);
        self.router.current().connection.stop().await;
        released.and(ended).ok_or_else(|| unconfirmed(SHUT_DOWN_MAX))?.into_iter().collect()
    }

    fn open_sessions(&self) -> Vec<Arc<SessionState>> {
        let mut sessions = self.sessions.all();
        sessions.retain(|session| session.ended().is_none());
        sessions
    }
}

/// The error if the server has not confirmed the end of a session.
pub(crate) fn unconfirmed(within: Duration) -> Error {
    let why = format!(
        "on closing, the locks were not released within {} s; they will expire by themselves",
        within.as_secs_f64()
    );
    Error::Unavailable { retry_after: Duration::ZERO, why }
}
