//! Deadlock detection: would this request, if it waited, wait for its own owner?
//!
//! A breadth-first search follows the wait-for graph from the new request. A request waits for every holder
//! that must release before its claim fits, and so for everything that this holder's owner waits for. It also
//! waits for every request ahead of it in a queue, and so for everything that *that* request waits for. If the
//! search reaches a holder with the owner of the new request, waiting would close a cycle. There was no cycle
//! before, so searches from new requests find all of them.
//!
//! If the request was sent under the locks of another session ([`Acquire::under`]),
//! that session waits, too. Its owner counts as an owner of the request.
//!
//! A holder of a semaphore blocks a claim only if the claim would not fit after all other holders have
//! released. So no request is refused that could still be granted. (Wait-for graphs: Coffman, Elphick,
//! Shoshani, "System Deadlocks", 1971. MySQL and PostgreSQL detect deadlocks in the same way, within one
//! server.)

use std::collections::{HashMap, HashSet};

use super::Machine;
use super::acquire::owner_key_of;
use super::state::lock::Lock;
use super::state::ticket::{OwnerKey, OwnerName};
use super::state::ticket_set::TicketSet;
use crate::answer::{Cycle, CycleMember};
use crate::claim::Claim;
use crate::command::Acquire;
use crate::id::TicketId;
use crate::text::{LockName, Owner};

/// Most grants of an owner whose locks are checked for waiters before a search. With more grants the search
/// can be cheaper than this check.
const GRANTS_CHECKED_MAX: usize = 64;

/// A waiting request that the search has reached.
struct Step {
    /// `None`: the new request.
    waiting: Option<TicketId>,
    /// The step from which this one was reached, and the lock for which that step's request waits.
    before: Option<(usize, LockName)>,
    /// The holder whose owner sent this request, if it was reached through a holder.
    holder: Option<TicketId>,
}

/// A breadth-first search, which finds one of the shortest cycles.
#[derive(Default)]
struct Walk {
    steps: Vec<Step>,
    seen: HashSet<TicketId>,
    /// What has been visited of each lock. Many waiters of one lock together visit each of its holders and
    /// waiters only once.
    visited: HashMap<LockName, VisitedLock>,
}

struct VisitedLock {
    /// Number of visited waiters.
    queue: usize,
    /// The holders that have not blocked a claim so far, with their weights, in ascending order.
    holders: Vec<(u64, TicketId)>,
}

impl Walk {
    fn add(&mut self, waiting: TicketId, before: (usize, LockName), holder: Option<TicketId>) {
        if self.seen.insert(waiting) {
            self.steps.push(Step { waiting: Some(waiting), before: Some(before), holder });
        }
    }
}

impl Machine {
    /// The deadlock that a new request would cause by waiting, for its own owner or for the owner of a lock
    /// under which it was sent.
    pub(super) fn cycle_of(
        &self,
        request: &Acquire,
        owner: &OwnerName,
        parent: Option<TicketId>,
    ) -> Option<Cycle> {
        let mut owners = self.owners_of_ancestors(parent);
        if owners.is_empty() {
            let owner = owner_key_of(request, owner)?;
            if !self.may_be_waited_for(&self.index.owners.get(&owner)?.held) {
                return None;
            }
            owners.push(owner);
        } else {
            owners.extend(owner_key_of(request, owner));
        }
        let wants: Vec<(LockName, Claim)> =
            request.wants.iter().map(|want| (want.name.clone(), want.claim)).collect();
        self.find_cycle(&owners, &wants, None)
    }

    /// Whether other requests may wait for these grants. Otherwise no search leads back to them.
    fn may_be_waited_for(&self, held: &TicketSet) -> bool {
        let locks = |id| self.ticket(id).parts.as_slice().iter().map(|part| &part.name);
        let mut locks = held.iter().flat_map(locks);
        held.len() > GRANTS_CHECKED_MAX
            || locks.any(|name| self.known_lock(name).queue_length() > 0)
    }

    /// The deadlock that an upgrade would cause by waiting.
    pub(super) fn cycle_of_upgrade(&self, id: TicketId, name: &LockName) -> Option<Cycle> {
        let owners = self.owners_of_ancestors(Some(id));
        self.find_cycle(&owners, &[(name.clone(), Claim::Exclusive)], Some(id))
    }

    /// The deadlock of two upgrades of the same lock.
    pub(super) fn cycle_of_upgrades(
        &self,
        first: TicketId,
        second: TicketId,
        name: &LockName,
    ) -> Cycle {
        let members = [second, first].map(|id| self.member(id, name.clone(), name.clone()));
        Cycle { members: members.into() }
    }

    fn find_cycle(
        &self,
        owners: &[OwnerKey],
        wants: &[(LockName, Claim)],
        asking: Option<TicketId>,
    ) -> Option<Cycle> {
        let mut walk = Walk::default();
        walk.steps.push(Step { waiting: None, before: None, holder: None });
        let mut at = 0;
        while at < walk.steps.len() {
            let wants_here: Vec<(LockName, Claim)> = match walk.steps[at].waiting {
                None => wants.to_vec(),
                Some(id) => self.wants_of(id),
            };
            let upgrading = match walk.steps[at].waiting {
                None => asking,
                Some(id) => self.state.upgrades.get(&id).map(|upgrade| upgrade.ticket),
            };
            for (name, claim) in wants_here {
                if let Some(closing) =
                    self.visit_lock(&mut walk, at, &name, claim, upgrading, owners)
                {
                    return Some(self.describe_cycle(&walk, at, &name, closing));
                }
            }
            at += 1;
        }
        None
    }

