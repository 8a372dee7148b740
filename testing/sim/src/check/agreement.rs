//! Checks that clients and a storage that loses writes agree again in time, and that nobody hears of a loss that did not
//! happen (G14).

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

use tenure_core::{Action, LockName, Token};

use super::belief::Beliefs;
use super::violation::{Finding, violated};
use crate::engine::record::{HolderRecord, LockRecord};

pub(super) const AGREEMENT: &str = "G14";

/// What the storage has, and where clients see it otherwise.
#[derive(Debug, Default)]
pub(super) struct Agreement {
    /// How long a disagreement may last, in microseconds. `None`: other faults can prolong it.
    limit: Option<u64>,
    /// Each state of each lock, by its key and revision.
    written: BTreeMap<(String, u64), (String, LockRecord)>,
    stored: BTreeMap<String, LockRecord>,
    /// The grants that the storage has lacked at some time after their commit.
    gone: BTreeSet<(String, u64)>,
    /// The token that each upgraded grant had before. A client that has not learned of the upgrade still works under it.
    upgraded_from: BTreeMap<(String, Token), Token>,
    /// The owner of the latest request of each task that waits for its locks.
    acquiring: BTreeMap<String, Option<String>>,
    /// When each present disagreement was first seen.
    since: BTreeMap<String, u64>,
    has_lost_writes: bool,
    was_reported: bool,
}

impl Agreement {
    pub(super) fn expect_within(&mut self, micros: u64) {
        self.limit = Some(micros);
    }

    /// No write may release a grant under running work.
    pub(super) fn committed(
        &mut self,
        version: (String, u64),
        name: &str,
        record: &LockRecord,
        beliefs: &Beliefs,
        now: u64,
    ) -> Finding {
        self.written.insert(version, (name.to_owned(), record.clone()));
        self.store(name, record.clone());
        // A grant of several locks that has gone back to waiting for one of them is lost, and the server undoes it.
        let waiters = Vec::from_iter(self.stored.values().flat_map(|it| &it.queue));
        let releases = record.changes.iter().filter(|change| {
            change.action == Action::Released
                && !waiters.iter().any(|it| Some(&it.owner) == change.owner.as_ref())
        });
        match releases.filter_map(|it| it.token).find(|it| beliefs.has(name, it.get(), now)) {
            Some(token) => violated(AGREEMENT, format!("{token} of `{name}` was freed in use")),
            None => Ok(()),
        }
    }

    /// The storage has lost writes, and now has these keys and revisions.
    pub(super) fn writes_lost(&mut self, versions: &[(String, u64)]) {
        self.has_lost_writes = true;
        let mut left =
            BTreeMap::from_iter(versions.iter().filter_map(|it| self.written.get(it).cloned()));
        for name in Vec::from_iter(self.stored.keys().cloned()) {
            self.store(&name, left.remove(&name).unwrap_or_default());
        }
        self.since.clear();
    }

    fn note_upgrades(&mut self, name: &str, record: &LockRecord) {
        let before = self.stored.get(name).map_or(&[][..], |it| &it.holders);
        for change in record.changes.iter().filter(|it| it.action == Action::Converted) {
            let holder = before.iter().find(|it| Some(&it.owner) == change.owner.as_ref());
            if let Some((holder, token)) = holder.zip(change.token).filter(|it| it.0.token < it.1) {
                self.upgraded_from.insert((name.to_owned(), token), holder.token);
            }
        }
    }

    /// The tokens under which a client may use a stored grant.
    fn tokens_of(&self, name: &str, holder: &HolderRecord) -> impl Iterator<Item = u64> {
        let earlier = |token: &Token| self.upgraded_from.get(&(name.to_owned(), *token)).copied();
        successors(Some(holder.token), earlier).map(Token::get)
    }

    fn tokens_in(&self, name: &str, record: &LockRecord) -> BTreeSet<u64> {
        record.holders.iter().flat_map(|holder| self.tokens_of(name, holder)).collect()
    }

