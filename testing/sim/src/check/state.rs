//! What the checker knows, and the checks of each commit.

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::{Action, Owner, SessionEnd, SessionId, Token};

use super::agreement::{AGREEMENT, Agreement};
use super::belief::Beliefs;
use super::deadlock::Deadlocks;
use super::fairness;
use super::jobs::{JOBS, Jobs};
use super::liveness::{LIVENESS, Liveness};
use super::pages::Pages;
use super::promise::Promises;
use super::redis_keys::RedisKeys;
use super::request::Requests;
use super::resources::Resources;
use super::roster::RosterHistory;
use super::tables::Tables;
use super::token::Tokens;
use super::violation::{Finding, Violation, violated};
use crate::engine::record::LockRecord;

#[derive(Default)]
pub(super) struct CheckerState {
    pub(super) locks: BTreeMap<String, LockRecord>,
    /// When each lock became free; `None` while it is held, waited for or kept closed by a delay. All others were
    /// always free.
    pub(super) free_since: BTreeMap<String, Option<u64>>,
    sessions: BTreeMap<SessionId, SessionEnd>,
    pub(super) beliefs: Beliefs,
    pub(super) agreement: Agreement,
    pub(super) liveness: Liveness,
    pub(super) tokens: Tokens,
    pub(super) pages: Pages,
    pub(super) promises: Promises,
    pub(super) requests: Requests,
    pub(super) tables: Tables,
    pub(super) roster: RosterHistory,
    pub(super) resources: Resources,
    /// Each of these three is set only in the runs of its workload.
    pub(super) jobs: Option<Jobs>,
    pub(super) deadlocks: Option<Deadlocks>,
    pub(super) redis_keys: Option<RedisKeys>,
    /// By lock and token of a transferred grant: the owner that requested it.
    original_owners: BTreeMap<(String, Token), Owner>,
    /// The owners of waiters whose last disconnect no record has shown.
    pub(super) disconnected: BTreeSet<String>,
    /// Whether a request for several locks gets all of them in one write.
    pub(super) all_at_once: bool,
    pub(super) loses_writes: bool,
    /// Whether the servers restore lost writes.
    pub(super) restores: bool,
    /// Only then: the token with which each owner has last held each lock.
    last_tokens: BTreeMap<(String, Owner), Token>,
    pub(super) violation: Option<Violation>,
}

impl CheckerState {
    /// Whether a guarantee holds in this run.
    pub(super) fn is_promised(&self, guarantee: &str) -> bool {
        !self.loses_writes
            || ["G2", AGREEMENT, "bug"].contains(&guarantee)
            || (self.restores && ["G1", "G5", LIVENESS, JOBS].contains(&guarantee))
    }

    pub(super) fn lock_written(&mut self, name: &str, mut record: LockRecord, now: u64) -> Finding {
        if self.loses_writes {
            self.excuse_replaced_grants(name, &record);
            self.jobs.iter_mut().for_each(|jobs| jobs.committed(name, &record, now));
            return self.tokens.granted(name, &record);
        }
        self.agreement.store(name, record.clone());
        self.restore_original_owners(name, &mut record);
        let before = self.locks.remove(name).unwrap_or_default();
        let seen = (|| {
            fairness::weights_fit(name, &record)?;
            self.tokens.committed(name, &before, &record)?;
            self.check_requests(|it| it.committed(name, &before, &record))?;
            self.check_workload(name, &record, now)?;
            fairness::queue_is_kept(name, &before, &record, &self.disconnected)?;
            for waiter in record.queue.iter().filter(|waiter| waiter.absent) {
                self.disconnected.remove(waiter.owner.as_str());
            }
            if !self.waits_for_all(&record) {
                fairness::no_lock_is_left_free(name, &record)?;
            }
            self.ended(name, &before, &record, now)?;
            self.note_idle_grants(name, &before, &record, now)
        })();
        // If the lock was granted and released in one write, a refusal in between was correct.
        let was_granted = record.changes.iter().any(|change| change.action == Action::Granted);
        if !record.is_free() {
            self.free_since.insert(name.to_owned(), None);
        } else if !before.is_free() || was_granted {
            self.free_since.insert(name.to_owned(), Some(now));
        }
        self.locks.insert(name.to_owned(), record);
        seen
    }

    /// The excuses of [`Self::ended`], without the record before.
    fn excuse_replaced_grants(&mut self, name: &str, record: &LockRecord) {
        for change in record.changes.iter().filter(|_| self.restores) {
            let Some((owner, token)) = change.owner.clone().zip(change.token) else { continue };
            let before = self.last_tokens.insert((name.to_owned(), owner), token);
            let replaced = match change.action {
                Action::Converted => before.filter(|before| *before != token),
                Action::Granted | Action::Recalled => None,
                action => (change.is_forced || action == Action::HandedOver).then_some(token),
            };
            replaced.into_iter().for_each(|token| self.beliefs.excuse(name, token.get()));
        }
    }

    /// [`Requests`] knows a request by its owner. The starts of one job share theirs, and a Redis client names none.
    pub(super) fn check_requests(
        &mut self,
        check: impl FnOnce(&mut Requests) -> Finding,
    ) -> Finding {
        let has_own_owners = self.jobs.is_none() && self.redis_keys.is_none();
        if has_own_owners { check(&mut self.requests) } else { Ok(()) }
    }

