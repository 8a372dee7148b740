//! Checks that a request acts once (G6), and never after it was reported as not executed (G10).

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::{Action, LockName, SessionId};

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
    /// As of its first commit or its cancellation, from which on a record must remember it.
    earlier_ends: Option<Ends>,
}

/// How many requests have ended at each lock. They push earlier ones out of the memory of its record.
#[derive(Clone, Debug, Default)]
struct Ends(BTreeMap<String, usize>);

/// All requests.
#[derive(Debug, Default)]
pub(super) struct Requests {
    /// In a run, each request has its own owner.
    by_owner: BTreeMap<String, Request>,
    owners: BTreeMap<RequestKey, String>,
    ends: Ends,
    /// Also requests that have not arrived yet, each with the ends before its cancellation.
    given_up: BTreeMap<RequestKey, Ends>,
}

impl Requests {
    pub(super) fn submitted(&mut self, owner: &str, key: RequestKey, locks: usize) {
        let request = self.by_owner.entry(owner.to_owned()).or_default();
        request.possible += 1;
        request.is_of_many |= locks > 1;
        if let Some(ends) = self.given_up.get(&key) {
            request.give_up(ends);
        }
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

    pub(super) fn given_up(&mut self, key: RequestKey, names: &[LockName]) {
        // A record also remembers a cancellation whose request it has never seen.
        if !self.given_up.contains_key(&key) {
            names.iter().for_each(|name| self.ends.add(name.as_str(), 1));
        }
        if let Some(owner) = self.owners.get(&key) {
            self.by_owner.entry(owner.clone()).or_default().give_up(&self.ends);
        }
        self.given_up.entry(key).or_insert_with(|| self.ends.clone());
    }

    /// A grant is returned to a client. For several locks, each may be acquired, released and acquired again before
    /// that.
    pub(super) fn returned(&mut self, owner: &str, name: &str, token: u64) -> Finding {
        let request = self.by_owner.entry(owner.to_owned()).or_default();
        let first = *request.returned_tokens.entry(name.to_owned()).or_insert(token);
        if first == token || request.has_new_token || !request.is_remembered(name, &self.ends) {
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
        // A request can also begin and end in one write.
        let changed = after.changes.iter().filter_map(|change| change.owner.as_ref());
        let mut ended = BTreeSet::from_iter(changed.map(|owner| owner.as_str().to_owned()));
        ended.extend(old.iter().cloned());
        self.ends.add(name, ended.difference(&new).count());
        for owner in old.difference(&new) {
            self.by_owner.entry(owner.clone()).or_default().there.remove(name);
        }
        for owner in new.difference(&old) {
            let request = self.by_owner.entry(owner.clone()).or_default();
            request.is_committed = true;
            request.earlier_ends.get_or_insert_with(|| self.ends.clone());
            request.there.insert(name.to_owned());
            request.check(owner)?;
            if request.given_up && request.is_remembered(name, &self.ends) {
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
            if first != token && request.is_remembered(name, &self.ends) && !request.is_of_many {
                let what = format!(
                    "{} is granted `{name}` twice: {first}, {token}",
                    holder.owner.as_str()
                );
                return violated("G6", what);
            }
        }
        Ok(())
    }
}

impl Ends {
    fn add(&mut self, name: &str, count: usize) {
        *self.0.entry(name.to_owned()).or_default() += count;
    }

    fn at(&self, name: &str) -> usize {
        self.0.get(name).copied().unwrap_or(0)
    }
}

impl Request {
    fn give_up(&mut self, ends: &Ends) {
        self.given_up = true;
        self.earlier_ends.get_or_insert_with(|| ends.clone());
    }

    fn is_remembered(&self, name: &str, ends: &Ends) -> bool {
        self.earlier_ends
            .as_ref()
            .is_none_or(|earlier| ends.at(name) - earlier.at(name) < REMEMBERED)
    }

    fn check(&self, owner: &str) -> Finding {
        let happened = if self.is_of_many { !self.there.is_empty() } else { self.is_committed };
        if happened && self.possible == 0 {
            return violated("G10", format!("{owner} was executed but reported as unavailable"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::Claim;

    use super::*;
    use crate::engine::record::WaiterRecord;

    fn key(id: usize) -> RequestKey {
        RequestKey { session: None, id: id.to_string() }
    }

    fn with_waiter(id: usize) -> LockRecord {
        let owner = format!("o-{id}").parse().unwrap();
        let waiter = WaiterRecord { owner, claim: Claim::Exclusive, absent: false };
        LockRecord { queue: vec![waiter], ..LockRecord::default() }
    }

    #[test]
    fn late_request_may_be_executed_only_after_enough_others_have_ended_at_its_lock() {
        for (lock, cancellations, waits, is_allowed) in
            [("a", 8, 7, false), ("a", 8, 8, true), ("b", 40, 15, false)]
        {
            let mut requests = Requests::default();
            requests.given_up(key(0), &["a".parse().unwrap()]);
            for id in 1..=cancellations {
                requests.given_up(key(id), &[lock.parse().unwrap()]);
            }
            for id in 0..waits {
                requests.committed("a", &with_waiter(100 + id), &LockRecord::default()).unwrap();
            }
            requests.submitted("o-0", key(0), 1);
            let finding = requests.committed("a", &LockRecord::default(), &with_waiter(0));
            assert_eq!(finding.is_ok(), is_allowed, "{cancellations} {waits}");
            requests.returned("o-0", "a", 1).unwrap();
            assert_eq!(requests.returned("o-0", "a", 2).is_ok(), is_allowed);
        }
    }
}
