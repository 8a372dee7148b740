//! Clients that keep a semaphore busy at the first node, and one that uses it at the last. Each has a permit for itself.

use std::time::Duration;

use tokio::time::sleep;

use super::Client;
use crate::history::{Answer, BUSY_LOCK, Operation, Route, Span};

pub(super) const EAGER_CLIENTS: u32 = 2;
const TTL: Span = Span::seconds(4);
const RENEWALS: usize = 3;

impl Client {
    pub(super) async fn keep_lock_busy(mut self) {
        self.only_node = self.http.nodes().first().copied();
        while !self.is_over() {
            if let Some(token) = self.acquire_busy_lock().await {
                self.retry(Operation::Release { lock: BUSY_LOCK.to_owned(), token }).await;
            }
        }
    }

    pub(super) async fn hold_busy_lock(mut self) {
        self.only_node = self.http.nodes().last().copied();
        while !self.is_over() {
            let Some(token) = self.acquire_busy_lock().await else { continue };
            for _ in 0..RENEWALS {
                sleep(Duration::from(TTL) / 4).await;
                self.call_any_node(Operation::Renew { lock: BUSY_LOCK.to_owned(), token }).await;
            }
            self.retry(Operation::Release { lock: BUSY_LOCK.to_owned(), token }).await;
        }
    }

    async fn acquire_busy_lock(&mut self) -> Option<u64> {
        let acquire = Operation::Acquire {
            lock: BUSY_LOCK.to_owned(),
            request: self.new_request(),
            session: None,
            wait: Span::seconds(8),
            ttl: TTL,
            permits: EAGER_CLIENTS + 1,
            weight: 1,
            route: Route::Lock,
        };
        match self.retry(acquire).await {
            Answer::Granted { token, .. } => Some(token),
            _ => None,
        }
    }
}