    fn check_workload(&mut self, name: &str, record: &LockRecord, now: u64) -> Finding {
        if let Some(jobs) = &mut self.jobs {
            jobs.committed(name, record, now);
        }
        if let Some(keys) = &mut self.redis_keys {
            keys.entry(name.to_owned()).or_default().committed(record, now)?;
        }
        self.deadlocks.as_mut().map_or(Ok(()), |it| it.committed(name, record, now))
    }

    /// Replaces the new owner of a transferred grant by the owner that requested it.
    fn restore_original_owners(&mut self, name: &str, record: &mut LockRecord) {
        let mut handing_over = None;
        for change in &mut record.changes {
            let Some(token) = change.token else { continue };
            let key = (name.to_owned(), token);
            if let Some(first) = handing_over.take() {
                self.original_owners.insert(key.clone(), first);
            }
            if let Some(first) = self.original_owners.get(&key) {
                change.owner = Some(first.clone());
            }
            if change.action == Action::HandedOver {
                handing_over.clone_from(&change.owner);
            }
        }
        for holder in &mut record.holders {
            if let Some(first) = self.original_owners.get(&(name.to_owned(), holder.token)) {
                holder.owner = first.clone();
            }
        }
    }

    /// A new grant is idle until its client learns of it. A transferred one is not: it may be meant to wait for the next
    /// process.
    fn note_idle_grants(
        &mut self,
        name: &str,
        before: &LockRecord,
        after: &LockRecord,
        now: u64,
    ) -> Finding {
        for new in after.holders.iter().filter(|holder| !before.has_token(holder.token)) {
            if !self.original_owners.contains_key(&(name.to_owned(), new.token)) {
                self.liveness.idle_begins(name, new.token.get(), now);
            }
            if let Some(old) = before.holders.iter().find(|old| old.owner == new.owner)
                && old.claim != new.claim
            {
                self.liveness.upgraded(name, old.token.get(), new.token.get());
            }
        }
        let mut gone = before.holders.iter().filter(|holder| !after.has_token(holder.token));
        gone.try_for_each(|holder| self.liveness.idle_ends(name, holder.token.get(), now))
    }

    /// Whether the first waiter gets several locks at once, or none.
    fn waits_for_all(&self, record: &LockRecord) -> bool {
        let first = record.queue.first();
        self.all_at_once && first.is_some_and(|w| self.requests.is_of_many(w.owner.as_str()))
    }

    /// Checks that no request waits for several locks although it could have all of them.
    pub(super) fn no_locks_are_left_free(&self) -> Finding {
        for (name, record) in self.locks.iter().filter(|(_, record)| self.waits_for_all(record)) {
            let owner = &record.queue[0].owner;
            let waits = |record: &&LockRecord| record.queue.iter().any(|w| w.owner == *owner);
            let is_next = |record: &LockRecord| {
                record.queue[0].owner == *owner && fairness::could_be_granted(record)
            };
            if self.locks.values().filter(waits).all(is_next) {
                let who = owner.as_str();
                return violated(
                    "G5",
                    format!("{who} waits for `{name}` although it could have all its locks"),
                );
            }
        }
        Ok(())
    }

    /// Checks that no client still believes in the grants that have ended.
    fn ended(&mut self, name: &str, before: &LockRecord, after: &LockRecord, now: u64) -> Finding {
        // This includes grants that were made and broken in one write.
        for broken in after.changes.iter().filter(|change| change.action == Action::Broken) {
            if let Some(token) = broken.token {
                self.beliefs.excuse(name, token.get());
            }
        }
        for gone in before.holders.iter().filter(|holder| !after.has_token(holder.token)) {
            let token = gone.token.get();
            let change = after.changes.iter().rev().find(|change| {
                change.token == Some(gone.token)
                    && !matches!(change.action, Action::Granted | Action::Queued)
            });
            // A transfer or a break may end a grant while its old holder still believes in it.
            let forced = change.is_some_and(|change| {
                change.is_forced || matches!(change.action, Action::Broken | Action::HandedOver)
            });
            // An upgrade replaces the token, but its client holds the lock all the time.
            let is_upgraded = after.changes.iter().any(|change| {
                change.action == Action::Converted
                    && change.owner.as_ref() == Some(&gone.owner)
                    && change.token != Some(gone.token)
            });
            if forced || is_upgraded {
                self.beliefs.excuse(name, token);
                continue;
            }
            self.beliefs.has_no_believer(name, token, now)?;
            if change.is_some_and(|change| change.action == Action::Expired) {
                self.promises.grant_ran_out(name, token, now)?;
            }
        }
        Ok(())
    }

    pub(super) fn session_ended(&mut self, id: SessionId, end: &SessionEnd, now: u64) -> Finding {
        if self.sessions.insert(id, end.clone()).is_some() {
            return Ok(());
        }
        self.tables.session_ended(id, now);
        self.resources.session_ended(id);
        match end {
            SessionEnd::Broken(_) => {
                self.beliefs.excuse_session(id);
                Ok(())
            }
            SessionEnd::Expired => {
                self.promises.session_ran_out(id, now)?;
                self.beliefs.session_has_no_believer(id, now)
            }
            SessionEnd::Closed | SessionEnd::Unknown => {
                self.beliefs.session_has_no_believer(id, now)
            }
        }
    }
}