    /// The locks for which a ticket or upgrade waits.
    pub(super) fn wants_of(&self, id: TicketId) -> Vec<(LockName, Claim)> {
        if let Some(upgrade) = self.state.upgrades.get(&id) {
            return vec![(upgrade.name.clone(), Claim::Exclusive)];
        }
        self.ticket(id)
            .parts
            .as_slice()
            .iter()
            .map(|part| (part.name.clone(), part.claim))
            .collect()
    }

    /// Adds what a step's request waits for at one lock. Returns the holder that closes a cycle, if there is
    /// one.
    fn visit_lock(
        &self,
        walk: &mut Walk,
        at: usize,
        name: &LockName,
        claim: Claim,
        upgrading: Option<TicketId>,
        owners: &[OwnerKey],
    ) -> Option<TicketId> {
        let lock = self.state.locks.get(name)?;
        for holder in self.blocking_holders(walk, lock, name, claim, upgrading) {
            let holders_owner = self.ticket(holder).owner_key(holder);
            if owners.contains(&holders_owner) {
                return Some(holder);
            }
            for waiting in self.waits_of(&holders_owner) {
                walk.add(waiting, (at, name.clone()), Some(holder));
            }
        }
        if upgrading.is_none() {
            self.visit_queue(walk, at, name, lock);
        }
        None
    }

    /// The tickets and upgrades for which an owner waits, including those that were requested under its locks.
    fn waits_of(&self, owner: &OwnerKey) -> Vec<TicketId> {
        if let OwnerKey::Fresh(id) = owner {
            return self
                .upgrades_of(*id)
                .into_iter()
                .chain(self.waits_of_descendants(*id))
                .collect();
        }
        let Some(owned) = self.index.owners.get(owner) else { return Vec::new() };
        let below = owned.held.iter().flat_map(|id| self.waits_of_descendants(id));
        owned.waiting.iter().chain(below).collect()
    }

    /// Adds the requests ahead in the queue, which must be granted first.
    fn visit_queue(&self, walk: &mut Walk, at: usize, name: &LockName, lock: &Lock) {
        if let Some(upgrade) = lock.upgrade() {
            walk.add(upgrade, (at, name.clone()), None);
        }
        let position =
            walk.steps[at].waiting.and_then(|id| lock.position(id)).unwrap_or(lock.queue().len());
        let visited = walk.visited.get_mut(name).expect("the holders are visited first");
        let from = visited.queue;
        visited.queue = from.max(position);
        for ahead in lock.queue().take(position).skip(from) {
            walk.add(ahead, (at, name.clone()), None);
        }
    }

    /// The holders that block the claim even if all others release. Holders that blocked an earlier claim were
    /// visited then and are left out.
    fn blocking_holders(
        &self,
        walk: &mut Walk,
        lock: &Lock,
        name: &LockName,
        claim: Claim,
        upgrading: Option<TicketId>,
    ) -> Vec<TicketId> {
        let room = lock.capacity().saturating_sub(claim.weight());
        let takes = |id| self.ticket(id).part(name).map_or(0, |part| part.claim.weight());
        let holders = lock.holders().map(|(_, id)| (takes(id), id));
        let is_heavy = |(takes, _): &(u64, TicketId)| *takes > room;
        let heavy: Vec<_> = if upgrading.is_some() {
            // The upgrading holder does not block itself, but it blocks others.
            holders.filter(|holder| Some(holder.1) != upgrading && is_heavy(holder)).collect()
        } else {
            let visited = walk.visited.entry(name.clone()).or_insert_with(|| {
                let mut holders: Vec<_> = holders.collect();
                holders.sort_unstable();
                VisitedLock { queue: 0, holders }
            });
            let light = visited.holders.partition_point(|holder| !is_heavy(holder));
            visited.holders.split_off(light)
        };
        heavy.into_iter().map(|(_, id)| id).collect()
    }

    /// Builds the cycle from the last step back to the new request.
    fn describe_cycle(
        &self,
        walk: &Walk,
        last: usize,
        last_name: &LockName,
        closing: TicketId,
    ) -> Cycle {
        let mut members = Vec::new();
        let mut waits_for = last_name.clone();
        let mut at = last;
        while let Some((before, name)) = &walk.steps[at].before {
            let step = &walk.steps[at];
            let id = step.holder.or(step.waiting).expect("only the first step has neither");
            let id = self.state.upgrades.get(&id).map_or(id, |upgrade| upgrade.ticket);
            members.push(self.member(id, name.clone(), waits_for));
            waits_for = name.clone();
            at = *before;
        }
        members.push(self.member(closing, last_name.clone(), waits_for));
        members.reverse();
        Cycle { members }
    }

    fn member(&self, id: TicketId, name: LockName, waits_for: LockName) -> CycleMember {
        let ticket = self.ticket(id);
        let owner: Owner = ticket.display_owner(id);
        CycleMember { name, owner, session: ticket.session(), note: ticket.note.clone(), waits_for }
    }
}
