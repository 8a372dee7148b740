//! What all parts of one connected program share: the router, its sessions, and the cleanup in the background.

mod sending;
mod sessions;
mod streams;

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all, pending};
use tenure_core::Note;
use tenure_runtime::{Moment, Runtime};
use tokio::sync::{Mutex, oneshot, watch};

use super::calls::Renew;
use super::cleanup::{Cleanup, CleanupTask};
use super::inline::InlineCalls;
use super::lease::{HeldGrant, Phase, SessionState};
use super::random::UniqueNames;
use super::retry::RetryLimits;
use super::router::Router;
use super::weak_list::WeakList;
use super::{Failure, Namespace};
use crate::error::{Error, LossReason};
use crate::reachability::Reachability;

/// Longest time that closing takes.
const CLOSE_MAX: Duration = Duration::from_secs(5);
/// The part of it for the notes of jobs.
const STOP_RUNS_MAX: Duration = Duration::from_secs(1);

/// What the user has set.
#[derive(Clone, Debug)]
pub(crate) struct ClientOptions {
    /// How long a session lives without a keep-alive.
    pub(crate) session_ttl: Duration,
    /// Describes this program to others.
    pub(crate) note: Option<Note>,
    pub(crate) retry: RetryLimits,
    /// Where outages are recorded, if the user watches them.
    pub(crate) reachability: Option<Reachability>,
    #[cfg(feature = "simulation")]
    pub(crate) injected_bug: Option<crate::internal::injected_bug::InjectedBug>,
}

/// A client of one backend. Its futures run on its runtime, unless [`Client::is_remote`].
pub(crate) struct Client {
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) namespace: Namespace,
    pub(crate) options: ClientOptions,
    pub(crate) cleanup: Cleanup,
    pub(crate) inline_calls: InlineCalls,
    pub(crate) names: UniqueNames,
    /// The grants that belong to no session.
    pub(crate) grants_with_ttl: WeakList<HeldGrant>,
    /// For each job that has not ended, the renewal that marks its run as stopped.
    pub(crate) open_runs: WeakList<Renew>,
    #[cfg(feature = "testing")]
    pub(crate) faults: super::faults::Faults,
    router: Arc<Router>,
    /// The session of all grants that have no other one and no TTL of their own.
    session: Mutex<Option<Arc<SessionState>>>,
    /// All sessions, that one included.
    sessions: WeakList<SessionState>,
    /// Locked while it is being closed.
    closing: Mutex<()>,
    is_closed: watch::Sender<bool>,
}

impl Client {
    /// Makes a client, and starts its tasks.
    pub(crate) fn start(
        runtime: Arc<dyn Runtime>,
        router: Arc<Router>,
        namespace: Namespace,
        options: ClientOptions,
    ) -> Arc<Self> {
        let (cleanup, tasks) = Cleanup::new();
        let client = Arc::new(Client {
            names: UniqueNames::new(runtime.random()),
            runtime,
            namespace,
            options,
            cleanup,
            inline_calls: InlineCalls::default(),
            grants_with_ttl: WeakList::default(),
            open_runs: WeakList::default(),
            #[cfg(feature = "testing")]
            faults: Default::default(),
            router,
            session: Mutex::default(),
            sessions: WeakList::default(),
            closing: Mutex::default(),
            is_closed: watch::Sender::default(),
        });
        let own = client.clone();
        client.runtime.spawn(Box::pin(async move {
            let mut is_closed = own.is_closed.subscribe();
            tokio::select! {
                biased;
                _ = is_closed.changed() => {}
                () = own.router.probe_when_due() => {}
                () = own.inline_calls.move_when_due(&*own.runtime) => {}
                () = super::cleanup::run(&own, tasks) => {}
            }
        }));
        client
    }

    pub(crate) fn now(&self) -> Moment {
        self.runtime.now()
    }

    /// Whether the backend is a server. Then calls work in any executor.
    pub(crate) fn is_remote(&self) -> bool {
        self.router.is_remote()
    }

    /// A failure after [`Client::close`].
    pub(crate) fn check_open(&self) -> Result<(), Failure> {
        if *self.is_closed.borrow() { Err(Failure::closed()) } else { Ok(()) }
    }

    /// Releases all grants, ends all sessions and stops the backend, within [`CLOSE_MAX`].
    pub(crate) fn close(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let _one_at_a_time = self.closing.lock().await;
            if self.check_open().is_err() {
                return Ok(());
            }
            let deadline = self.now() + CLOSE_MAX;
            self.stop_runs().await;
            for grant in self.grants_with_ttl.all() {
                if grant.entry.phase() == Phase::Held {
                    self.release_later(&grant);
                    grant.lose(LossReason::SessionEnded);
                }
            }
            let (done, is_done) = oneshot::channel();
            self.cleanup.add(CleanupTask::Flush(done));
            let released = self.runtime.until(deadline, is_done).await;
            let mut sessions = self.sessions.all();
            sessions.retain(|session| session.ended().is_none());
            let ends = join_all(sessions.iter().map(|session| self.end_session(session)));
            let ended = self.runtime.until(deadline, ends).await;
            self.is_closed.send_replace(true);
            // They end with the runtime, whose timers they use. Later calls fail before they need one.
            self.inline_calls.move_all(&*self.runtime);
            self.router.current().connection.stop().await;
            let why = format!("not released within {} s", CLOSE_MAX.as_secs());
            let late = Error::Unavailable { retry_after: Duration::ZERO, why };
            released.and(ended).ok_or(late)?.into_iter().collect()
        })
    }

    /// The end of a session releases its grants, and a run that is released without a note counts as finished.
    async fn stop_runs(&self) {
        let runs = self.open_runs.take();
        let marks = join_all(runs.iter().map(|run| self.retry_until(&**run, pending::<()>())));
        drop(self.runtime.until(self.now() + STOP_RUNS_MAX, marks).await);
    }
}
