//! Removes the entries of locks that are not in use.

use std::sync::Arc;

use tenure_core::LockName;

use crate::locks::Locks;
use crate::locks::cache::entry::LockEntry;
use crate::locks::cache::idle::IdleLock;
use crate::options::Scope;

impl Locks {
    /// Called after each use of an entry. Forgets it if there is no record. A server keeps the entries of the idle locks that
    /// were used last, which saves their next use a read.
    pub(crate) fn finish_use(&self, name: &LockName) {
        let mut entries = self.entries.lock();
        let Some(entry) = entries.get(name).cloned() else { return };
        let state = entry.state.lock();
        let is_absent = state.last_snapshot().is_none_or(|snapshot| snapshot.record.is_none());
        let is_cached = !is_absent && state.summary.is_idle() && self.context.scope == Scope::All;
        drop(state);
        if is_absent && self.evict(&entry) {
            entries.remove(name);
        }
        drop(entries);
        let now = self.context.now();
        self.cached.set_subject(entry.name.clone(), is_cached.then_some(now));
        drop(entry);
        let surplus = self.cached.count().saturating_sub(self.context.idle_locks_cached);
        for name in self.cached.take_due(now, surplus) {
            self.shrink(name);
        }
    }

    /// Prepares to forget a lock that no client here uses. Its record is read again when it is needed.
    pub(crate) fn evict(&self, entry: &LockEntry) -> bool {
        let mut state = entry.state.lock();
        if !state.is_idle() {
            return false;
        }
        let before = std::mem::take(&mut state.summary);
        self.index.lock().update(&entry.name, &before, &state.summary);
        self.timers.set(&entry.name, None);
        true
    }

    /// Replaces the entry of a lock by an [`IdleLock`], unless it is in use again.
    fn shrink(&self, name: LockName) {
        let mut entries = self.entries.lock();
        let Some(entry) = entries.get(&name) else { return };
        let state = entry.state.lock();
        let snapshot = state.last_snapshot().filter(|snapshot| snapshot.record.is_some());
        let Some(snapshot) = snapshot.filter(|_| state.is_idle() && state.summary.is_idle()) else {
            return;
        };
        if Arc::strong_count(entry) > 1 {
            // A reader still has it.
            return self.cached.set_subject(name, Some(self.context.now()));
        }
        let idle = IdleLock::of(&name, snapshot, &state.summary, state.resync);
        let mut index = self.index.lock();
        index.update(&name, &state.summary, &idle.summary());
        index.idle.insert(name.clone(), Box::new(idle));
        drop((index, state));
        self.timers.set(&name, None);
        entries.remove(&name);
    }
}
