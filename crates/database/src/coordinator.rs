//! The coordinator: all parts of a running database backend.

mod api_keys;
mod checkpoints;
mod commands;
mod leases;
mod maintenance;
mod recovery;
mod restore;
mod sessions;
mod views;

use std::sync::Arc;

use parking_lot::Mutex;

use crate::context::Context;
use crate::feed::Feed;
use crate::locks::Locks;
use crate::options::{Options, Scope, Settings};
use crate::registry::Participant;
use crate::rows::Rows;
use crate::sessions::Sessions;
use crate::timers::{TimerSubject, Timers};
use crate::watcher::Watcher;
use crate::yields::YieldRequests;
use api_keys::KnownKeys;
use recovery::Recovery;

/// Timers that are handled before other tasks can run.
const TIMERS_AT_ONCE_MAX: usize = 64;

/// All parts of a running database backend. Each owns its state and the mutexes around it.
///
/// The parts use each other in one direction only: [`Watcher`] uses all others, [`Locks`] and [`Rows`] use
/// [`Sessions`], and all use [`Context`] and [`Timers`].
///
/// Where several mutexes are held, they are taken in this order:
///
/// 1. In `Locks`: `planned`, `entries`, the state or the machine of one lock, `index`.
/// 2. In `Sessions`: the `keep_alive_mutex` of one session, `entries`, the state of one session, `live`.
/// 3. In `Rows`: the two mutexes of one key, then either `index` or `cache`.
/// 4. `Timers`, `Feed`, `Flows`, `Pause`, `Recovery`.
///
/// A mutex of `Locks` is never held together with one of `Rows`, and is taken before any of `Sessions`.
/// `keep_alive_mutex` and the mutexes of a key are held during a write to the database and are asynchronous. All others
/// are released before the next `await`.
pub(crate) struct Coordinator {
    pub(crate) context: Arc<Context>,
    timers: Arc<Timers>,
    pub(crate) feed: Arc<Feed>,
    pub(crate) sessions: Arc<Sessions>,
    pub(crate) rows: Arc<Rows>,
    pub(crate) locks: Arc<Locks>,
    pub(crate) watcher: Arc<Watcher>,
    recovery: Recovery,
    known_keys: Mutex<KnownKeys>,
}

impl Coordinator {
    pub(crate) fn new(options: Options, settings: Settings) -> Self {
        let Options { store, scope, runtime, observer, .. } = options;
        let context = Arc::new(Context::new(store, runtime, scope, settings));
        let timers = Arc::new(Timers::default());
        let feed = Arc::new(Feed::new(settings.changes_kept, &context.store));
        let sessions = Arc::new(Sessions::new(context.clone(), timers.clone()));
        let yields = Arc::new(YieldRequests::new(context.clone()));
        let rows = Rows::new(
            context.clone(),
            timers.clone(),
            sessions.clone(),
            feed.clone(),
            yields.clone(),
        );
        let rows = Arc::new(rows);
        let locks = Arc::new(Locks::new(context.clone(), timers.clone(), sessions.clone(), yields));
        let watcher = Arc::new(Watcher::new(
            context.clone(),
            sessions.clone(),
            rows.clone(),
            locks.clone(),
            feed.clone(),
            observer,
        ));
        let is_server = scope == Scope::All && !settings.is_short_lived;
        let recovery = Recovery::new(match context.store.last_loss() {
            Some(_) if is_server => Participant::server(context.runtime.random()),
            _ => Participant::program(),
        });
        let known_keys = Mutex::default();
        Coordinator { context, timers, feed, sessions, rows, locks, watcher, recovery, known_keys }
    }

    /// Rejects new commands and ends the background tasks. The queue positions of waiters stay in their records.
    pub(crate) fn stop(&self) {
        self.context.health.stop();
        // No timer ends the deferral of their commands any more.
        for entry in self.locks.known_entries() {
            if !entry.state.lock().pending.is_empty() {
                self.locks.wake_worker(&entry);
            }
        }
        self.feed.close();
    }

    /// Handles locks and sessions when their timers expire. Never returns.
    pub(crate) async fn run_timers(self: Arc<Self>) {
        loop {
            self.timers.wait(&*self.context.runtime).await;
            for subject in self.timers.take_due(self.context.now(), TIMERS_AT_ONCE_MAX) {
                self.handle_due(subject);
            }
            tokio::task::yield_now().await;
        }
    }

    fn handle_due(self: &Arc<Self>, subject: TimerSubject) {
        match subject {
            TimerSubject::Lock(name) => self.locks.update_and_wake(&name, |_| ()),
            TimerSubject::Session(id) => {
                let coordinator = self.clone();
                self.context.spawn(async move { coordinator.check_session_end(id).await });
            }
        }
    }
}
