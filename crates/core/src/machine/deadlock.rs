//! The [search for deadlocks](super::wait_graph) among the locks of a machine.

use super::Machine;
use super::acquire::owner_key_of;
use super::state::ticket::{OwnerKey, OwnerName, Ticket};
use super::state::ticket_set::TicketSet;
use super::wait_graph::{Wait, WaitGraph, find_cycle};
use crate::answer::{Cycle, CycleMember};
use crate::claim::Claim;
use crate::command::Acquire;
use crate::id::TicketId;
use crate::text::LockName;

/// Most grants of an owner whose locks are checked for waiters before a search. With more grants the search
/// can be cheaper than this check.
const GRANTS_CHECKED_MAX: usize = 64;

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
        let wants = request.wants.iter().map(|want| (want.name.clone(), want.claim)).collect();
        find_cycle(self, &owners, Wait { id: None, wants, upgrading: None })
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
        let wants = vec![(name.clone(), Claim::Exclusive)];
        find_cycle(self, &owners, Wait { id: None, wants, upgrading: Some(id) })
    }

    /// The deadlock of two upgrades of the same lock.
    pub(super) fn cycle_of_upgrades(
        &self,
        first: TicketId,
        second: TicketId,
        name: &LockName,
    ) -> Cycle {
        let members = [second, first].map(|id| self.member(&id, name.clone(), name.clone()));
        Cycle { members: members.into() }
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
}

impl WaitGraph for Machine {
    type Id = TicketId;
    type Owner = OwnerKey;

    fn capacity(&self, name: &LockName) -> Option<u64> {
        Some(self.state.locks.get(name)?.capacity())
    }

    fn weighted_holders(&self, name: &LockName) -> Vec<(u64, TicketId)> {
        self.known_lock(name)
            .holders()
            .map(|(_, id)| (self.ticket(id).weight_at(name), id))
            .collect()
    }

    fn upgrade_at(&self, name: &LockName) -> Option<TicketId> {
        self.known_lock(name).upgrade()
    }

    fn ahead_of(
        &self,
        name: &LockName,
        waiter: Option<&TicketId>,
        skipped: usize,
    ) -> Vec<TicketId> {
        let lock = self.known_lock(name);
        let position = waiter.and_then(|id| lock.position(*id)).unwrap_or(lock.queue().len());
        lock.queue().take(position).skip(skipped).collect()
    }

    fn wait_of(&self, waiting: &TicketId) -> Wait<TicketId> {
        let upgrading = self.state.upgrades.get(waiting).map(|upgrade| upgrade.ticket);
        Wait { id: Some(*waiting), wants: self.wants_of(*waiting), upgrading }
    }

    fn owner_of(&self, holder: &TicketId) -> OwnerKey {
        self.ticket(*holder).owner_key(*holder)
    }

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

    fn member(&self, id: &TicketId, name: LockName, waits_for: LockName) -> CycleMember {
        let id = self.state.upgrades.get(id).map_or(*id, |upgrade| upgrade.ticket);
        self.ticket(id).as_member(id, name, waits_for)
    }
}

impl Ticket {
    pub(super) fn weight_at(&self, name: &LockName) -> u64 {
        self.part(name).map_or(0, |part| part.claim.weight())
    }

    pub(super) fn as_member(
        &self,
        id: TicketId,
        name: LockName,
        waits_for: LockName,
    ) -> CycleMember {
        let (owner, note) = (self.display_owner(id), self.note.clone());
        CycleMember { name, owner, session: self.session(), note, waits_for }
    }
}
