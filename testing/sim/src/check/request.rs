//! Checks that a request acts once (G6), and never after it was reported as not executed (G10).

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::{Action, SessionId};

use super::violation::{Finding, violated};
use crate::engine::record::{ChangeRecord, LockRecord};

/// Ended requests that the record of a lock remembers.
const REMEMBERED: usize = 16;

/// A request as a cancellation names it. Numbered ids are unique only within their session.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RequestKey {
    pub(crate) session: Option<SessionId>,
    pub(crate) id: String,
}

#[derive(Debug, Default)]
struct Request {
    /// Arrivals at an engine that were not reported as not executed.
    possible: usize,
    is_committed: bool,
    /// The records that contain it.
    there: BTreeSet<String>,
    /// A request for several locks releases the first ones again if a later one is refused. That does not count as an
    /// effect.
    is_of_many: bool,
    given_up: bool,
    /// Whether a transfer or an upgrade has given it a new token.
    has_new_token: bool,
    /// The token of each lock, as returned to the client.
    returned_tokens: BTreeMap<String, u64>,
    /// The token of each lock, as committed. A lock must not have two.
    granted: BTreeMap<String, u64>,
    /// How many grants of each lock have ended since this request.
    forgotten_after: BTreeMap<String, usize>,
}

/// All requests.
#[derive(Debug, Default)]
pub(super) struct Requests {
    /// In a run, each request has its own owner.
    by_owner: BTreeMap<String, Request>,
    owners: BTreeMap<RequestKey, String>,
    /// Requests that were cancelled before they arrived.
    given_up_early: BTreeSet<RequestKey>,
}

impl Requests {
    pub(super) fn submitted(&mut self, owner: &str, key: RequestKey, locks: usize) {
        let request = self.by_owner.entry(owner.to_owned()).or_default();
        request.possible += 1;
        request.is_of_many |= locks > 1;
        request.given_up |= self.given_up_early.remove(&key);
        self.owners.insert(key, owner.to_owned());
    }

    /// Whether it is for several locks.
    pub(super) fn is_of_many(&self, owner: &str) -> bool {
        self.by_owner.get(owner).is_some_and(|request| request.is_of_many)
    }

    pub(super) fn did_not_happen(&mut self, owner: &str) -> Finding {
        let request = self.by_owner.entry(owner.to_owned()).or_default();
        request.possible = request.possible.saturating_sub(1);
        request.check(owner)
    }

    pub(super) fn given_up(&mut self, key: RequestKey) {
        match self.owners.get(&key) {
            Some(owner) => self.by_owner.entry(owner.clone()).or_default().given_up = true,
            None => drop(self.given_up_early.insert(key)),
        }
    }

    /// A grant is returned to a client. For several locks, each may be acquired, released and acquired again before
    /// that.
    pub(super) fn returned(&mut self, owner: &str, name: &str, token: u64) -> Finding {
        let request = self.by_owner.entry(owner.to_owned()).or_default();
        let first = *request.returned_tokens.entry(name.to_owned()).or_insert(token);
        if first == token || request.has_new_token {
            return Ok(());
        }
        violated("G6", format!("{owner} got two grants of `{name}`: {first}, {token}"))
    }

    /// A record was committed: checks the requests that are new in it.
    pub(super) fn committed(
        &mut self,
        name: &str,
        before: &LockRecord,
        after: &LockRecord,
    ) -> Finding {
        let there = |record: &LockRecord| -> BTreeSet<String> {
            let holders = record.holders.iter().map(|holder| &holder.owner);
            let all = holders.chain(record.queue.iter().map(|waiter| &waiter.owner));
            all.map(|owner| owner.as_str().to_owned()).collect()
        };
        let (old, new) = (there(before), there(after));
        self.note_ends(name, old.difference(&new).count());
        for owner in old.difference(&new) {
            self.by_owner.entry(owner.clone()).or_default().there.remove(name);
        }
        for owner in new.difference(&old) {
            let request = self.by_owner.entry(owner.clone()).or_default();
            request.is_committed = true;
            request.there.insert(name.to_owned());
            request.check(owner)?;
            let remembered = request.forgotten_after.get(name).is_none_or(|n| *n < REMEMBERED);
            if request.given_up && remembered {
                let what = format!("{owner} is in the record of `{name}` after it was cancelled");
                return violated("G6", what);
            }
        }
        self.granted(name, after)
    }

    fn granted(&mut self, name: &str, after: &LockRecord) -> Finding {
        let replaces_token = |change: &&ChangeRecord| {
            matches!(change.action, Action::HandedOver | Action::Converted)
        };
        let replaced = after.changes.iter().filter(replaces_token);
        let replaced: Vec<_> = replaced.filter_map(|change| change.owner.as_ref()).collect();
        for owner in &replaced {
            self.by_owner.entry(owner.as_str().to_owned()).or_default().has_new_token = true;
        }
        for holder in &after.holders {
            let request = self.by_owner.entry(holder.owner.as_str().to_owned()).or_default();
            let token = holder.token.get();
            let first = *request.granted.entry(name.to_owned()).or_insert(token);
            if replaced.contains(&&holder.owner) {
                request.granted.insert(name.to_owned(), token);
                continue;
            }
            let remembered = request.forgotten_after.get(name).is_none_or(|n| *n < REMEMBERED);
            if first != token && remembered && !request.is_of_many {
                let what = format!(
                    "{} is granted `{name}` twice: {first}, {token}",
                    holder.owner.as_str()
                );
                return violated("G6", what);
            }
        }
        Ok(())
    }

    fn note_ends(&mut self, name: &str, ends: usize) {
        if ends == 0 {
            return;
        }
        for request in
            self.by_owner.values_mut().filter(|request| request.is_committed || request.given_up)
        {
            *request.forgotten_after.entry(name.to_owned()).or_default() += ends;
        }
    }
}

impl Request {
    fn check(&self, owner: &str) -> Finding {
        let happened = if self.is_of_many { !self.there.is_empty() } else { self.is_committed };
        if happened && self.possible == 0 {
            return violated("G10", format!("{owner} was executed but reported as unavailable"));
        }
        Ok(())
    }
}
