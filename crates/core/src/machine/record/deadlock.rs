//! The [search for deadlocks](crate::machine::wait_graph) among the records of a database.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use super::{RecordState, RecordTicket};
use crate::answer::{Cycle, CycleMember};
use crate::claim::Claim;
use crate::id::{LeaseKey, RequestKey, TicketId};
use crate::machine::wait_graph::{Wait, WaitGraph, find_cycle};
use crate::text::LockName;

/// Tickets in different records that belong together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TicketGroup {
    /// Those with this [`RecordTicket::owner_hash`].
    Owner(RequestKey),
    /// Those of one request.
    Lease(LeaseKey),
    /// Those with this [`RecordTicket::outer_lease`].
    Under(LeaseKey),
}

/// What a coordinator knows of all locks.
pub trait KnownRecords {
    /// The state of a lock; empty if it is unknown.
    fn state(&self, name: &LockName) -> Arc<RecordState>;

    /// At least the locks that have a ticket of the group.
    fn locks_of(&self, group: TicketGroup) -> Vec<LockName>;

    /// The first lock that a lease holds, and its ticket there.
    fn grant(&self, lease: LeaseKey) -> Option<(LockName, RecordTicket)> {
        self.locks_of(TicketGroup::Lease(lease)).into_iter().find_map(|name| {
            let state = self.state(&name);
            let ticket = state.tickets.iter().find(|it| it.lease() == lease && it.is_granted());
            Some((name, ticket?.clone()))
        })
    }

    /// The grant that a ticket runs under, the grant that this one runs under, and so on, as far as they are held.
    fn outer_grants(&self, ticket: &RecordTicket) -> Vec<(LockName, RecordTicket)> {
        // Nothing has checked the links when they were stored, so they could form a loop.
        let mut seen = BTreeSet::from([ticket.lease()]);
        let mut outer =
            |it: &RecordTicket| self.grant(it.outer_lease().filter(|lease| seen.insert(*lease))?);
        std::iter::successors(outer(ticket), |(_, ticket)| outer(ticket)).collect()
    }

    /// Whether a ticket or upgrade still waits, and its owner holds a lock or runs under one. No other wait can close a cycle.
    fn holds_and_waits(&self, name: &LockName, waiting: TicketId) -> bool {
        let state = self.state(name);
        let Some(ticket) = state.ticket_behind(waiting) else { return false };
        let is_own_grant = |it: &RecordTicket| it.is_granted() && it.owner() == ticket.owner();
        let has_grant = |name: &LockName| self.state(name).tickets.iter().any(is_own_grant);
        // The lock has been granted since, to this request or to an earlier one of its owner.
        if ticket.id == waiting && has_grant(name) {
            return false;
        }
        ticket.outer_lease().is_some() || self.locks_of(ticket.owner()).iter().any(has_grant)
    }
}

/// A deadlock, unless one of the records is outdated.
#[derive(Debug)]
pub struct RecordCycle {
    /// Who waits for whom.
    pub cycle: Cycle,
    /// The records that must be current: those of the cycle, and those of the grants that link its nested requests.
    pub locks: BTreeSet<LockName>,
}

/// The deadlock of a waiter or upgrade of this lock.
pub fn cycle_in_records(
    records: &dyn KnownRecords,
    name: &LockName,
    waiting: TicketId,
) -> Option<RecordCycle> {
    if !records.holds_and_waits(name, waiting) {
        return None;
    }
    let ticket = records.state(name).ticket_behind(waiting)?.clone();
    let (outer_locks, outer): (BTreeSet<_>, Vec<_>) =
        records.outer_grants(&ticket).into_iter().unzip();
    let graph =
        RecordGraph { records, indexed: RefCell::default(), outer_locks: outer_locks.into() };
    // The record may have changed since the reads above.
    graph.record(name).state.ticket_behind(waiting)?;
    let owners = Vec::from_iter(outer.iter().chain([&ticket]).map(RecordTicket::owner));
    let cycle = find_cycle(&graph, &owners, graph.wait_of(&(name.clone(), waiting)))?;
    let mut locks = graph.outer_locks.into_inner();
    locks.extend(cycle.members.iter().map(|member| member.name.clone()));
    Some(RecordCycle { cycle, locks })
}

/// Reads each record once, so that one search sees no change of it.
struct RecordGraph<'a> {
    records: &'a dyn KnownRecords,
    indexed: RefCell<BTreeMap<LockName, Rc<IndexedRecord>>>,
    /// The locks of the grants whose nested requests the search has followed.
    outer_locks: RefCell<BTreeSet<LockName>>,
}

#[derive(Default)]
struct IndexedRecord {
    state: Arc<RecordState>,
    queue: Vec<TicketId>,
    groups: BTreeMap<TicketGroup, Vec<RecordTicket>>,
}

