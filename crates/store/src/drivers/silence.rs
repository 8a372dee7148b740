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

/// The part of [`PING_WAIT`] that follows the new connection. At the end of a stall, both respond at nearly the same time.
const LEAD_MIN: Duration = Duration::from_millis(300);

/// Returns the result of `connect` if the connection of `ping` is silent.
pub(super) async fn detect<T, E>(
    ping: impl Future,
    connect: impl Future<Output = Result<T, E>>,
) -> Option<T> {
    let connect = async {
        sleep(PING_WAIT - LEAD_MIN).await;
        let connected = connect.await.ok();
        sleep(LEAD_MIN).await;
        connected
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
    /// After a slow ping or a replacement, there is no check for as long as a call may take. So a slow database gets few new
    /// connections, and if the ping has only waited behind a large value, the repetition of that call has its whole time.
    pub(super) async fn check<T, E>(
        &self,
        ping: impl Future,
        connect: impl Future<Output = Result<T, E>>,
        replace: impl AsyncFnOnce(T),
    ) {
        if Instant::now() < *self.next_check.lock() {
            return;
        }
        let pause_checks = || *self.next_check.lock() = Instant::now() + self.timeout;
        let ping = async {
            let began = Instant::now();
            ping.await;
            if began.elapsed() >= PING_WAIT {
                pause_checks();
            }
        };
        if let Some(connected) = detect(ping, connect).await {
            pause_checks();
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

    use futures::FutureExt;
    use tokio::time::sleep_until;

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
        let end_of_stall = Instant::now() + Duration::from_secs(4);
        let connect = sleep_until(end_of_stall).map(Ok::<_, ()>);
        let ping = sleep_until(end_of_stall + Duration::from_millis(50));
        assert!(detect(ping, connect).await.is_none());
        assert!(detect(pending::<()>(), async { Err::<(), _>("refused") }).await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn slow_database_gets_one_new_connection_for_many_checks() {
        let detector = SilenceDetector::new(TIMEOUT);
        let mut connections = 0;
        for _ in 0..5 {
            let connect = async {
                connections += 1;
                after(6).await
            };
            detector.check(after(3), connect, async |()| panic!("it is not silent")).await;
        }
        assert_eq!(connections, 1);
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
