//! Requests under the locks of another session, which waits for their result.

use super::Machine;
use super::state::ticket::OwnerKey;
use crate::answer::Answer;
use crate::change::Change;
use crate::command::Acquire;
use crate::id::{LeaseKey, TicketId, lease_key};
use crate::text::LockName;

impl Machine {
    /// Lets the views of a single record name outer locks. `lock_of` finds a held lease in the other records.
    pub fn find_outer_locks(&mut self, lock_of: impl Fn(LeaseKey) -> Option<LockName>) {
        let tickets = self.extensions.ticket_attributes.iter();
        self.loaded.outer_locks =
            tickets.filter_map(|(id, it)| Some((*id, lock_of(it.outer_lease?)?))).collect();
    }

    /// The grant under which a request is sent, if it is still held.
    pub(super) fn parent_of(&self, request: &Acquire) -> Option<TicketId> {
        self.ticket_of_lease(request.under.as_ref()?).filter(|id| self.ticket(*id).is_granted())
    }

    /// Puts the ticket of an answer under its parent, also in the changes that follow `earlier_changes`.
    pub(super) fn nest(&mut self, answer: &Answer, parent: TicketId, earlier_changes: usize) {
        let Some(id) = ticket_of(answer) else { return };
        self.extensions.nested.insert(id, parent);
        self.mark_changed(id);
        let outer = self.outer_lock(id);
        for change in &mut self.applied.changes[earlier_changes..] {
            if let Change::Lock(change) = change {
                change.under.clone_from(&outer);
            }
        }
    }

    /// Lets a repeated request add its outer lease. A request that re-enters a grant does not, because that grant can be
    /// older than the outer one.
    pub(super) fn nest_in_record(&mut self, answer: &Answer, lease: LeaseKey) {
        let Some(id) = ticket_of(answer).filter(|id| self.ticket(*id).depth <= 1) else { return };
        self.extensions.ticket_attributes.entry(id).or_default().outer_lease.get_or_insert(lease);
        self.mark_changed(id);
    }

    /// The first lock of the grant under which a ticket was requested, while that is held.
    pub(super) fn outer_lock(&self, id: TicketId) -> Option<LockName> {
        let Some(parent) = self.extensions.nested.parent(id) else {
            return self.loaded.outer_locks.get(&id).cloned();
        };
        self.state.tickets.get(&parent)?.parts.as_slice().first().map(|part| part.name.clone())
    }

    /// The owners of a ticket and of its ancestors. All of them wait for what the ticket's session waits for.
    pub(super) fn owners_of_ancestors(&self, id: Option<TicketId>) -> Vec<OwnerKey> {
        let exists = |id: &TicketId| self.state.tickets.contains_key(id);
        let ancestors = std::iter::successors(id.filter(exists), |id| {
            self.extensions.nested.parent(*id).filter(exists)
        });
        ancestors.map(|id| self.ticket(id).owner_key(id)).collect()
    }

    /// The waiting requests that were sent under a ticket, directly or through other requests.
    pub(super) fn waits_of_descendants(&self, id: TicketId) -> Vec<TicketId> {
        let (mut waiting, mut next) = (Vec::new(), vec![id]);
        while let Some(id) = next.pop() {
            for child in self.extensions.nested.children(id) {
                match self.ticket(child).is_granted() {
                    true => next.push(child),
                    false => waiting.push(child),
                }
            }
        }
        waiting
    }

    /// Like [`Self::waits_of_descendants`], for the requests for pools. The search for deadlocks does not follow those.
    pub(super) fn pool_waits_under(&self, id: TicketId) -> Vec<TicketId> {
        let mut waiting = Vec::new();
        let mut next = vec![id];
        while let Some(id) = next.pop() {
            let lease = lease_key(&self.ticket(id).lease.hash());
            let from_lease = self.index.nested_pool_waiters.range((lease, TicketId(0))..);
            waiting.extend(from_lease.take_while(|(it, _)| *it == lease).map(|(_, id)| *id));
            next.extend(self.extensions.nested.children(id));
        }
        waiting
    }
}

fn ticket_of(answer: &Answer) -> Option<TicketId> {
    match answer {
        Answer::Granted(granted) => Some(granted.ticket),
        Answer::Start(start) => start.result.as_ref().ok().map(|(granted, _)| granted.ticket),
        Answer::Queued(queued) => Some(queued.ticket),
        _ => None,
    }
}
