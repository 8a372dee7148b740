//! Tells a silent connection from a slow one.
//!
//! A firewall can forget a connection without closing it. No time limit tells that from a slow database or network, but
//! those slow a new connection down, too. So a connection counts as silent only if a new one, which needs more round
//! trips, is ready before the old one has answered a ping.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::limits::PING_WAIT;

/// Returns the result of `connect` if the connection of `ping` is silent.
pub(super) async fn detect<T, E>(
    ping: impl Future,
    connect: impl Future<Output = Result<T, E>>,
) -> Option<T> {
    let connect = async {
        sleep(PING_WAIT).await;
        connect.await.ok()
    };
    let connected = tokio::select! {
        biased;
        _ = ping => None,
        connected = connect => connected,
    };
    connected.inspect(|_| {
        tracing::warn!(
            event = "store_silent",
            "a connection to the database does not respond, but a new one does: replacing it"
        );
    })
}

/// Ends the calls and watches that share a connection when that falls silent.
pub(super) struct SilenceDetector {
    timeout: Duration,
    next_check: Mutex<Instant>,
    silences: watch::Sender<()>,
}

/// The error text of a call whose connection was silent.
pub(super) const SILENT: &str = "the connection has stopped responding, and was replaced";

impl SilenceDetector {
    /// `timeout` is the time limit of a request.
    pub(super) fn new(timeout: Duration) -> Self {
        let next_check = Mutex::new(Instant::now());
        SilenceDetector { timeout, next_check, silences: watch::Sender::new(()) }
    }

    /// Calls `replace` with the result of `connect` if the connection is silent, and then ends all that waits on it.
    ///
    /// On a slow network, a ping can wait behind a large value. So after a replacement, calls get their whole time limit.
    pub(super) async fn check<T, E>(
        &self,
        ping: impl Future,
        connect: impl Future<Output = Result<T, E>>,
        replace: impl AsyncFnOnce(T),
    ) {
        if Instant::now() < *self.next_check.lock() {
            return;
        }
        if let Some(connected) = detect(ping, connect).await {
            *self.next_check.lock() = Instant::now() + self.timeout;
            replace(connected).await;
            self.silences.send_replace(());
        }
    }

    /// Changes when the connection that is in use now was found silent.
    pub(super) fn subscribe(&self) -> watch::Receiver<()> {
        self.silences.subscribe()
    }

    /// Waits for a response. `None`: the connection was found silent meanwhile.
    pub(super) async fn unless_silent<T>(&self, response: impl Future<Output = T>) -> Option<T> {
        let mut silences = self.subscribe();
        tokio::select! {
            biased;
            response = response => Some(response),
            _ = silences.changed() => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);

    async fn after(seconds: u64) -> Result<(), ()> {
        // Paused clock.
        sleep(Duration::from_secs(seconds)).await;
        Ok(())
    }

    #[tokio::test(start_paused = true)]
    async fn connection_is_silent_only_if_a_new_one_is_faster() {
        assert!(detect(pending::<()>(), after(0)).await.is_some());
        assert!(detect(after(3), after(3)).await.is_none());
        assert!(detect(pending::<()>(), async { Err::<(), _>("refused") }).await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn call_that_is_repeated_after_a_replacement_gets_its_whole_time() {
        let detector = SilenceDetector::new(TIMEOUT);
        let upload = async || {
            let check = detector.check(after(5), after(0), async |()| ());
            tokio::join!(detector.unless_silent(after(5)), check).0
        };
        assert_eq!(upload().await, None);
        assert_eq!(upload().await, Some(Ok(())));
        sleep(TIMEOUT).await;
        assert_eq!(upload().await, None);
    }
}
