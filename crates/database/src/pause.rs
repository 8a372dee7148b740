//! The pause after the database may have lost writes, as this coordinator knows it. `docs/design/lost-writes.md` has the scheme.
//!
//! The driver reports a loss before any call returns data from after it. From that moment the coordinator is
//! [restoring](Stage::Restoring), until the `registry` says otherwise.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tenure_core::{SubmitError, Unready};
use tenure_runtime::Moment;
use tenure_store::Key;
use tokio::sync::Notify;

use crate::context::Context;
use crate::injected_bug::InjectedBug;

pub(crate) const RECOVERING: SubmitError = SubmitError::Unavailable(Unready::Recovering);

/// The order of the variants is part of the format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stage {
    /// There is no pause.
    #[default]
    Over,
    /// Nothing is granted, nothing expires, and what the database lacks may still be restored.
    Restoring,
    /// A server has not restored in time. Holders learn what the database lacks, and have time to stop.
    Comparing,
}

#[derive(Debug, Default)]
pub(crate) struct Pause {
    known: Mutex<KnownStage>,
    /// Lets the task that keeps the registry read it.
    pub(crate) registry_due: Notify,
}

#[derive(Clone, Copy, Debug, Default)]
struct KnownStage {
    loss: u64,
    stage: Stage,
    /// When this coordinator learned that restoring was over.
    restored_at: Moment,
}

impl Context {
    /// See [`Store::last_loss`](tenure_store::Store::last_loss).
    pub(crate) fn last_loss(&self) -> u64 {
        self.store.last_loss().unwrap_or(0)
    }

    /// For a write, call this after taking its floor: then a later loss lets the write conflict.
    pub(crate) fn stage(&self) -> Stage {
        self.known_stage().stage
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.stage() != Stage::Over && !self.has(InjectedBug::GrantsDuringThePause)
    }

    /// Whether a read that began at `began` has found all that will ever be restored. If not, "absent" means "try again".
    pub(crate) fn is_restored_since(&self, began: Moment) -> bool {
        let KnownStage { stage, restored_at, .. } = self.known_stage();
        (stage != Stage::Restoring && restored_at <= began) || self.has(InjectedBug::TrustsAbsence)
    }

    /// Whether the database may have lost the write with this revision.
    pub(crate) fn may_have_lost(&self, order: u64, key: impl FnOnce() -> Key) -> bool {
        self.last_loss() > 0 && self.store.has_failed_over_since(&key(), order)
    }

    /// The floor of a write that depends on time having passed without a renewal. `None`: that is not known now.
    pub(crate) fn floor_unless_paused(&self, key: &Key) -> Option<u64> {
        let floor = self.store.failover_floor(key);
        (!self.is_paused()).then_some(floor)
    }

    /// Called after each response.
    pub(crate) fn check_for_loss(&self) {
        let loss = self.last_loss();
        if loss > 0 && loss != self.pause.known.lock().loss {
            self.pause.registry_due.notify_one();
        }
    }

    /// The registry has this stage for this loss. Returns the stage that was known for it before.
    pub(crate) fn set_stage(&self, loss: u64, stage: Stage) -> Option<Stage> {
        let known = &mut *self.pause.known.lock();
        let before = (known.loss == loss).then_some(known.stage);
        if before.is_none_or(|before| before == Stage::Restoring) {
            known.restored_at = self.now();
        }
        (known.loss, known.stage) = (loss, stage);
        before
    }

    fn known_stage(&self) -> KnownStage {
        let loss = self.last_loss();
        if loss == 0 {
            return KnownStage::default();
        }
        let known = *self.pause.known.lock();
        if known.loss == loss { known } else { KnownStage { stage: Stage::Restoring, ..known } }
    }
}
