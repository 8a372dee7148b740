//! Checks that a nested request is refused as a deadlock if it would wait for one of its outer locks, and only then.
//!
//! Each request is for one exclusive lock, and has an owner of its own. A holder waits for all requests below it.

use std::collections::{BTreeMap, BTreeSet};

use super::violation::{Finding, violated};
use crate::engine::record::LockRecord;
use crate::world::NodeId;

/// How long committed records may show a cycle, in microseconds. Over a database, the write that ends it can be under way.
const CYCLE_DURATION_MAX: u64 = 1_000_000;
/// The name of these checks in a violation.
const DEADLOCKS: &str = "deadlocks";

/// Which deadlocks a backend must find.
#[derive(Debug)]
pub(crate) enum Detection {
    /// All: the log.
    Complete,
    /// Those whose requests have all reached the same process, or only these servers: a database without faults.
    AtServers(BTreeSet<NodeId>),
    /// None: over a database, a late write can close a cycle.
    Optional,
}

/// All requests, by owner.
#[derive(Debug)]
pub(crate) struct Deadlocks {
    detection: Detection,
    requests: BTreeMap<String, NestedRequest>,
    /// Since when each waiter is in a cycle that had to be refused.
    in_cycle_since: BTreeMap<String, u64>,
}

#[derive(Debug, Default)]
struct NestedRequest {
    lock: String,
    /// The owner of the lock under which it was sent.
    outer: Option<String>,
    servers: BTreeSet<NodeId>,
    /// Its copies that a server may still execute.
    unanswered: usize,
    answered_at: u64,
    /// When it left the queue, and when its grant ended: `u64::MAX` until then, and 0 if it had none.
    queued_until: u64,
    held_until: u64,
}

/// Which requests are in a wait-for graph.
struct Graph<'a> {
    requests: &'a BTreeMap<String, NestedRequest>,
    holds: &'a dyn Fn(&NestedRequest) -> bool,
    waits: &'a dyn Fn(&NestedRequest) -> bool,
    /// Whether the requests below it also count as below its own outer lock.
    links: &'a dyn Fn(&NestedRequest) -> bool,
}

impl Deadlocks {
    pub(super) fn new(detection: Detection) -> Self {
        Deadlocks { detection, requests: BTreeMap::new(), in_cycle_since: BTreeMap::new() }
    }

    /// A request has reached a server.
    pub(crate) fn submitted(
        &mut self,
        owner: &str,
        lock: &str,
        outer: Option<&str>,
        server: NodeId,
    ) -> Finding {
        let request = self.requests.entry(owner.to_owned()).or_default();
        (request.lock, request.outer) = (lock.to_owned(), outer.map(str::to_owned));
        request.servers.insert(server);
        request.unanswered += 1;
        Ok(())
    }

    /// A server has executed a request, or never will.
    pub(crate) fn answered(&mut self, owner: &str, now: u64) -> Finding {
        let request = self.requests.get_mut(owner).expect("it was submitted");
        (request.unanswered, request.answered_at) = (request.unanswered - 1, now);
        Ok(())
    }

    /// A server has refused a request as a deadlock. Each edge of the cycle must have existed since the request arrived.
    pub(crate) fn refused(&self, owner: &str, arrived: u64) -> Finding {
        let graph = Graph {
            requests: &self.requests,
            holds: &|it| it.held_until >= arrived,
            waits: &|it| it.unanswered > 0 || it.answered_at.max(it.queued_until) >= arrived,
            links: &|_| true,
        };
        if graph.has_cycle_through(owner) {
            return Ok(());
        }
        let lock = &self.requests[owner].lock;
        violated(
            DEADLOCKS,
            format!("{owner} was refused `{lock}` as a deadlock, but there is none"),
        )
    }

    pub(super) fn committed(&mut self, name: &str, record: &LockRecord, now: u64) -> Finding {
        let mut cycles = self.in_cycle_since.iter();
        if let Some((owner, _)) = cycles.find(|(_, since)| now - **since > CYCLE_DURATION_MAX) {
            return violated(DEADLOCKS, format!("{owner} has waited in a deadlock"));
        }
        for (owner, request) in self.requests.iter_mut().filter(|(_, it)| it.lock == name) {
            let holds = record.holders.iter().any(|holder| holder.owner.as_str() == owner);
            let waits = record.queue.iter().any(|waiter| waiter.owner.as_str() == owner);
            let until = |is_so, before: u64| if is_so { u64::MAX } else { before.min(now) };
            request.held_until = until(holds, request.held_until);
            request.queued_until = until(waits, request.queued_until);
        }
        let waiters = self.requests.iter().filter(|(_, it)| it.queued_until == u64::MAX);
        let since = |owner: &String| self.in_cycle_since.get(owner).copied().unwrap_or(now);
        self.in_cycle_since = waiters
            .filter(|(owner, _)| self.must_be_refused(owner))
            .map(|(owner, _)| (owner.clone(), since(owner)))
            .collect();
        Ok(())
    }

    fn must_be_refused(&self, owner: &str) -> bool {
        let servers = &self.requests[owner].servers;
        let is_known = |it: &NestedRequest| match &self.detection {
            Detection::Complete => true,
            Detection::AtServers(all) if servers.is_subset(all) => it.servers.is_subset(all),
            Detection::AtServers(_) => servers.len() == 1 && it.servers == *servers,
            Detection::Optional => false,
        };
        let holds = &|it: &NestedRequest| it.held_until == u64::MAX && is_known(it);
        let waits = &|it: &NestedRequest| it.queued_until == u64::MAX && is_known(it);
        is_known(&self.requests[owner])
            && Graph { requests: &self.requests, holds, waits, links: holds }
                .has_cycle_through(owner)
    }
}

impl Graph<'_> {
    /// Whether a request waits for one of its outer locks.
    fn has_cycle_through(&self, owner: &str) -> bool {
        let mut locks = vec![&self.requests[owner].lock];
        let mut next = 0;
        while let Some(lock) = locks.get(next).copied() {
            next += 1;
            let holders =
                self.requests.iter().filter(|(_, it)| it.lock == *lock && (self.holds)(it));
            for (holder, _) in holders {
                if self.is_below(owner, holder) {
                    return true;
                }
                for (waiter, request) in self.requests.iter().filter(|(_, it)| (self.waits)(it)) {
                    if self.is_below(waiter, holder) && !locks.contains(&&request.lock) {
                        locks.push(&request.lock);
                    }
                }
            }
        }
        false
    }

    fn is_below(&self, inner: &str, holder: &str) -> bool {
        self.requests[inner].outer.as_deref().is_some_and(|outer| {
            outer == holder || (self.links)(&self.requests[outer]) && self.is_below(outer, holder)
        })
    }
}
