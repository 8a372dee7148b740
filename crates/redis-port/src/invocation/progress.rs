//! What the earlier attempts of an invocation have changed and found out. All of it is pure.

use std::collections::BTreeMap;

use tenure_core::{LockName, Refusal};

use super::commit::Committed;
use crate::error::Error;
use crate::keys::Entry;
use crate::transaction::{Action, Change, Transaction};

#[derive(Default)]
pub(super) struct Progress {
    /// The locks that an attempt has changed although it has failed for others, as they were before. Later runs see them
    /// like that, and must make the same change.
    committed: BTreeMap<LockName, (Option<Entry>, Action)>,
    /// The locks that were refused, with their holders. Reads could find a busy lock available again and again.
    refused: BTreeMap<LockName, Entry>,
}

impl Progress {
    pub(super) fn has_committed(&self) -> bool {
        !self.committed.is_empty()
    }

    /// What the next run sees of a lock.
    pub(super) fn entry(&self, name: &LockName, read: Option<Entry>) -> Option<Entry> {
        match self.committed.get(name) {
            Some((before, _)) => before.clone(),
            None => read.or_else(|| self.refused.get(name).cloned()),
        }
    }

    pub(super) fn record(&mut self, copy: &Transaction, change: &Change, outcome: &Committed) {
        let names = match outcome {
            Committed::All => &change.names,
            Committed::Only(names) => names,
            Committed::Refused(refusal) => return self.record_refusal(&change.names[0], refusal),
        };
        for name in names {
            let before = copy.stored_entry(name).cloned();
            self.committed.insert(name.clone(), (before, change.action.clone()));
        }
    }

    pub(super) fn record_refusal(&mut self, name: &LockName, refusal: &Refusal) {
        let holder = if let Refusal::Held(held) = refusal { held.holders.first() } else { None };
        self.refused.insert(name.clone(), Entry::of_refusal(holder));
    }

    /// Whether there were any.
    pub(super) fn forget_refusals(&mut self) -> bool {
        !std::mem::take(&mut self.refused).is_empty()
    }

    /// The changed locks, if all of them were acquired, so that a release undoes the invocation.
    pub(super) fn only_acquired(&self) -> Option<Vec<LockName>> {
        self.committed
            .iter()
            .map(|(name, (before, _))| before.is_none().then(|| name.clone()))
            .collect()
    }

    pub(super) fn forget_committed(&mut self) {
        self.committed.clear();
    }

    /// Leaves the changes that are still to be made. An error unless they include all that were made.
    pub(super) fn remove_committed(&self, changes: &mut Vec<Change>) -> Result<(), Error> {
        let mut repeated = 0;
        changes.retain_mut(|Change { names, action, .. }| {
            let is_made = |name: &mut _| self.committed.get(name).is_some_and(|it| it.1 == *action);
            repeated += names.extract_if(.., is_made).count();
            !names.is_empty()
        });
        if repeated == self.committed.len() { Ok(()) } else { Err(Error::Unknown) }
    }
}
