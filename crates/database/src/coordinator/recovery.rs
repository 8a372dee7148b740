//! Keeps this coordinator in the [registry](crate::registry), and follows the [pause](crate::pause).

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::{SubmitError, Unready};
use tenure_store::{Expected, Found, Written};
use tokio::sync::Notify;

use crate::context::{read_error, unreadable_record};
use crate::coordinator::Coordinator;
use crate::dispatcher::Flow;
use crate::error::CallError;
use crate::injected_bug::InjectedBug;
use crate::metrics::RestoredCounts;
use crate::pause::Stage;
use crate::record::{decode, encode};
use crate::registry::{Observation, Participant, Registry, registry_key};

/// How often the registry is read during a pause, or after a failure.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The same while this coordinator waits until a server has seen it.
const INTRODUCTION_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Attempts of one update when others change the record.
const TRIES_MAX: usize = 20;
/// How long a server tries to leave the registry before it stops.
const STOP_DELAY_MAX: Duration = Duration::from_secs(1);

pub(crate) struct Recovery {
    pub(super) participant: Mutex<Participant>,
    /// Why the last update of the registry has failed.
    failure: Mutex<Option<SubmitError>>,
    updated: Notify,
    /// The counts at the last event `restored`.
    pub(super) reported: Mutex<RestoredCounts>,
}

impl Recovery {
    pub(super) fn new(participant: Participant) -> Self {
        Recovery {
            participant: Mutex::new(participant),
            failure: Mutex::default(),
            updated: Notify::new(),
            reported: Mutex::default(),
        }
    }
}

impl Coordinator {
    /// Learns whether there is a pause, and starts the task that keeps the registry. Nothing may be cached yet.
    pub(crate) async fn start_recovery(self: &Arc<Self>) {
        let Some(loss) = self.context.store.last_loss() else { return };
        let is_server = {
            let mut participant = self.recovery.participant.lock();
            participant.restored_loss = loss;
            participant.is_server()
        };
        // After a failure, this coordinator takes the database for paused until the task knows better.
        let has_failed = loss > 0 && self.update_registry().await.is_err();
        if is_server || has_failed {
            self.context.pause.registry_due.notify_one();
        }
        self.context.spawn_until_stopped(self.clone().keep_registry(loss));
    }

    /// Called before a request that may get a grant.
    pub(super) async fn await_listing(&self) -> Result<(), SubmitError> {
        while self.context.store.last_loss().is_some() {
            let updated = self.recovery.updated.notified();
            {
                let mut participant = self.recovery.participant.lock();
                if participant.is_listed(self.context.wall()) {
                    break;
                }
                if !participant.is_introducing() {
                    participant.wants_listing |= !participant.is_server();
                    self.context.pause.registry_due.notify_one();
                }
            }
            tokio::select! {
                biased;
                () = updated => self.recovery.failure.lock().map_or(Ok(()), Err)?,
                () = self.context.health.stopped() => return Err(SubmitError::Unavailable(Unready::Stopping)),
            }
        }
        Ok(())
    }

    /// Returns when there is no pause, or the registry cannot be updated.
    pub(crate) async fn await_end_of_pause(&self) {
        while self.context.is_paused() && !self.context.health.is_stopping() {
            self.context.sleep(POLL_INTERVAL).await;
            if self.recovery.failure.lock().is_some() {
                return;
            }
        }
    }

    /// So that no later pause waits for this server.
    pub(crate) async fn leave_registry(&self) {
        let is_listed = {
            let mut participant = self.recovery.participant.lock();
            std::mem::take(&mut participant.wants_listing) && participant.is_server()
        };
        if is_listed
            && self.context.store.last_loss().is_some()
            && self.context.health.status().ready
        {
            let deadline = self.context.now() + STOP_DELAY_MAX;
            // After a failure, the other servers drop it.
            let _ = self.context.runtime.until(deadline, self.update_registry()).await;
        }
    }

