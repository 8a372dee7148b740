//! Keeps the session of this node alive, and the stored roster as its state wants it. The intervals here affect only speed.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;

use crate::Enrollments;
use crate::storage::{NodeSession, RosterRow, StorageError};

const INTERVAL: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_millis(100);

impl Enrollments {
    /// Returns when the node has [left](Self::leave). `draining` resolves when the server begins to stop.
    pub fn run<'a>(&'a self, draining: BoxFuture<'a, ()>) -> BoxFuture<'a, ()> {
        Box::pin(async {
            let mut session = NodeSession::new(&**self.service.backend());
            tokio::select! {
                biased;
                () = self.follow_readiness(draining) => {}
                () = self.keep_alive(&mut session) => {}
                () = self.check_predecessor() => {}
                () = self.sync_until_left() => {}
            }
            session.end().await;
        })
    }

    async fn follow_readiness(&self, draining: BoxFuture<'_, ()>) {
        let mut draining = draining.fuse();
        loop {
            // Without Sentinels, nothing sends the clients of a draining node to another.
            let resigns = self.is_sentinel && self.service.refuse_while_draining().is_err();
            let is_ready = !resigns && self.service.outage().is_none();
            self.update(|state, now| state.set_ready(is_ready, now));
            self.runtime.until(self.runtime.now() + INTERVAL, &mut draining).await;
        }
    }

    async fn keep_alive(&self, session: &mut NodeSession<'_>) {
        let mut is_failing = false;
        loop {
            let sent_at = self.runtime.now();
            let kept = session.keep_alive(&*self.runtime).await;
            if let Some(handle) = self.pause_on_error(kept, &mut is_failing).await {
                self.update(|state, now| state.record_keep_alive(handle.id, sent_at, now));
                self.runtime.sleep_until(sent_at + INTERVAL).await;
            }
        }
    }

    async fn check_predecessor(&self) {
        loop {
            self.runtime.sleep(INTERVAL).await;
            let session = self.state.lock().roster.predecessor(self.id).map(|node| node.session);
            if let Some(id) = session
                && self.service.backend().is_over(id).await == Ok(true)
            {
                self.update(|state, _| state.ended_session = session);
            }
        }
    }

    async fn sync_until_left(&self) {
        let (mut row, mut is_failing) = (RosterRow::new(&**self.service.backend()), false);
        loop {
            let is_leaving = self.state.lock().is_leaving;
            match self.pause_on_error(self.sync(&mut row).await, &mut is_failing).await {
                Some(true) if is_leaving => return,
                Some(true) => {}
                _ => continue,
            }
            self.runtime.until(self.runtime.now() + INTERVAL, self.sync_wanted.notified()).await;
        }
    }

    /// Reads the roster, and writes this node's changes. False: it must be read again at once.
    async fn sync(&self, row: &mut RosterRow<'_>) -> Result<bool, StorageError> {
        let mut latest = row.read().await?;
        loop {
            if let Some(roster) = latest {
                self.update_in_sync(|state, now| state.record_roster(roster, now));
            }
            let Some(changed) = self.state.lock().changed_roster() else { return Ok(true) };
            if !row.write(&changed).await? {
                return Ok(false);
            }
            self.written.notify_one();
            latest = Some(changed);
        }
    }

    /// Logs the first error of a series.
    async fn pause_on_error<T>(
        &self,
        result: Result<T, StorageError>,
        is_failing: &mut bool,
    ) -> Option<T> {
        let was_failing = std::mem::replace(is_failing, result.is_err());
        if let Err(error) = &result {
            if !was_failing {
                tracing::warn!(
                    event = "redis_term_unconfirmed",
                    %error,
                    "the Redis port cannot use the storage, trying again: see `tenure health`"
                );
            }
            self.runtime.sleep(RETRY_DELAY).await;
        }
        result.ok()
    }
}