impl IndexedRecord {
    fn new(state: Arc<RecordState>) -> Self {
        let mut record = IndexedRecord { state, ..Self::default() };
        for ticket in &record.state.tickets {
            record.queue.extend((!ticket.is_granted()).then_some(ticket.id));
            let owner = ticket.owner_hash().map(TicketGroup::Owner);
            let under = ticket.outer_lease().map(TicketGroup::Under);
            for group in owner.into_iter().chain(under).chain([TicketGroup::Lease(ticket.lease())])
            {
                record.groups.entry(group).or_default().push(ticket.clone());
            }
        }
        record
    }
}

impl RecordGraph<'_> {
    fn record(&self, name: &LockName) -> Rc<IndexedRecord> {
        let read = || Rc::new(IndexedRecord::new(self.records.state(name)));
        self.indexed.borrow_mut().entry(name.clone()).or_insert_with(read).clone()
    }

    fn ticket(&self, (name, id): &(LockName, TicketId)) -> RecordTicket {
        self.record(name).state.ticket_behind(*id).expect("the id is from this state").clone()
    }

    fn tickets_of(&self, group: TicketGroup) -> Vec<(LockName, RecordTicket)> {
        let mut tickets = Vec::new();
        for name in self.records.locks_of(group) {
            for ticket in self.record(&name).groups.get(&group).into_iter().flatten() {
                tickets.push((name.clone(), ticket.clone()));
            }
        }
        tickets
    }
}

impl WaitGraph for RecordGraph<'_> {
    type Id = (LockName, TicketId);
    type Owner = TicketGroup;

    fn capacity(&self, name: &LockName) -> Option<u64> {
        self.record(name).state.head.locks.first().map(|(_, lock)| lock.capacity())
    }

    fn weighted_holders(&self, name: &LockName) -> Vec<(u64, Self::Id)> {
        let record = self.record(name);
        let holders = record.state.tickets.iter().filter(|ticket| ticket.is_granted());
        holders.map(|it| (it.inner().weight_at(name), (name.clone(), it.id))).collect()
    }

    fn upgrade_at(&self, name: &LockName) -> Option<Self::Id> {
        self.record(name).state.head.upgrades.keys().next().map(|id| (name.clone(), *id))
    }

    fn ahead_of(
        &self,
        name: &LockName,
        waiter: Option<&Self::Id>,
        skipped: usize,
    ) -> Vec<Self::Id> {
        let is_ahead = |id: &&TicketId| waiter.is_none_or(|(_, waiter)| *id < waiter);
        let record = self.record(name);
        record.queue[skipped..].iter().take_while(is_ahead).map(|id| (name.clone(), *id)).collect()
    }

    fn wait_of(&self, waiting: &Self::Id) -> Wait<Self::Id> {
        let (ticket, name) = (self.ticket(waiting), &waiting.0);
        let (claim, upgrading) = match ticket.is_granted() {
            true => (Claim::Exclusive, Some((name.clone(), ticket.id))),
            false => (ticket.inner().parts.as_slice()[0].claim, None),
        };
        Wait { id: Some(waiting.clone()), wants: vec![(name.clone(), claim)], upgrading }
    }

    fn owner_of(&self, holder: &Self::Id) -> TicketGroup {
        self.ticket(holder).owner()
    }

    fn waits_of(&self, owner: &TicketGroup) -> Vec<Self::Id> {
        let mut tickets = self.tickets_of(*owner);
        let upgrade_of = |(name, ticket): &(LockName, RecordTicket)| {
            self.upgrade_at(name).filter(|upgrade| self.ticket(upgrade).id == ticket.id)
        };
        let mut waits = Vec::from_iter(tickets.iter().filter_map(upgrade_of));
        let mut parents = BTreeSet::new();
        while let Some((name, ticket)) = tickets.pop() {
            if !ticket.is_granted() {
                waits.push((name, ticket.id));
            } else if parents.insert(ticket.lease()) {
                let nested = self.tickets_of(TicketGroup::Under(ticket.lease()));
                self.outer_locks.borrow_mut().extend((!nested.is_empty()).then_some(name));
                tickets.extend(nested);
            }
        }
        waits
    }

    fn member(&self, id: &Self::Id, name: LockName, waits_for: LockName) -> CycleMember {
        let ticket = self.ticket(id);
        ticket.inner().as_member(ticket.id, name, waits_for)
    }
}

impl RecordState {
    /// The ticket with this id, or the grant of the upgrade with it.
    fn ticket_behind(&self, id: TicketId) -> Option<&RecordTicket> {
        let id = self.head.upgrades.get(&id).map_or(id, |upgrade| upgrade.ticket);
        Some(&self.tickets[self.position(id)?])
    }
}

impl RecordTicket {
    /// The tickets of its owner. An owner without a name or session has only one request.
    pub fn owner(&self) -> TicketGroup {
        self.owner_hash().map_or(TicketGroup::Lease(self.lease()), TicketGroup::Owner)
    }
}
