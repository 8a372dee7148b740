//! Deadlock detection: would this request, if it waited, wait for its own owner?
//!
//! This is a breadth-first search for a cycle in the wait-for graph (Coffman, Elphick, Shoshani, "System Deadlocks",
//! 1971). A request waits for each holder that blocks it, and so for every waiting request of that holder's owner. It
//! also waits for every request ahead of it in a queue. For example, Ann holds `a`, and Bob holds `b` and waits for
//! `a`. When Ann asks for `b`, the search goes from `b` to its holder Bob, to his request for `a`, and to its holder
//! Ann. That is the owner of the new request, so the request is refused with this cycle.
//!
//! If the request was sent under the locks of another session ([`Acquire::under`](crate::Acquire::under)), as by a
//! program inside `tenure lock`, that session waits, too. Its owner counts as an owner of the request.
//!
//! The search must not refuse a request that could still be granted. So a holder of a semaphore counts as blocking only
//! if the request would not fit even after all other holders have released. Holders that block it only together are
//! missed. So are cycles that a grant, a resize or a hand-over closes, because the search runs only when a request
//! begins to wait. The requests in such a cycle wait until their time limit.

use std::collections::{BTreeMap, BTreeSet};

use crate::answer::{Cycle, CycleMember};
use crate::claim::Claim;
use crate::text::LockName;

/// What the search needs to know about locks. The state machine provides it, and so do the records that were read from
/// a database.
pub(super) trait WaitGraph {
    /// Identifies a ticket (a stored request that holds or waits), or a holder's upgrade from shared to exclusive.
    type Id: Clone + Ord;
    type Owner: Clone + Ord;

    /// `None`: the lock is unknown.
    fn capacity(&self, name: &LockName) -> Option<u64>;

    /// The holders of a known lock, as pairs of weight and ID. The weight is how much of the capacity a holder takes.
    fn weighted_holders(&self, name: &LockName) -> Vec<(u64, Self::Id)>;

    /// The upgrade that waits for a known lock.
    fn upgrade_at(&self, name: &LockName) -> Option<Self::Id>;

    /// The requests ahead of `waiter` in the queue of a known lock, or the whole queue for `None`. The first `skipped`
    /// are left out, because the search has visited them.
    fn ahead_of(&self, name: &LockName, waiter: Option<&Self::Id>, skipped: usize)
    -> Vec<Self::Id>;

    /// What a waiting ticket or upgrade asks for.
    fn wait_of(&self, waiting: &Self::Id) -> Wait<Self::Id>;

    fn owner_of(&self, holder: &Self::Id) -> Self::Owner;

    /// The tickets and upgrades for which an owner waits, including those that were requested under its locks.
    fn waits_of(&self, owner: &Self::Owner) -> Vec<Self::Id>;

    fn member(&self, id: &Self::Id, name: LockName, waits_for: LockName) -> CycleMember;
}

pub(super) struct Wait<Id> {
    /// `None`: the request is in no queue yet.
    pub(super) id: Option<Id>,
    pub(super) wants: Vec<(LockName, Claim)>,
    /// The grant that an upgrade belongs to.
    pub(super) upgrading: Option<Id>,
}

/// A waiting request that the search has reached.
struct Step<Id> {
    waiting: Id,
    /// The step from which this one was reached. `None`: the new request.
    before: Option<usize>,
    /// The lock at which the request of `before` waits for this one, or for `holder`.
    lock: LockName,
    /// The holder whose owner sent this request, if it was reached through a holder.
    holder: Option<Id>,
}

struct CycleSearch<'a, G: WaitGraph> {
    graph: &'a G,
    owners: &'a [G::Owner],
    steps: Vec<Step<G::Id>>,
    seen: BTreeSet<G::Id>,
    /// The owners whose waits are in `steps`. One owner can have thousands of grants, and as many waits.
    followed: BTreeSet<G::Owner>,
    /// How far each lock has been searched. Without this, each of its n waiters would scan the queue again, in O(n²) in
    /// all.
    visited: BTreeMap<LockName, VisitedLock<G::Id>>,
}

