//! Keeps the states of a lock that the database may have lost, and writes them back before any decision.

use std::sync::Arc;
use std::time::Duration;

use tenure_core::LockName;

use crate::dispatcher::Flows;
use crate::injected_bug::InjectedBug;
use crate::locks::Locks;
use crate::locks::cache::entry::{EntryState, LockEntry};
use crate::locks::cache::remembered::{Remembered, Restored};
use crate::locks::cache::snapshot::RecordSnapshot;
use crate::locks::stored::page::TicketPage;
use crate::locks::stored::record::lock_key;
use crate::locks::worker::decide::BatchResult;
use crate::locks::worker::{BatchOutcome, CommandBatch};
use crate::metrics::RestoredKind;
use crate::options::Scope;

/// A program without a server does not see the changes of others. After this time, the record may have been deleted.
const OWN_MEMORY_TRUSTED_FOR: Duration = Duration::from_secs(3600);

impl Locks {
    /// Called before the entry observes a state. Of that and the known one, remembers the one that it will drop.
    pub(crate) fn remember_if_lost(
        &self,
        name: &LockName,
        state: &mut EntryState,
        new: &RecordSnapshot,
    ) {
        if self.context.last_loss() == 0 {
            return state.remembered.clear();
        }
        let of_record = |snapshot: &RecordSnapshot| Remembered::Record(Box::new(snapshot.clone()));
        let (kept, dropped) = match (&state.snapshot, state.last_snapshot()) {
            (Some(known), _) if known.order() >= new.order() => {
                (known.clone(), Some(of_record(new)))
            }
            (_, Some(last)) => (new.clone(), Some(of_record(last))),
            (_, None) => (new.clone(), self.index.lock().idle.get(name).map(|it| it.remembered())),
        };
        state.remembered.extend(dropped);
        state.remembered.retain(|memory| self.is_lost(name, memory, &kept));
    }

    /// Whether the database has lost a later state than the one with this revision, and this coordinator knows it.
    pub(crate) fn remembers_lost_state_after(&self, name: &LockName, order: u64) -> bool {
        let mut known = Vec::from_iter(self.index.lock().idle.get(name).map(|it| it.order));
        if let Some(entry) = self.known_entry(name) {
            let state = entry.state.lock();
            known.extend(state.last_snapshot().map(RecordSnapshot::order));
            known.extend(state.remembered.iter().map(Remembered::order));
        }
        known.into_iter().any(|it| it > order && self.context.may_have_lost(it, || lock_key(name)))
    }

    fn is_lost(&self, name: &LockName, memory: &Remembered, stored: &RecordSnapshot) -> bool {
        let is_outdated = || {
            matches!(memory, Remembered::Record(it) if self.context.scope == Scope::Own
                && self.context.now().since(it.seen_at) >= OWN_MEMORY_TRUSTED_FOR)
        };
        // Ends matter in an absent record only while a server that has missed them may restore their grants.
        let is_needless =
            || stored.record.is_none() && memory.is_idle() && !self.context.is_paused();
        self.context.may_have_lost(memory.order(), || lock_key(name))
            && memory.is_missing_in(stored)
            && !(is_outdated() || is_needless() || self.context.has(InjectedBug::RestoresNothing))
    }

    /// Writes one remembered state back. `None`: the record lacks nothing.
    pub(super) async fn restore(
        self: &Arc<Self>,
        flows: &Flows,
        entry: &Arc<LockEntry>,
        batch: &mut CommandBatch,
        stored: &RecordSnapshot,
    ) -> Option<BatchOutcome> {
        let memory = {
            let mut state = entry.state.lock();
            state.remembered.retain(|memory| self.is_lost(&entry.name, memory, stored));
            state.remembered.first().cloned()
        };
        // In a Redis Cluster, a page can be lost without its record.
        let may_be_lost = |page: &Arc<TicketPage>| {
            self.context.may_have_lost(page.revision.order(), || page.record.id.key())
        };
        let at = self.context.now();
        let Restored { before, mut content, now } = match &memory {
            Some(memory) => memory.restore(&entry.name, stored, at),
            None if stored.content.pages.iter().any(may_be_lost) => Restored {
                before: stored.clone(),
                content: stored.content.clone(),
                now: stored.time(at),
            },
            None => return None,
        };
        content.pages.retain(|page| !may_be_lost(page));
        let write = BatchResult::without_commands(content, now);
        Some(match Box::pin(self.commit(flows, entry, batch, &before, write, at)).await {
            BatchOutcome::Decided { .. } => {
                if memory.is_some() {
                    self.context.metrics.count_restored(RestoredKind::Lock);
                }
                BatchOutcome::Read
            }
            outcome => outcome,
        })
    }

    /// The pause has ended, so waiters get their locks. Workers that run may not have known that yet.
    pub(crate) fn resume_queues(self: &Arc<Self>) {
        for entry in self.known_entries() {
            let state = entry.state.lock();
            let is_due = !state.is_idle() || state.summary.counts.has_waiters();
            drop(state);
            if is_due {
                self.wake_worker(&entry);
            }
        }
    }
}
