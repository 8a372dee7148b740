//! Opens and ends sessions.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_api::{EndSessionRequest, OpenSessionRequest, Seconds, SessionOpened};
use tenure_runtime::Moment;

use super::Client;
use crate::error::{Error, SessionEnd};
use crate::internal::calls::{EndSession, OpenSession};
use crate::internal::lease::{SessionState, keeper};
use crate::internal::retry::Backoff;
use crate::internal::{Failure, random};

impl Client {
    /// The client's own session, which is opened if there is none. `wait`: how long the request that needs it may
    /// wait from `began`; `None`: without limit.
    pub(crate) async fn session(
        self: &Arc<Self>,
        began: Moment,
        wait: Option<Duration>,
    ) -> Result<Arc<SessionState>, Failure> {
        self.check_not_closing()?;
        // Before the lock: otherwise many requests that need a session at once would use up their time one after the
        // other.
        let asked = self.now();
        let open = async {
            let mut current = self.session.lock().await;
            if let Some(session) = current.as_ref().filter(|session| session.ended().is_none()) {
                return Ok(session.clone());
            }
            let session = self.open_or_take_over(asked, wait).await?;
            Ok(current.insert(session).clone())
        };
        self.until(self.deadline(began, wait), open).await.unwrap_or_else(|| {
            let last = self.session_failure.lock().clone();
            Err(last.unwrap_or_else(|| {
                self.unanswered("the server did not respond in time").of_repeatable()
            }))
        })
    }

    /// Opens the client's session. If its own runs have used up the limit of sessions, takes over that of a run.
    async fn open_or_take_over(
        self: &Arc<Self>,
        began: Moment,
        wait: Option<Duration>,
    ) -> Result<Arc<SessionState>, Failure> {
        let ttl = self.options.session_ttl;
        if !self.run_sessions.is_empty() {
            let failure = match self.open_session(ttl, began, Some(Duration::ZERO)).await {
                Ok(session) => return Ok(session),
                Err(failure) => failure,
            };
            if failure.is_of_session_limit()
                && let Some(session) = self.run_sessions.take()
            {
                if session.ended().is_none() {
                    return Ok(session);
                }
                // If this fails, so does the next request.
                let _ = self.end_session(&session).await;
            }
        }
        self.open_session(ttl, began, wait).await
    }

    /// Opens a session and keeps it alive. The time for retries counts from `began`.
    pub(crate) fn open_session<'a>(
        self: &'a Arc<Self>,
        ttl: Duration,
        began: Moment,
        wait: Option<Duration>,
    ) -> BoxFuture<'a, Result<Arc<SessionState>, Failure>> {
        Box::pin(async move {
            let mut body = OpenSessionRequest::default();
            (body.ttl, body.note) = (Some(Seconds(ttl)), self.options.note.clone());
            body.request_id = Some(random::request_id(&*self.runtime));
            let call = OpenSession(body);
            let limits = self.options.retry;
            let limit = if self.is_remote() { limits.with_restart(wait) } else { limits.outage };
            let mut backoff = Backoff::default();
            loop {
                self.check_not_closing()?;
                let sent = self.now();
                // If a session was opened in spite of a failure, it holds nothing and expires.
                let answer = self.send(&call).await.map_err(Failure::of_repeatable);
                let answer = answer.and_then(|opened| self.keep_session(&opened, sent));
                *self.session_failure.lock() = answer.as_ref().err().cloned();
                let failure = match answer {
                    Ok(session) => return Ok(session),
                    Err(failure) => failure,
                };
                let next = self.now() + backoff.after(&failure, self.runtime.random());
                if !failure.is_worth_waiting(wait) || next >= began + limit {
                    return Err(failure);
                }
                self.runtime.sleep_until(next).await;
            }
        })
    }

    fn keep_session(
        self: &Arc<Self>,
        opened: &SessionOpened,
        sent: Moment,
    ) -> Result<Arc<SessionState>, Failure> {
        let cursor = opened.cursor.clone().ok_or_else(Failure::server_too_old)?;
        let grace = self.options.grace_for(opened.ttl.get());
        let session = Arc::new(SessionState::new(self.runtime.clone(), opened, sent, grace));
        self.sessions.add(&session);
        keeper::keep_session(self, &session, cursor);
        Ok(session)
    }

    fn check_not_closing(&self) -> Result<(), Failure> {
        if self.work.is_closing() { Err(Failure::closed()) } else { Ok(()) }
    }

    /// Ends a session. All that it holds is lost from now on, whatever the server answers.
    pub(crate) fn end_session<'a>(
        &'a self,
        session: &SessionState,
    ) -> BoxFuture<'a, Result<(), Error>> {
        session.end(SessionEnd::Closed);
        let mut body = EndSessionRequest::default();
        body.session = Some(session.handle);
        let call = EndSession { id: session.handle.id, body };
        Box::pin(async move {
            match self.call(&call).await {
                Ok(_) | Err(Error::SessionEnded(_)) => Ok(()),
                Err(other) => Err(other),
            }
        })
    }
}
