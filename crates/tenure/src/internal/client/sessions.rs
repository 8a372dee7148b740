//! Opens and ends sessions.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_api::{EndSessionRequest, OpenSessionRequest, Seconds};
use tenure_runtime::Moment;

use super::Client;
use crate::error::{Error, SessionEnd};
use crate::internal::calls::{EndSession, OpenSession};
use crate::internal::lease::{SessionState, keeper};
use crate::internal::retry::Backoff;
use crate::internal::{Failure, Obstacle, random};

impl Client {
    /// The client's own session, which is opened if there is none. `wait`: how long the request that needs it may
    /// wait; `None`: without limit.
    pub(crate) async fn session(
        self: &Arc<Self>,
        wait: Option<Duration>,
    ) -> Result<Arc<SessionState>, Failure> {
        self.check_open()?;
        // Before the lock: otherwise many requests that need a session at once would use up their time one after the
        // other.
        let began = self.now();
        let mut current = self.session.lock().await;
        if let Some(session) = current.as_ref().filter(|session| session.ended().is_none()) {
            return Ok(session.clone());
        }
        let session = self.open_session(self.options.session_ttl, began, wait).await?;
        Ok(current.insert(session).clone())
    }

    /// Opens a session and keeps it alive. The time for retries counts from `began`.
    pub(crate) fn open_session<'a>(
        self: &'a Arc<Self>,
        ttl: Duration,
        began: Moment,
        wait: Option<Duration>,
    ) -> BoxFuture<'a, Result<Arc<SessionState>, Failure>> {
        Box::pin(async move {
            let call = OpenSession(OpenSessionRequest {
                ttl: Some(Seconds(ttl)),
                note: self.options.note.clone(),
                request_id: Some(random::request_id(&*self.runtime)),
            });
            let (mut backoff, mut give_up_at) =
                (Backoff::default(), began + self.options.retry.outage);
            loop {
                self.check_open()?;
                let sent = self.now();
                let failure = match self.send(&call).await {
                    Ok(opened) => {
                        let session =
                            Arc::new(SessionState::new(self.runtime.clone(), &opened, sent));
                        self.sessions.add(&session);
                        keeper::keep_session(self, &session);
                        return Ok(session);
                    }
                    Err(failure) => failure,
                };
                if failure.is_of(Obstacle::Restart) {
                    give_up_at = give_up_at.max(began + self.options.retry.with_restart(wait));
                }
                let next = self.now() + backoff.next(failure.retry_after(), self.runtime.random());
                if !failure.is_transient() || next >= give_up_at {
                    // If a session was opened after all, it holds nothing and expires.
                    return Err(failure.of_repeatable());
                }
                self.runtime.sleep_until(next).await;
            }
        })
    }

    /// Ends a session. All that it holds is lost from now on, whatever the server answers.
    pub(crate) fn end_session<'a>(
        &'a self,
        session: &SessionState,
    ) -> BoxFuture<'a, Result<(), Error>> {
        session.end(SessionEnd::Closed);
        let body = EndSessionRequest { session: Some(session.handle), reason: None };
        let call = EndSession { id: session.handle.id, body };
        Box::pin(async move {
            match self.call(&call).await {
                Ok(_) | Err(Error::SessionEnded(_)) => Ok(()),
                Err(other) => Err(other),
            }
        })
    }
}
