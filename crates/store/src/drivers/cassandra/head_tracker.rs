//! How a process learns of new writes without reading 257 partitions again and again.
//!
//! Every writer announces its writes in `tenure_news`, afterwards and without a guarantee. This is one small
//! partition, which processes with a watch read often while there are new writes and rarely while there are none.
//! Writes of a process that dies before it announces them are found by the regular read of all heads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::bucket::{Bucket, Heads};
use super::statements::Statements;
use crate::drivers::options::jittered;

/// Interval between reads of the announcements while there are new ones.
const POLL_DELAY_MIN: Duration = Duration::from_millis(20);
/// Interval between reads of the announcements when nothing was written for a while.
const POLL_DELAY_MAX: Duration = Duration::from_millis(500);
/// Interval between reads of all heads.
const FULL_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Writes within this time are announced together.
const ANNOUNCE_DELAY: Duration = Duration::from_millis(2);

/// The known heads, and the task that updates them.
pub(super) struct HeadTracker {
    statements: Arc<Statements>,
    heads: Heads,
    unannounced: Mutex<BTreeMap<Bucket, u64>>,
    is_announcing: AtomicBool,
    is_polling: AtomicBool,
}

impl HeadTracker {
    pub(super) fn new(statements: Arc<Statements>) -> Arc<Self> {
        let unannounced = Mutex::default();
        let (is_announcing, is_polling) = (AtomicBool::new(false), AtomicBool::new(false));
        Arc::new(HeadTracker {
            statements,
            heads: Heads::new(),
            unannounced,
            is_announcing,
            is_polling,
        })
    }

    pub(super) fn head(&self, bucket: Bucket) -> u64 {
        self.heads.of(bucket)
    }

    /// Records a write of another process, which announces it itself.
    pub(super) fn learned(&self, bucket: Bucket, head: u64) {
        self.heads.rise(bucket, head);
    }

    /// Records a write of this process: wakes local watches at once and announces the write in the background.
    pub(super) fn wrote(self: &Arc<Self>, bucket: Bucket, head: u64) {
        self.heads.rise(bucket, head);
        self.unannounced.lock().insert(bucket, head);
        if !self.is_announcing.swap(true, Ordering::AcqRel) {
            tokio::spawn(self.clone().announce());
        }
    }

    /// Runs until everything is announced.
    async fn announce(self: Arc<Self>) {
        loop {
            tokio::time::sleep(ANNOUNCE_DELAY).await;
            let changed = std::mem::take(&mut *self.unannounced.lock());
            if !changed.is_empty() {
                // Writes that could not be announced are found by the next read of all heads.
                let _ = self.statements.announce(&changed).await;
                continue;
            }
            self.is_announcing.store(false, Ordering::Release);
            let is_left = !self.unannounced.lock().is_empty();
            if !is_left || self.is_announcing.swap(true, Ordering::AcqRel) {
                return;
            }
        }
    }

    /// Keeps the heads up to date for as long as the receiver exists.
    pub(super) fn subscribe(self: &Arc<Self>) -> watch::Receiver<Vec<u64>> {
        let heads = self.heads.subscribe();
        if !self.is_polling.swap(true, Ordering::AcqRel) {
            tokio::spawn(self.clone().poll());
        }
        heads
    }

    /// Runs while there are subscribers.
    async fn poll(self: Arc<Self>) {
        let (mut pause, mut last_full_check) = (POLL_DELAY_MIN, Instant::now());
        loop {
            if self.heads.subscribers() == 0 {
                self.is_polling.store(false, Ordering::Release);
                let is_followed = self.heads.subscribers() > 0;
                if !is_followed || self.is_polling.swap(true, Ordering::AcqRel) {
                    return;
                }
            }
            tokio::time::sleep(jittered(pause)).await;
            let announced = if last_full_check.elapsed() > FULL_CHECK_INTERVAL {
                last_full_check = Instant::now();
                self.statements.heads(Bucket::all()).await
            } else {
                self.statements.announced().await
            };
            // A failed read counts as "nothing new": the next one comes later.
            let announced = announced.unwrap_or_default();
            let changed =
                announced.into_iter().filter(|(bucket, head)| self.heads.rise(*bucket, *head));
            pause = if changed.count() > 0 {
                POLL_DELAY_MIN
            } else {
                POLL_DELAY_MAX.min(pause.mul_f64(1.5))
            };
        }
    }
}
