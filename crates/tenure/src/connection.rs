//! One backend in use: the transport, the sessions of this program, and what is cleaned up in the background.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use tenure_api::{EndSessionRequest, OpenSessionRequest, Seconds};
use tokio::sync::Mutex;

use crate::backend::call::{EndSession, OpenSession};
use crate::backend::{AnyBackend, Namespace, Obstacle};
use crate::cleanup::{Cleanup, CleanupTask};
use crate::clock::{Moment, sleep_until};
use crate::error::{Error, LossReason, SessionEnd};
use crate::grant::held::HeldGrant;
use crate::retry::rule::RetryRule;
use crate::session::keeper;
use crate::session::state::SessionState;
use crate::transport::{ConnectionOptions, Transport};
use crate::weak_list::WeakList;
use crate::{dice, retry};

/// Longest time that closing a connection takes.
pub(crate) const CLOSE_MAX: Duration = Duration::from_secs(5);

/// A backend in use.
pub(crate) struct Connection {
    pub(crate) transport: Arc<Transport>,
    pub(crate) cleanup: Arc<Cleanup>,
    /// The session of all grants that have no other one and no time of their own.
    session: Mutex<Option<Arc<SessionState>>>,
    /// All sessions, that one included.
    sessions: WeakList<SessionState>,
    /// The grants that belong to no session.
    pub(crate) grants_with_ttl: WeakList<HeldGrant>,
    /// Locked while the connection is being closed.
    closing: Mutex<()>,
}

impl Connection {
    /// Must run on the library's thread, because it starts tasks.
    pub(crate) fn start(
        backend: AnyBackend,
        namespace: Namespace,
        options: ConnectionOptions,
    ) -> Arc<Self> {
        let transport = Arc::new(Transport::new(backend, namespace, options));
        Arc::new(Connection {
            cleanup: Cleanup::start(transport.clone()),
            transport,
            session: Mutex::new(None),
            sessions: WeakList::default(),
            grants_with_ttl: WeakList::default(),
            closing: Mutex::default(),
        })
    }

    /// The connection's own session, which is opened if there is none.
    pub(crate) async fn session(&self) -> Result<Arc<SessionState>, Error> {
        self.session_for(Some(Duration::ZERO)).await
    }

    /// The same for a request that may wait; `None`: without limit.
    pub(crate) async fn session_for(
        &self,
        wait: Option<Duration>,
    ) -> Result<Arc<SessionState>, Error> {
        self.transport.check_open()?;
        // Before the lock: otherwise many requests that need a session at once would use up their time one after the
        // other.
        let began = Moment::now();
        let mut current = self.session.lock().await;
        if let Some(session) = current.as_ref().filter(|session| session.ended().is_none()) {
            return Ok(session.clone());
        }
        let ttl = self.transport.options.session_ttl;
        // Boxed, so that requests in an open session do not carry the memory of this future.
        let session = Box::pin(self.open_session_for(ttl, began, wait)).await?;
        *current = Some(session.clone());
        Ok(session)
    }

    /// Opens another session and keeps it alive.
    pub(crate) async fn open_session(&self, ttl: Duration) -> Result<Arc<SessionState>, Error> {
        self.open_session_for(ttl, Moment::now(), Some(Duration::ZERO)).await
    }

    async fn open_session_for(
        &self,
        ttl: Duration,
        began: Moment,
        wait: Option<Duration>,
    ) -> Result<Arc<SessionState>, Error> {
        let options = &self.transport.options;
        let call = OpenSession(OpenSessionRequest {
            ttl: Some(Seconds(ttl)),
            note: options.note.clone(),
            request_id: Some(dice::request_id()),
        });
        let (mut failures, mut give_up_at) = (0, began + options.retry.outage);
        loop {
            self.transport.check_open()?;
            let sent = Moment::now();
            let failure = match self.transport.call(call.clone()).await {
                Ok(opened) => {
                    let session = Arc::new(SessionState::new(&opened, sent));
                    self.sessions.add(&session);
                    tokio::spawn(keeper::run(self.transport.clone(), session.clone()));
                    return Ok(session);
                }
                Err(failure) => failure,
            };
            failures += 1;
            let pause = retry::pause(failures, failure.retry_after(), dice::die());
            if failure.is_of(Obstacle::Restart) {
                give_up_at = give_up_at.max(began + options.retry.with_restart(wait));
            }
            if failure.is_passing().is_none() || Moment::now() + pause >= give_up_at {
                // If a session was opened after all, it holds nothing and expires.
                return Err(Error::of_repeatable(failure));
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Ends a session. All that it holds is lost from now on, whatever the server answers.
    pub(crate) fn end_session<'a>(
        &'a self,
        session: &'a SessionState,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            session.end(SessionEnd::Closed);
            let handle = session.handle;
            let body = EndSessionRequest { session: Some(handle), reason: None };
            let call = EndSession { id: handle.id, body };
            let ended = self.transport.retry(call, RetryRule::Repeatable).await;
            match ended.map_err(Error::of_repeatable) {
                Ok(_) | Err(Error::SessionEnded(_)) => Ok(()),
                Err(other) => Err(other),
            }
        })
    }

    /// Releases all grants, ends all sessions and stops the backend, within [`CLOSE_MAX`].
    pub(crate) fn close(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let _one_at_a_time = self.closing.lock().await;
            if self.transport.check_open().is_err() {
                return Ok(());
            }
            let deadline = Moment::now() + CLOSE_MAX;
            for grant in self.grants_with_ttl.all() {
                if !grant.is_being_released() && grant.loss(Moment::now()).is_none() {
                    self.cleanup.add(CleanupTask::Release(grant.pending_release()));
                    grant.lose(LossReason::SessionEnded);
                }
            }
            let (done, is_done) = tokio::sync::oneshot::channel();
            self.cleanup.add(CleanupTask::Flush(done));
            let in_time = |work| async move {
                tokio::select! {
                    result = work => result,
                    () = sleep_until(deadline) => Err(Error::Unavailable {
                        retry_after: Duration::ZERO,
                        why: format!("not released within {} s", CLOSE_MAX.as_secs()),
                    }),
                }
            };
            let released = in_time(is_done.map(|_| Ok(())).boxed()).await;
            let mut sessions = self.sessions.all();
            sessions.retain(|session| session.ended().is_none());
            let ends = join_all(sessions.iter().map(|session| self.end_session(session)));
            let ended = in_time(ends.map(|ends| ends.into_iter().collect()).boxed()).await;
            self.transport.close().await;
            released.and(ended)
        })
    }
}
