//! Whether the backend accepts commands.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use tenure_core::Unready;
use tenure_store::{Capabilities, StoreError};
use tokio::sync::{Notify, watch};

/// Consecutive failed requests after which the database counts as unavailable.
const FAILURES_MAX: u32 = 3;

/// The state of a backend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatabaseStatus {
    /// Whether commands are accepted.
    pub ready: bool,
    /// If not: why.
    pub reason: Option<Unready>,
    /// The driver's name, as in the database's URL.
    pub driver: &'static str,
    /// Whether, with its current settings, the database may let two clients hold a lock after a failure.
    pub efficiency_only: bool,
    /// Settings of the database that weaken a guarantee, one sentence each.
    pub warnings: Vec<String>,
}

/// The health of the database as this coordinator sees it. Subscribers receive each change.
pub(crate) struct Health {
    status: watch::Sender<DatabaseStatus>,
    failures: AtomicU32,
    stopping: AtomicBool,
    stop_signal: Notify,
}

impl Health {
    pub(crate) fn new(capabilities: Capabilities) -> Self {
        let efficiency_only = capabilities.is_efficiency_only();
        let Capabilities { driver, warnings, .. } = capabilities;
        let reason = Some(Unready::Starting);
        let status = DatabaseStatus { ready: false, reason, driver, efficiency_only, warnings };
        Health {
            status: watch::Sender::new(status),
            failures: AtomicU32::new(0),
            stopping: AtomicBool::new(false),
            stop_signal: Notify::new(),
        }
    }

    /// Records whether the database answered a request.
    pub(crate) fn note_response<T>(&self, result: &Result<T, StoreError>) {
        match result {
            Ok(_) | Err(StoreError::Refused(_)) => {
                self.failures.store(0, Ordering::Relaxed);
                self.set_reason(None);
            }
            Err(StoreError::Unavailable(_) | StoreError::Unknown(_)) => {
                if self.failures.fetch_add(1, Ordering::Relaxed) + 1 >= FAILURES_MAX {
                    self.set_reason(Some(Unready::StoreDown));
                }
            }
        }
    }

    /// The database has not responded for longer than any request waits.
    pub(crate) fn report_timeout(&self) {
        self.failures.store(FAILURES_MAX, Ordering::Relaxed);
        self.set_reason(Some(Unready::StoreDown));
    }

    pub(crate) fn stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
        self.set_reason(Some(Unready::Stopping));
        self.stop_signal.notify_waiters();
    }

    /// Resolves once the coordinator stops.
    pub(crate) async fn stopped(&self) {
        // Created before the check, so that it receives a signal that is sent in between.
        let signal = self.stop_signal.notified();
        if !self.is_stopping() {
            signal.await;
        }
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    fn set_reason(&self, reason: Option<Unready>) {
        let reason = if self.is_stopping() { Some(Unready::Stopping) } else { reason };
        self.status.send_if_modified(|status| {
            let differs = status.reason != reason;
            (status.ready, status.reason) = (reason.is_none(), reason);
            differs
        });
    }

    pub(crate) fn status(&self) -> DatabaseStatus {
        self.status.borrow().clone()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<DatabaseStatus> {
        self.status.subscribe()
    }
}
