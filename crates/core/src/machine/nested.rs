//! Requests under the locks of another session, which waits for their result.

use super::Machine;
use super::state::ticket::OwnerKey;
use crate::answer::Answer;
use crate::change::Change;
use crate::command::Acquire;
use crate::id::TicketId;
use crate::text::LockName;

impl Machine {
    /// The grant under which a request is sent, if it is still held.
    pub(super) fn parent_of(&self, request: &Acquire) -> Option<TicketId> {
        self.ticket_of_lease(request.under.as_ref()?).filter(|id| self.ticket(*id).is_granted())
    }

    /// Puts the ticket of an answer under its parent, also in the changes that follow `earlier_changes`.
    pub(super) fn nest(&mut self, answer: &Answer, parent: TicketId, earlier_changes: usize) {
        let id = match answer {
            Answer::Granted(granted) => Some(granted.ticket),
            Answer::Start(start) => start.result.as_ref().ok().map(|(granted, _)| granted.ticket),
            Answer::Queued(queued) => Some(queued.ticket),
            _ => None,
        };
        let Some(id) = id else { return };
        self.extensions.nested.insert(id, parent);
        self.mark_changed(id);
        let outer = self.outer_lock(id);
        for change in &mut self.applied.changes[earlier_changes..] {
            if let Change::Lock(change) = change {
                change.under.clone_from(&outer);
            }
        }
    }

    /// The first lock of the grant under which a ticket was requested, while that is held.
    pub(super) fn outer_lock(&self, id: TicketId) -> Option<LockName> {
        let parent = self.state.tickets.get(&self.extensions.nested.parent(id)?)?;
        parent.parts.as_slice().first().map(|part| part.name.clone())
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
}
