//! Runs a program on a copy, and checks that its changes can be committed.
//!
//! A commit checks only the locks that it changes. If one script took `a` because `b` is missing, and another one `b`
//! because `a` is missing, both would succeed. So trial runs must show that the changes do not depend on the other keys.

use std::borrow::Cow;
use std::slice;
use std::time::{Duration, SystemTime};

use tenure_core::LockName;
use tenure_service::{Freshness, NewTtl};

use super::{Job, Pacing, Program};
use crate::error::Error;
use crate::keys::{Auxiliary, Database, Entry};
use crate::reply::Reply;
use crate::transaction::{Action, Change, Transaction};

pub(super) struct Runner<'a> {
    pub(super) job: &'a Job,
    pub(super) program: &'a Program,
    /// The locks of the copy. The API key covers them.
    pub(super) names: Cow<'a, [LockName]>,
    pacing: &'a Pacing,
    /// The same in all runs, so that their changes can be compared.
    now: Duration,
}

/// A run on a copy.
pub(super) struct Decision {
    pub(super) copy: Transaction,
    pub(super) result: Result<(Reply, Vec<Change>), Error>,
}

impl<'a> Runner<'a> {
    pub(super) fn new(job: &'a Job, program: &'a Program, pacing: &'a Pacing) -> Self {
        let is_covered = |name: &LockName| job.identity.covers(name.as_str());
        let mut names = Cow::from(&job.names);
        if !job.identity.prefixes.is_empty() && !names.iter().all(is_covered) {
            names.to_mut().retain(is_covered);
        }
        Runner {
            job,
            program,
            names,
            pacing,
            now: SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default(),
        }
    }

    pub(super) async fn decide(&self, stored: Vec<Option<Entry>>) -> Decision {
        let mut copy = Transaction::new(self.job.database, self.now, &self.names, stored);
        let reply = self.pacing.run(|| self.program.execute(&mut copy)).await;
        let result = reply.and_then(|reply| Ok((reply, copy.changes()?)));
        Decision { copy, result }
    }

    /// Adds the locks of a database in which a script has used this key. False: it is not among the keys of the job.
    pub(super) fn add_database(&mut self, database: Database, key: &[u8]) -> Result<bool, Error> {
        if !self.program.has_key(key) {
            return Ok(false);
        }
        if Auxiliary::of(key).is_some() {
            return Err(Error::reserved_key(key));
        }
        let (identity, names) = (&self.job.identity, self.names.to_mut());
        identity.must_cover(database.lock_name(key))?;
        self.program.add_names(database, names);
        names.retain(|name| identity.covers(name.as_str()));
        names.sort();
        names.dedup();
        Ok(true)
    }

    /// For changes of a run that has also read other keys.
    pub(super) async fn check_independence(
        &self,
        copy: &Transaction,
        changes: &[Change],
    ) -> Result<(), Error> {
        let only_read: Vec<&LockName> = copy.only_read().collect();
        let is_independent = match &changes[0] {
            Change { action: Action::Amend { .. }, .. } => false,
            Change { action: Action::Acquire { .. }, names, .. } => {
                names.len() == 1
                    && self.are_alternatives([&only_read[..], &[&names[0]]].concat()).await
            }
            _ => self.is_same_with_opposites(copy, &only_read, changes).await,
        };
        is_independent.then_some(()).ok_or_else(|| {
            Error::unsupported(
                "the change of one key cannot depend on another key that is only read",
            )
        })
    }

    /// Whether the program acquires any of these locks if it is the only one that is available, like the slots of a limiter.
    async fn are_alternatives(&self, names: Vec<&LockName>) -> bool {
        for available in names {
            let stored = self.names.iter().map(|name| (name != available).then(Entry::of_stranger));
            let trial = self.decide(stored.collect()).await;
            if !matches!(trial.changes(), [change] if change.names == slice::from_ref(available)) {
                return false;
            }
            tokio::task::yield_now().await;
        }
        true
    }

    /// Whether the program also makes these changes if the missing ones of the other keys are held, and the held ones missing.
    async fn is_same_with_opposites(
        &self,
        copy: &Transaction,
        others: &[&LockName],
        changes: &[Change],
    ) -> bool {
        let stored = copy.stored().map(|(name, entry)| match others.contains(&name) {
            true => entry.is_none().then(Entry::of_stranger),
            false => entry.clone(),
        });
        let trial = self.decide(stored.collect()).await;
        changes.iter().all(|change| trial.changes().contains(change))
    }
}

impl Decision {
    pub(super) fn changes(&self) -> &[Change] {
        self.result.as_ref().map_or(&[], |(_, changes)| changes)
    }

    /// How recent the copy must have been. What the node knows is enough for one command that checks all of it.
    pub(super) fn needed_freshness(&self) -> Freshness {
        match self.changes() {
            _ if self.copy.has_read_ttl() => Freshness::CurrentTimes,
            _ if self.copy.has_watched_keys() || self.copy.only_read().next().is_some() => {
                Freshness::Current
            }
            [change] => match change.action {
                Action::Acquire { .. }
                | Action::Release
                | Action::Amend { ttl: NewTtl::Keep, .. } => Freshness::Local,
                _ => Freshness::Current,
            },
            _ => Freshness::Current,
        }
    }
}
