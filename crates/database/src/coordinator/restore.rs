//! After a loss, compares all that this coordinator remembers with the database. Each part writes back what is missing.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use tenure_core::SubmitError;

use crate::coordinator::Coordinator;
use crate::dispatcher::Flow;
use crate::injected_bug::InjectedBug;
use crate::options::Scope;

/// Records that are compared at once. They fill several batches.
const CONCURRENT_MAX: usize = 512;
const RETRY_DELAY: Duration = Duration::from_millis(200);

impl Coordinator {
    /// Tells the registry when it is done.
    pub(super) async fn restore(self: Arc<Self>, loss: u64) {
        let began = self.context.now();
        if !self.context.has(InjectedBug::RestoresNothing) {
            self.restore_records(loss).await;
        }
        if self.context.last_loss() != loss {
            return;
        }
        self.recovery.participant.lock().restored_loss = loss;
        self.context.pause.registry_due.notify_one();
        let after = self.context.metrics.restored();
        // Requests may have restored records before this task began.
        let before = std::mem::replace(&mut *self.recovery.reported.lock(), after);
        tracing::info!(
            event = "restored",
            locks = after.locks - before.locks,
            sessions = after.sessions - before.sessions,
            keys = after.keys - before.keys,
            seconds = self.context.now().since(began).as_secs_f64()
        );
    }

    /// Sessions come before their locks. A busy worker is waited for, because its write may have reached the old primary.
    async fn restore_records(&self, loss: u64) {
        let flows = &Flow::CATCH_UP.into();
        self.repeat(loss, || self.context.restore_meta(flows)).await;
        if self.context.scope == Scope::All {
            self.repeat(loss, || self.keys()).await;
        }
        let sessions = self.sessions.live.lock().ids();
        stream::iter(sessions)
            .for_each_concurrent(CONCURRENT_MAX, |id| {
                self.repeat(loss, move || self.sessions.restore(flows, id))
            })
            .await;
        let names = Vec::from_iter(self.locks.known_entries().iter().map(|it| it.name.clone()));
        stream::iter(&names)
            .for_each_concurrent(CONCURRENT_MAX, |name| {
                self.repeat(loss, move || self.locks.tick(Flow::CATCH_UP, name))
            })
            .await;
    }

    /// Repeats a step until it succeeds, or nobody waits for it any more.
    async fn repeat<T, F>(&self, loss: u64, step: impl Fn() -> F)
    where
        F: Future<Output = Result<T, SubmitError>>,
    {
        while self.context.last_loss() == loss && step().await.is_err() && self.context.is_paused()
        {
            self.context.sleep(self.context.jitter(RETRY_DELAY)).await;
        }
    }
}