struct VisitedLock<Id> {
    /// Number of visited waiters.
    queue: usize,
    /// The holders that have not blocked a claim so far, in ascending order of weight.
    holders: Vec<(u64, Id)>,
}

/// One of the shortest cycles that a new wait of these owners closes.
pub(super) fn find_cycle<G: WaitGraph>(
    graph: &G,
    owners: &[G::Owner],
    mut wait: Wait<G::Id>,
) -> Option<Cycle> {
    let (steps, seen, followed, visited) = Default::default();
    let mut search = CycleSearch { graph, owners, steps, seen, followed, visited };
    let mut at = None;
    loop {
        for (name, claim) in &wait.wants {
            if let Some(closing) = search.visit_lock(at, &wait, name, *claim) {
                return Some(search.describe_cycle(at, name, &closing));
            }
        }
        let next = at.map_or(0, |at| at + 1);
        (at, wait) = (Some(next), graph.wait_of(&search.steps.get(next)?.waiting));
    }
}

impl<G: WaitGraph> CycleSearch<'_, G> {
    /// Adds what a request waits for at one lock. Returns the holder that closes a cycle, if there is one.
    fn visit_lock(
        &mut self,
        at: Option<usize>,
        wait: &Wait<G::Id>,
        name: &LockName,
        claim: Claim,
    ) -> Option<G::Id> {
        // A claim is how much of the lock the request asks for. `room` is what that leaves for others.
        let room = self.graph.capacity(name)?.saturating_sub(claim.weight());
        for (_, holder) in self.blocking_holders(name, room, wait.upgrading.as_ref()) {
            let owner = self.graph.owner_of(&holder);
            if self.owners.contains(&owner) {
                return Some(holder);
            }
            if !self.followed.insert(owner.clone()) {
                continue;
            }
            for waiting in self.graph.waits_of(&owner) {
                self.add(waiting, at, name, Some(holder.clone()));
            }
        }
        if wait.upgrading.is_none() {
            let visited = self.visited.get_mut(name).expect("the holders are visited first");
            let ahead = self.graph.ahead_of(name, wait.id.as_ref(), visited.queue);
            visited.queue += ahead.len();
            for waiting in self.graph.upgrade_at(name).into_iter().chain(ahead) {
                self.add(waiting, at, name, None);
            }
        }
        None
    }

    fn add(
        &mut self,
        waiting: G::Id,
        before: Option<usize>,
        lock: &LockName,
        holder: Option<G::Id>,
    ) {
        if self.seen.insert(waiting.clone()) {
            self.steps.push(Step { waiting, before, lock: lock.clone(), holder });
        }
    }

    /// The holders that weigh more than `room`, and so block a claim even if all others release. Holders that blocked an
    /// earlier claim were visited then and are left out.
    fn blocking_holders(
        &mut self,
        name: &LockName,
        room: u64,
        upgrading: Option<&G::Id>,
    ) -> Vec<(u64, G::Id)> {
        if let Some(upgrading) = upgrading {
            // The upgrading holder does not block itself, but it blocks others.
            let mut holders = self.graph.weighted_holders(name);
            holders.retain(|(weight, id)| id != upgrading && *weight > room);
            return holders;
        }
        let visited = self.visited.entry(name.clone()).or_insert_with(|| {
            let mut holders = self.graph.weighted_holders(name);
            holders.sort_unstable();
            VisitedLock { queue: 0, holders }
        });
        let light = visited.holders.partition_point(|(weight, _)| *weight <= room);
        visited.holders.split_off(light)
    }

    /// Builds the cycle from the last step back to the new request.
    fn describe_cycle(&self, mut at: Option<usize>, last: &LockName, closing: &G::Id) -> Cycle {
        let (mut members, mut waits_for) = (Vec::new(), last.clone());
        while let Some(step) = at.map(|at| &self.steps[at]) {
            let id = step.holder.as_ref().unwrap_or(&step.waiting);
            members.push(self.graph.member(id, step.lock.clone(), waits_for));
            (at, waits_for) = (step.before, step.lock.clone());
        }
        members.push(self.graph.member(closing, last.clone(), waits_for));
        members.reverse();
        Cycle { members }
    }
}
