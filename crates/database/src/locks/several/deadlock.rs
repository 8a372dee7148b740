//! Gives the records that are observed here to the [search for deadlocks](tenure_core::cycle_in_records).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tenure_core::{Acquire, KnownRecords, LockName, RecordState, SubmitError, TicketGroup};
use tenure_runtime::Moment;
use tenure_store::Expected;

use crate::dispatcher::Flows;
use crate::injected_bug::InjectedBug;
use crate::locks::Locks;
use crate::locks::cache::entry::LockEntry;

/// For each lock whose record is being written: the condition of the write, and the state if it succeeds.
pub(crate) type PlannedStates = BTreeMap<LockName, (Expected, Arc<RecordState>)>;

/// The observed records, as they will be after the writes that are under way.
pub(crate) struct PlannedRecords<'a> {
    pub(crate) locks: &'a Locks,
    pub(crate) planned: &'a PlannedStates,
}

impl KnownRecords for PlannedRecords<'_> {
    fn state(&self, name: &LockName) -> Arc<RecordState> {
        self.planned.get(name).map_or_else(|| self.locks.observed_state(name), |it| it.1.clone())
    }

    fn locks_of(&self, group: TicketGroup) -> Vec<LockName> {
        let mut names = self.locks.locks_of(group);
        names.retain(|name| !self.planned.contains_key(name));
        names.extend(self.planned.keys().cloned());
        names
    }
}

impl KnownRecords for Locks {
    fn state(&self, name: &LockName) -> Arc<RecordState> {
        self.observed_state(name)
    }

    fn locks_of(&self, group: TicketGroup) -> Vec<LockName> {
        self.index.lock().locks_of(group)
    }
}

impl Locks {
    /// Reads the locks of each cycle again unless they were read since the request arrived, because no request may be
    /// rejected by an outdated record. Returns whether the decision must be made again.
    pub(crate) async fn reread_cycles(
        &self,
        flows: &Flows,
        locks: BTreeSet<LockName>,
        newest: Option<Moment>,
    ) -> Result<bool, SubmitError> {
        let mut reread = false;
        for name in locks {
            let Some(entry) = self.known_entry(&name) else { continue };
            let read_at = entry.state.lock().snapshot.as_ref().map(|snapshot| snapshot.read_at);
            if read_at < newest && !self.context.has(InjectedBug::TrustsOldCycles) {
                self.snapshot(flows, &entry, newest).await?;
                reread = true;
            }
            reread |= self.forget_outdated_plan(&entry);
        }
        Ok(reread)
    }

    /// Once a later record is known, a write without a response is either part of it or will fail. Returns whether there was one.
    fn forget_outdated_plan(&self, entry: &LockEntry) -> bool {
        let mut planned = self.planned.lock();
        let state = entry.state.lock();
        let plan_and_record = planned.get(&entry.name).zip(state.snapshot.as_ref());
        plan_and_record.is_some_and(|((expected, _), known)| *expected != known.expected)
            && planned.remove(&entry.name).is_some()
    }

    /// Adds whether a candidate holds another lock. The rules cannot know that, because they see one record.
    pub(crate) fn note_other_locks(&self, acquire: &mut Acquire) {
        if acquire.attributes.is_standby()
            && let Some(owner) = acquire.owner_hash()
        {
            let is_other = |name: &LockName| acquire.wants.iter().all(|want| want.name != *name);
            let names = self.index.lock().locks_of(TicketGroup::Owner(owner));
            acquire.attributes.has_other_lock =
                names.iter().any(|it| is_other(it) && self.observed_state(it).is_held_by(owner));
        }
    }
}
