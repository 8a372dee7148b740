//! What the earlier attempts of an invocation have changed and found out. All of it is pure.

use std::collections::BTreeMap;

use tenure_core::{LockName, Refusal, Time};

use super::commit::Committed;
use crate::error::Error;
use crate::keys::Entry;
use crate::transaction::{Action, Change, Transaction};

#[derive(Default)]
pub(super) struct Progress {
    /// The locks that an attempt has changed although it has failed for others, as they were before. Later runs see them
    /// like that, and must make the same change.
    committed: BTreeMap<LockName, (Option<Entry>, Action)>,
    /// The deadlines of those that it has acquired.
    acquired: Vec<(LockName, Time)>,
    /// The locks that a run with only extensions has left alone. If they were read again, busy ones could keep it from ending.
    skipped: BTreeMap<LockName, Option<Entry>>,
    /// The locks that were refused, with their holders. Reads could find a busy lock available again and again.
    refused: BTreeMap<LockName, Entry>,
}

impl Progress {
    pub(super) fn has_committed(&self) -> bool {
        !self.committed.is_empty()
    }

    /// What the next run sees of a lock that is not read again.
    pub(super) fn kept_entry(&self, name: &LockName) -> Option<&Option<Entry>> {
        self.committed.get(name).map(|(before, _)| before).or(self.skipped.get(name))
    }

    /// What it sees of a lock that seems to be available.
    pub(super) fn refused_entry(&self, name: &LockName) -> Option<Entry> {
        self.refused.get(name).cloned()
    }

    pub(super) fn skip_unchanged(&mut self, copy: &Transaction) {
        for name in copy.unchanged_keys().0 {
            self.skipped.insert(name.clone(), copy.stored_entry(&name).cloned());
        }
    }

    /// For a run that does more than extend, and so needs all keys as they are. Whether an earlier one has only extended.
    pub(super) fn forget_extensions(&mut self) -> bool {
        let has_only_extended = self.committed.values().all(|(_, action)| action.is_extension())
            && !(self.committed.is_empty() && self.skipped.is_empty());
        if has_only_extended {
            *self = Progress::default();
        }
        has_only_extended
    }

    pub(super) fn record(&mut self, copy: &Transaction, change: &Change, outcome: &Committed) {
        change.names.iter().for_each(|name| drop(self.skipped.remove(name)));
        let names = match outcome {
            Committed::All => &change.names,
            Committed::Acquired(deadline) => {
                self.acquired.push((change.names[0].clone(), *deadline));
                &change.names
            }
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
    pub(super) fn only_acquired(&self) -> &[(LockName, Time)] {
        if self.acquired.len() == self.committed.len() { &self.acquired } else { &[] }
    }

    /// Leaves the changes that are still to be made. An error unless they include all that were made, apart from
    /// extensions, which cannot make a second holder.
    pub(super) fn remove_committed(&self, changes: &mut Vec<Change>) -> Result<(), Error> {
        let mut missing = self.committed.values().filter(|it| !it.1.is_extension()).count();
        for Change { names, action, .. } in changes.iter_mut() {
            for name in std::mem::take(names) {
                match self.committed.get(&name) {
                    None => names.push(name),
                    Some((_, made)) if made == action => {
                        missing -= usize::from(!made.is_extension())
                    }
                    Some(_) => return Err(Error::Unknown),
                }
            }
        }
        changes.retain(|change| !change.names.is_empty());
        if missing == 0 { Ok(()) } else { Err(Error::Unknown) }
    }
}
