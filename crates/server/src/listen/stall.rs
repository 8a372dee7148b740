//! Keeps a server from executing, after a stall, the requests that clients have abandoned during it.
//!
//! While the process does not run, the kernel goes on accepting connections and requests. A client that gets no response
//! cancels its request or disconnects, and turns to another server. The server would read and execute the request before
//! it reads what follows. So after a stall, each request waits a moment while its connection is read further. A
//! cancellation then drops it in the usual way, and the socket shows whether the client has disconnected.
//!
//! Without a stall, this costs a request one reading of the clock.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::body::{Frame, SizeHint};
use tokio::time::{Instant, sleep};

use super::shared_socket::SocketObserver;

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);
/// This much time between two heartbeats is a stall.
pub(super) const STALL_MIN: Duration = Duration::from_millis(300);
/// For how long after a stall a request may be one that arrived during it.
const RECOVERY_TIME: Duration = Duration::from_secs(1);
/// How long such a request waits.
const REQUEST_DELAY: Duration = Duration::from_millis(20);

/// Detects that the process has not run. Times are milliseconds since `began`.
pub(crate) struct StallDetector {
    began: Instant,
    stalled_from: AtomicU64,
    recovered_at: AtomicU64,
}

impl StallDetector {
    pub(crate) fn new(began: Instant) -> Self {
        let stalled_from = AtomicU64::new(STALL_MIN.as_millis() as u64);
        StallDetector { began, stalled_from, recovered_at: AtomicU64::new(0) }
    }

    /// Must run for as long as the server.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            self.record_heartbeat(Instant::now());
            sleep(HEARTBEAT_INTERVAL).await;
        }
    }

    fn record_heartbeat(&self, now: Instant) {
        if self.is_heartbeat_late(now) {
            self.recovered_at.store(self.millis(now + RECOVERY_TIME), SeqCst);
        }
        self.stalled_from.store(self.millis(now + STALL_MIN), SeqCst);
    }

    /// After a stall, a request can run before the next heartbeat does.
    fn is_recovering(&self, now: Instant) -> bool {
        self.is_heartbeat_late(now) || self.millis(now) < self.recovered_at.load(SeqCst)
    }

    fn is_heartbeat_late(&self, now: Instant) -> bool {
        self.millis(now) >= self.stalled_from.load(SeqCst)
    }

    fn millis(&self, at: Instant) -> u64 {
        at.duration_since(self.began).as_millis() as u64
    }
}

/// Finds out whether the client of one connection has left during a stall.
#[derive(Clone)]
pub(super) struct Presence {
    pub(super) stalls: Arc<StallDetector>,
    pub(super) socket: SocketObserver,
    /// When the connection was accepted, if it had to wait for a slow start. For its client, that was a stall.
    pub(super) accepted_late_at: Option<Instant>,
}

impl Presence {
    /// `None` if a request can be executed at once. Otherwise the future fails if the client has left.
    pub(super) fn check(&self, now: Instant) -> Option<BoxFuture<'static, io::Result<()>>> {
        let is_late = self.accepted_late_at.is_some_and(|at| now < at + RECOVERY_TIME);
        let socket = (is_late || self.stalls.is_recovering(now)).then(|| self.socket.clone())?;
        Some(Box::pin(async move {
            sleep(REQUEST_DELAY).await;
            if socket.has_ended() { Err(io::ErrorKind::ConnectionReset.into()) } else { Ok(()) }
        }))
    }

    /// Repeats the check at the end of a body, which can arrive long after its head.
    pub(super) fn check_after(&self, body: Body) -> Body {
        Body::new(CheckedBody { body, presence: Some(self.clone()), check: None })
    }
}

struct CheckedBody {
    body: Body,
    /// Taken at the end of the body.
    presence: Option<Presence>,
    check: Option<BoxFuture<'static, io::Result<()>>>,
}

impl HttpBody for CheckedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.presence.is_some() {
            if let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(context)) {
                return Poll::Ready(Some(frame));
            }
            self.check = self.presence.take().and_then(|presence| presence.check(Instant::now()));
        }
        let Some(check) = &mut self.check else { return Poll::Ready(None) };
        let checked = ready!(check.poll_unpin(context));
        self.check = None;
        Poll::Ready(checked.err().map(|error| Err(axum::Error::new(error))))
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_checked_from_a_late_heartbeat_until_the_recovery_is_over() {
        let began = Instant::now();
        let stalls = StallDetector::new(began);
        assert!(!stalls.is_recovering(began + HEARTBEAT_INTERVAL));
        let woken = began + STALL_MIN;
        assert!(stalls.is_recovering(woken));
        for now in (0..20).map(|beats| woken + beats * HEARTBEAT_INTERVAL) {
            stalls.record_heartbeat(now);
            assert_eq!(stalls.is_recovering(now), now < woken + RECOVERY_TIME);
        }
    }
}
