//! Clients that hold locks in sessions. They keep the sessions alive, and sometimes disappear.

use std::time::{Duration, Instant};

use super::Client;
use crate::history::{Answer, Operation, Route, Span};

/// Keep-alives within the TTL of a session.
pub(super) const KEEP_ALIVES_PER_TTL: u32 = 3;

impl Client {
    pub(super) async fn live_in_sessions(mut self, route: Route) {
        while !self.is_over() {
            let ttl = self.any_span(2_000, 5_000);
            match self.call_any_node(Operation::OpenSession { ttl }).await {
                Answer::Opened { session, cursor, .. } if route == Route::Session => {
                    self.live_with_wait(session, cursor, ttl).await;
                }
                Answer::Opened { session, .. } => self.live_with_held_requests(session, ttl).await,
                _ => self.pause().await,
            }
        }
    }

    async fn live_with_held_requests(&mut self, session: String, ttl: Span) {
        let mut kept_alive_at = Instant::now();
        for _ in 0..self.rng.u32(3..30) {
            if kept_alive_at.elapsed() > Duration::from(ttl) / KEEP_ALIVES_PER_TTL {
                kept_alive_at = Instant::now();
                let kept =
                    self.call_any_node(Operation::KeepAlive { session: session.clone() }).await;
                if let Answer::Lost { .. } = kept {
                    return;
                }
            }
            let lock = self.any_lock();
            let (session, wait) = (Some(session.clone()), Span::millis(self.rng.u64(..900)));
            let operation = self.new_acquire(lock, session, wait, ttl);
            let held = self.acquire(operation).await;
            self.rest(5, 100).await;
            match held {
                Some(held) if self.rng.u8(..100) < 95 => self.release(&held).await,
                // The lock is released when the session ends.
                _ => {}
            }
        }
        self.end_or_abandon(session).await;
    }

    pub(super) async fn end_or_abandon(&mut self, session: String) {
        if self.is_over() || self.rng.bool() {
            self.retry(Operation::EndSession { session }).await;
        }
    }
}