    /// Never returns. `restoring` is the last loss after which a restore has begun.
    async fn keep_registry(self: Arc<Self>, mut restoring: u64) {
        let context = &self.context;
        let mut has_failed = false;
        loop {
            let due_at = {
                let participant = self.recovery.participant.lock();
                match () {
                    () if has_failed || context.stage() != Stage::Over => {
                        Some(context.now() + POLL_INTERVAL)
                    }
                    () if participant.is_introducing() => {
                        Some(context.now() + INTRODUCTION_POLL_INTERVAL)
                    }
                    () => participant.next_beat(),
                }
            };
            let due = context.pause.registry_due.notified();
            match due_at {
                // Its own failed calls must not wake it.
                Some(at) if has_failed => context.runtime.sleep_until(at).await,
                Some(at) => drop(context.runtime.until(at, due).await),
                None => due.await,
            }
            let updated = self.update_registry().await;
            has_failed = updated.is_err();
            *self.recovery.failure.lock() = updated.err().map(read_error);
            self.recovery.updated.notify_waiters();
            let loss = context.last_loss();
            if std::mem::replace(&mut restoring, loss) != loss {
                context.spawn_until_stopped(self.clone().restore(loss));
            }
        }
    }

    /// Reads the record, and writes it until the rules want no further change.
    async fn update_registry(&self) -> Result<(), CallError> {
        let (context, key) = (&self.context, &registry_key());
        let flows = &Flow::HEALTH.into();
        for _ in 0..TRIES_MAX {
            let (registry, expected, order) = match context.get(flows, key).await? {
                Found::Row(row) => {
                    let registry =
                        decode(&row.value).map_err(|it| unreadable_record(it.at(key)))?;
                    (registry, Expected::Revision(row.revision), row.revision.order())
                }
                Found::Absent { floor } => (Registry::default(), Expected::Absent, floor),
            };
            // After the read, so that a difference means that the record is the older one.
            if registry.loss != context.last_loss() {
                context
                    .dispatcher
                    .query(flows, (), |store, ()| async move { store.find_last_loss().await })
                    .await?;
            }
            let Some(next) = self.observe_registry(&registry, order) else { return Ok(()) };
            let written = context.write_once(flows, key, Some(encode(&next)), expected).await?;
            if let Written::At(revision) = written
                && self.observe_registry(&next, revision.order()).is_none()
            {
                return Ok(());
            }
        }
        Err(CallError::Overloaded)
    }

    /// Returns what should replace the record.
    fn observe_registry(&self, registry: &Registry, order: u64) -> Option<Registry> {
        let context = &self.context;
        let order = order.max(context.store.failover_floor(&registry_key()));
        let (loss, now, date) = (context.last_loss(), context.now(), context.wall());
        let seen = Observation { registry, order, loss, now, date };
        let mut next = {
            let mut participant = self.recovery.participant.lock();
            participant.observe(&seen);
            participant.next(&seen)
        };
        if context.has(InjectedBug::EndsThePauseAlone) && self.has_restored() {
            next.stage = Stage::Over;
        }
        if registry.loss == loss && loss > 0 {
            self.enter_stage(registry);
        }
        (next != *registry).then_some(next)
    }

    pub(super) fn has_restored(&self) -> bool {
        self.recovery.participant.lock().restored_loss == self.context.last_loss()
    }

    fn enter_stage(&self, registry: &Registry) {
        let before = self.context.set_stage(registry.loss, registry.stage);
        if before == Some(registry.stage) {
            return;
        }
        let (servers, programs) = registry.awaited();
        match registry.stage {
            Stage::Restoring => tracing::warn!(
                event = "pause_began",
                notice = "the database may have lost writes, as after a failover, a crash, or the start of an empty Redis that \
                          does not sync: new grants pause for up to 40 s, so that no lock gets two holders"
            ),
            Stage::Comparing => tracing::warn!(
                event = "pause_continues",
                servers,
                programs,
                "there may be holders that no running server knows: new grants pause for 20 s more, until those have stopped"
            ),
            Stage::Over => {
                if before.is_some() {
                    tracing::info!(event = "pause_ended");
                }
                self.locks.resume_queues();
            }
        }
    }
}
