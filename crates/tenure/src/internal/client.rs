//! What all parts of one connected program share: the router, its sessions, and the cleanup in the background.

pub(crate) mod closing;
mod run_sessions;
mod sending;
mod sessions;
mod start;
mod streams;

use std::sync::Arc;
use std::time::Duration;

use tenure_core::Note;
use tenure_core::budget::default_grace;
use tenure_runtime::{Moment, Runtime};
use tokio::sync::{Mutex, watch};

use super::acquire::backlog::Batches;
use super::cleanup::Cleanup;
use super::inline::InlineCalls;
use super::lease::SessionState;
use super::open_work::OpenWork;
use super::random::UniqueNames;
use super::retry::RetryLimits;
use super::router::Router;
use super::timeouts::ANSWER_MAX;
use super::weak_list::WeakList;
use super::{Failure, Namespace};
use crate::error::Error;
use crate::reachability::Reachability;

/// What the user has set.
#[derive(Clone, Debug)]
pub(crate) struct ClientOptions {
    /// How long a session lives without a keep-alive.
    pub(crate) session_ttl: Duration,
    /// `None`: it depends on the TTL.
    pub(crate) grace: Option<Duration>,
    /// Describes this program to others.
    pub(crate) note: Option<Note>,
    pub(crate) retry: RetryLimits,
    /// Where outages are recorded, if the user watches them.
    pub(crate) reachability: Option<Reachability>,
    #[cfg(feature = "simulation")]
    pub(crate) injected_bug: Option<crate::internal::injected_bug::InjectedBug>,
}

impl ClientOptions {
    /// The time that work has to stop, under a lease with this TTL.
    pub(crate) fn grace_for(&self, ttl: Duration) -> Duration {
        self.grace.unwrap_or(default_grace(ttl)).min(ttl / 2)
    }
}

/// A client of one backend. Its futures run on its runtime, unless [`Client::is_remote`].
pub(crate) struct Client {
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) namespace: Namespace,
    pub(crate) options: ClientOptions,
    pub(crate) cleanup: Cleanup,
    /// The number of connections and grants of the module `blocking`.
    #[cfg(feature = "blocking")]
    pub(crate) blocking_handles: std::sync::atomic::AtomicUsize,
    pub(crate) inline_calls: InlineCalls,
    pub(crate) names: UniqueNames,
    pub(crate) work: Arc<OpenWork>,
    pub(super) batches: Batches,
    pub(super) pool_turns: super::pool::turns::Turns,
    #[cfg(feature = "testing")]
    pub(crate) faults: super::faults::Faults,
    router: Arc<Router>,
    /// The session of all grants that have no other one and no TTL of their own.
    session: Mutex<Option<Arc<SessionState>>>,
    /// All sessions, that one included.
    sessions: WeakList<SessionState>,
    pub(crate) run_sessions: run_sessions::RunSessions,
    /// Why the last attempt to open a session has failed.
    session_failure: parking_lot::Mutex<Option<Failure>>,
    /// `None` until the client is closed and its backend has stopped.
    close_result: watch::Sender<Option<Result<(), Error>>>,
    is_closed: watch::Sender<bool>,
}

impl Client {
    pub(crate) fn now(&self) -> Moment {
        self.runtime.now()
    }

    /// Whether the backend is a server. Then calls work in any executor.
    pub(crate) fn is_remote(&self) -> bool {
        self.router.is_remote()
    }

    /// The failure of a call whose time is over. `why` counts unless a server has said why it cannot serve.
    pub(crate) fn unanswered(&self, why: impl Into<String>) -> Failure {
        self.router.explain(Failure::Unknown(why.into()))
    }

    /// The connection that calls go to first.
    #[cfg(feature = "embedded")]
    pub(crate) fn connection(&self) -> Arc<super::connection::Connection> {
        self.router.current().connection
    }

    /// A failure after [`Client::close`].
    pub(crate) fn check_open(&self) -> Result<(), Failure> {
        if *self.is_closed.borrow() { Err(Failure::closed()) } else { Ok(()) }
    }

    /// When a call for locks ends at the latest, whatever is in flight.
    pub(crate) fn deadline(&self, began: Moment, wait: Option<Duration>) -> Option<Moment> {
        let limit = self.options.retry.with_wait(wait?);
        match wait? {
            // One attempt always has its time. A database has time limits of its own.
            Duration::ZERO => self.is_remote().then(|| began + limit.max(ANSWER_MAX)),
            _ => Some(began + limit),
        }
    }

    /// Runs `work` until the deadline, if there is one. `None`: it was not done by then.
    pub(crate) async fn until<F: Future>(
        &self,
        deadline: Option<Moment>,
        work: F,
    ) -> Option<F::Output> {
        let timer = async {
            match deadline {
                Some(deadline) => self.runtime.sleep_until(deadline).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            done = work => Some(done),
            () = timer => None,
        }
    }
}