    /// The storage has this state of a lock now.
    pub(super) fn store(&mut self, name: &str, record: LockRecord) {
        self.note_upgrades(name, &record);
        let before = self.stored.insert(name.to_owned(), record.clone()).unwrap_or_default();
        let mut tokens = self.tokens_in(name, &before);
        tokens.extend(record.changes.iter().filter_map(|change| change.token).map(Token::get));
        let held = self.tokens_in(name, &record);
        self.gone.extend(tokens.difference(&held).map(|it| (name.to_owned(), *it)));
    }

    pub(super) fn acquire_begins(&mut self, task: &str) {
        self.acquiring.insert(task.to_owned(), None);
    }

    pub(super) fn requested(&mut self, task: &str, owner: &str) {
        if let Some(latest) = self.acquiring.get_mut(task) {
            *latest = Some(owner.to_owned());
        }
    }

    pub(super) fn acquire_ends(&mut self, task: &str) {
        self.acquiring.remove(task);
    }

    /// A server has told its operator of a lost write.
    pub(super) fn reported(&mut self, what: &str) -> Finding {
        self.was_reported = true;
        match self.has_lost_writes {
            true => Ok(()),
            false => violated(AGREEMENT, format!("nothing was lost, but a server reports {what}")),
        }
    }

    /// A comparison or a renewal has stopped the work under a grant. Only a comparison alerts the operator.
    pub(super) fn stopped(&self, tokens: &BTreeMap<LockName, Token>, is_compared: bool) -> Finding {
        let is_gone = |(name, token): (&LockName, &Token)| {
            self.gone.contains(&(name.to_string(), token.get()))
        };
        if !tokens.iter().any(is_gone) {
            return violated(AGREEMENT, format!("{tokens:?} is reported lost, but is stored"));
        }
        match self.was_reported || !is_compared || self.limit.is_none() {
            true => Ok(()),
            false => {
                violated(AGREEMENT, format!("no operator has heard of the loss of {tokens:?}"))
            }
        }
    }

    /// Called often while all servers run.
    pub(super) fn compare(&mut self, beliefs: &Beliefs, now: u64) -> Finding {
        let Some(limit) = self.limit else { return Ok(()) };
        let first_seen =
            |what: String| (what.clone(), self.since.get(&what).copied().unwrap_or(now));
        self.since = self.disagreements(beliefs, now).into_iter().map(first_seen).collect();
        match self.since.iter().find(|(_, since)| now - **since > limit) {
            Some((what, _)) => violated(AGREEMENT, format!("for more than two TTLs, {what}")),
            None => Ok(()),
        }
    }

    fn disagreements(&self, beliefs: &Beliefs, now: u64) -> Vec<String> {
        let mut found = Vec::new();
        for (name, token) in beliefs.all(now) {
            if !self.stored.get(name).is_some_and(|it| self.tokens_in(name, it).contains(&token)) {
                found
                    .push(format!("a client works under {token} of `{name}`, which is not stored"));
            }
        }
        let awaited = BTreeSet::from_iter(self.acquiring.values().flatten().map(String::as_str));
        let mut present = BTreeSet::new();
        for (name, record) in &self.stored {
            present.extend(record.queue.iter().map(|waiter| waiter.owner.as_str()));
            for holder in &record.holders {
                present.insert(holder.owner.as_str());
                // A client states no belief while it waits for further locks, or for an upgrade.
                let waits = awaited.contains(holder.owner.as_str()) || record.has_upgrade;
                let is_used = self.tokens_of(name, holder).any(|it| beliefs.has(name, it, now));
                if holder.is_in_session && !waits && !is_used {
                    found.push(format!("no client uses the grant {} of `{name}`", holder.token));
                }
            }
        }
        found
            .extend(awaited.difference(&present).map(|owner| format!("{owner} waits in no queue")));
        found
    }
}
