//! Lets a coordinator write a record that another one writes without a pause.
//!
//! The last writer of a record knows its revision, while any other coordinator must read it first. So the last writer wins
//! each race, and could keep a waiter out of the queue, or a holder from renewing. A coordinator that keeps losing therefore
//! creates a *yield request*, whose key names the record, and deletes it after its last attempt. The others learn of both
//! writes from their watch, and begin no change of that record in between.
//!
//! A writer yields only before its first attempt, and asks only after it, so two writers never wait for each other. No result
//! depends on a request: one that is lost or late only causes a delay.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use sha2::{Digest, Sha256};
use tenure_runtime::Moment;
use tenure_store::{Expected, Found, Key, Revision, Written};
use tokio::sync::watch;

use crate::context::Context;
use crate::deleted_tokens::idle_retention;
use crate::dispatcher::Flows;
use crate::options::Scope;
use crate::record::encode;

/// Prefix of the keys of yield requests.
pub(crate) const YIELDS: &str = "yields/";

/// How long a writer yields to a coordinator that is slow or has crashed. It is enough for a few slow commits.
const YIELD_MAX: Duration = Duration::from_secs(2);
/// A writer yields for at most this part of the TTL of any grant, because a renewal may be waiting.
const YIELDS_PER_TTL: u32 = 4;

pub(crate) struct YieldRequests {
    context: Arc<Context>,
    /// The open requests of other coordinators, each with the time at which it was observed.
    of_others: watch::Sender<BTreeMap<Key, Moment>>,
}

/// The attempts to make one change of a record.
pub(crate) struct Attempts<'a> {
    requests: &'a YieldRequests,
    record: Key,
    conflicts: u32,
    /// The revision of its open request.
    request: Option<Revision>,
}

impl Attempts<'_> {
    /// Asks the others to yield after two conflicts, and again each time that their number has doubled. One conflict is common
    /// among equal rivals, but over a slow database a renewal has no time for a second.
    pub(crate) async fn note_conflict(&mut self, flows: &Flows, has_renewal: bool) {
        self.conflicts += 1;
        if self.conflicts.is_power_of_two() && (self.conflicts > 1 || has_renewal) {
            let asked = self.requests.ask(flows, &self.record, self.request);
            self.request = Box::pin(asked).await.or(self.request);
        }
    }

    /// Withdraws the request. After a failure, the others stop yielding by themselves.
    pub(crate) async fn end(&mut self, flows: &Flows) {
        let Some(request) = self.request.take() else { return };
        let (context, key) = (&self.requests.context, self.requests.own_key(&self.record));
        drop(Box::pin(context.write_once(flows, &key, None, Expected::Revision(request))).await);
        context.store.announce_writes();
    }
}

impl YieldRequests {
    pub(crate) fn new(context: Arc<Context>) -> Self {
        YieldRequests { context, of_others: watch::Sender::default() }
    }

    pub(crate) fn attempts(&self, record: Key) -> Attempts<'_> {
        Attempts { requests: self, record, conflicts: 0, request: None }
    }

    /// Writes a request, in place of an earlier one. Returns its revision; `None`: the write has failed.
    async fn ask(
        &self,
        flows: &Flows,
        record: &Key,
        earlier: Option<Revision>,
    ) -> Option<Revision> {
        let key = self.own_key(record);
        let expected = earlier.map_or(Expected::Absent, Expected::Revision);
        let written = self.context.write_once(flows, &key, Some(encode(&())), expected).await;
        self.context.store.announce_writes();
        match written.ok()? {
            Written::At(revision) => Some(revision),
            // An earlier write or deletion has failed.
            Written::Conflict => match self.context.get(flows, &key).await.ok()? {
                Found::Row(left) => Some(left.revision),
                Found::Absent { .. } => None,
            },
        }
    }

    /// Whether another coordinator may have an open request for any record.
    pub(crate) fn has_any(&self) -> bool {
        !self.of_others.borrow().is_empty()
    }

    /// Waits until the requests that are open now for a record have been withdrawn. `ttl` is the shortest among its grants.
    pub(crate) async fn yield_record(&self, record: &Key, ttl: Option<Duration>) {
        let (requests, prefix, now) = (&self.of_others, prefix_of(record), self.context.now());
        let mut open = Vec::new();
        requests.send_if_modified(|all| {
            all.retain(|_, observed_at| now.since(*observed_at) < YIELD_MAX);
            open.extend(all.keys().filter(|key| key.as_str().starts_with(&prefix)).cloned());
            false
        });
        if open.is_empty() {
            return;
        }
        let time_max = ttl.map_or(YIELD_MAX, |ttl| YIELD_MAX.min(ttl / YIELDS_PER_TTL));
        let mut changes = requests.subscribe();
        let withdrawn = async {
            drop(changes.wait_for(|all| open.iter().all(|key| !all.contains_key(key))).await);
        };
        if self.context.runtime.until(now + time_max, withdrawn).await.is_none() {
            requests.send_modify(|all| all.retain(|key, _| !open.contains(key)));
        }
    }

    /// Notes a write of a request. `None`: it was deleted.
    pub(crate) fn observe(&self, key: &Key, revision: Option<Revision>) {
        let (requests, now) = (&self.of_others, self.context.now());
        let Some(revision) = revision else {
            requests.send_if_modified(|all| all.remove(key).is_some());
            return;
        };
        if !key.as_str().ends_with(&self.own_suffix()) {
            requests.send_if_modified(|all| all.insert(key.clone(), now).is_none());
        }
        // Its coordinator may crash.
        if self.context.scope == Scope::All {
            let at = now + idle_retention();
            self.context.maintenance.schedule_deletion(key.clone(), revision, at);
        }
    }

    /// A coordinator uses the same key again, because some databases keep something of each deleted one.
    fn own_key(&self, record: &Key) -> Key {
        Key::new(&(prefix_of(record) + &self.own_suffix())).expect("letters and digits are a key")
    }

    fn own_suffix(&self) -> String {
        format!("-{:016x}", self.context.writer)
    }
}

/// With the record's own key in it, that of the request could be too long.
fn prefix_of(record: &Key) -> String {
    let hash = Sha256::digest(record.as_str());
    format!("{YIELDS}{:016x}", u64::from_be_bytes(std::array::from_fn(|index| hash[index])))
}
