//! The places of starts in the queue of a job's lock. A place is an ordinary waiter. Its grant begins no run: the start
//! is sent again, so that the run has the date of that moment and a client that is still there.

use crate::answer::{Ended, Granted};
use crate::attributes::Attributes;
use crate::claim::Claim;
use crate::command::{Acquire, Want};
use crate::id::TicketId;
use crate::job::{Place, Start, StartAnswer};
use crate::machine::Machine;
use crate::machine::state::requests::RequestIdentity;
use crate::text::LockName;

impl Machine {
    /// The place that the session of a start has, whether it waits or is granted.
    pub(in crate::machine) fn place_of(&self, request: &Acquire) -> Option<TicketId> {
        request.start.as_ref()?.terms?.group?;
        let [Want { name, claim: Claim::Exclusive }] = &request.wants[..] else { return None };
        let (lock, session) = (self.state.locks.get(name)?, request.life.session()?);
        let holder = lock.holders().next().filter(|_| self.active_ticket(name).is_none());
        let mut tickets = holder.map(|(_, id)| id).into_iter().chain(lock.queue());
        tickets.find(|id| {
            self.open_place(*id).is_some() && self.ticket(*id).session() == Some(session)
        })
    }

    /// Whether a connected start of the same group is ahead of the place `own`, or else anywhere in the queue.
    pub(super) fn is_second_in_group(
        &self,
        name: &LockName,
        start: &Start,
        own: Option<TicketId>,
    ) -> bool {
        let group = start.terms.and_then(|terms| terms.group);
        let Some((lock, group)) = self.state.locks.get(name).zip(group) else { return false };
        let mut ahead = lock.queue().take_while(|id| Some(*id) != own);
        ahead.any(|id| {
            self.open_place(id).is_some_and(|it| it.group == group) && !self.is_absent(id)
        })
    }

    /// Makes the grant of a place that of a start.
    pub(super) fn take_over_place(&mut self, id: TicketId, identity: RequestIdentity) -> Granted {
        let (now, key) = (self.state.now, self.ticket(id).key.clone());
        let cold = self.ticket_mut(id).cold_mut();
        cold.request = identity.text().cloned();
        for request in std::mem::replace(&mut cold.requests, identity.key().into_iter().collect()) {
            self.state.requests.end(request, Ended::Over, None, now, &key);
        }
        self.remember_request(identity, id);
        self.set_grace(id, None);
        self.update_attributes(id, &Attributes::default(), |stored| stored.has_not_begun = false);
        self.granted(id)
    }

    /// Ends a place, unless its start runs with it or still waits.
    pub(super) fn leave_unused_place(&mut self, id: TicketId, answer: &StartAnswer) {
        let is_used = match &answer.result {
            Ok((granted, _)) => granted.ticket == id,
            Err(skipped) => skipped.wait.is_some(),
        };
        if !is_used {
            self.end_cancelled(id);
        }
    }

    /// `None` unless the ticket is a place that a start can take over.
    fn open_place(&self, id: TicketId) -> Option<Place> {
        let place = self.stored_attributes(id).filter(|stored| stored.has_not_begun)?.place?;
        let ticket = self.ticket(id);
        let is_plain = matches!(ticket.parts.as_slice(), [part] if part.claim == Claim::Exclusive);
        (is_plain && ticket.depth <= 1).then_some(place)
    }
}
